//! Node startup: turns a data directory and a few addresses into a running cluster member.

mod bootstrap;
mod cluster_join;
mod floor;
mod gossip;
mod raft_group;
mod recovery;
mod storage;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_join::{become_reachable, open_databases};
use gossip::start_gossip;
use raft_group::{RaftGroup, start_raft_group, wait_for_state};
use shardloom_control::{Addresses, JoinPolicy, Member, MembershipState};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{Boot, DiskId, NodeId, Replica};
use shardloom_sharding::plan::PlanSettings;
use shardloom_sharding::protocol::leader::{LeaderCore, LeaderSettings, SizeReports};
use shardloom_sharding::protocol::node::NodeCore;
use shardloom_sharding::protocol::timing::Timing;
use shardloom_store::{DiskSpace, SpaceWatermarks, Wal, WalOptions};
use shardloom_transport::{JoinToken, PeerNet, PeerOptions};
use storage::{NodeStorage, OpenedStorage};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::blocking::blocking;
use crate::certificates::renewal::CertificateRenewer;
use crate::control_log::level_raiser::LevelRaiser;
use crate::control_log::limits::ControlLimits;
use crate::discovery::DiscoveryConfig;
use crate::discovery::first_entries::FirstEntries;
use crate::discovery::responder::{DiscoveryResponder, ResponderParts};
use crate::discovery::rounds::DiscoveryOutcome;
use crate::discovery::sighting::ClusterSighting;
use crate::discovery::unjoined::discover;
use crate::gossip::GossipTiming;
use crate::handle::Cluster;
use crate::leadership::inputs::LeaderDriver;
use crate::leadership::status::StatusCell;
use crate::membership::addresses::AddressTracker;
use crate::membership::admission::{Admission, FreshnessMonitor, JoinTokenTracker, PendingEvictions};
use crate::membership::upkeep::MembershipMonitor;
use crate::mutation::NodeRules;
use crate::nodes::identity::{IdentityStore, SharedIdentity};
use crate::nodes::join::JoinBackoff;
use crate::nodes::outbox::Outbox;
use crate::nodes::peers::Peers;
use crate::raft::voting_right::VotingRight;
use crate::raft::{AppliedEvent, Raft, RaftTiming, SharedAppliedState, WritePause};
use crate::service::{Dispatcher, Services};
use crate::shards::log_ends::LogEnds;
use crate::shards::seals::Seals;
use crate::shards::serving::ServingTable;
use crate::shards::shard_logs::ShardLogs;
use crate::shards::shell::{Shell, ShellParts};
use crate::shards::space_monitor;
use crate::shards::state::{self, SnapshotSender, SnapshotSource, StateLinks, StateOptions, StateWorkers};
use crate::voting::candidacy::ElectionGate;
use crate::voting::elections;
use crate::voting::group::VoterReconciler;
use crate::voting::observer::GroupObserver;
use crate::voting::reachability::ReachabilityReporter;
use crate::voting::step_down::LeadershipTransfer;
use crate::{ClusterError, formats};

/// Determines how a node that belongs to no cluster finds one. An existing member ignores it.
#[derive(Clone, Debug)]
pub enum StartMode {
    /// Create a new cluster.
    Bootstrap {
        /// The number of shards, which never changes.
        shards: u32,
        /// The number of replicas per shard, if there are enough nodes.
        replicas: u32,
        /// Whether a token is sufficient to join.
        join_policy: JoinPolicy,
        /// Digest of the admin token.
        admin_token: Digest,
        /// Whether the cluster gets a [disposable](shardloom_sharding::ids::ClusterId::is_disposable) ID.
        is_disposable: bool,
    },
    /// Join the cluster of a node at one of these addresses.
    Join {
        /// Peer addresses (host:port).
        addresses: Vec<String>,
        token: JoinToken,
    },
    /// Restart as a member. The data directory must already belong to a cluster.
    Restart,
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The data directory.
    pub data: PathBuf,
    /// UDP port for peers.
    pub listen_peer: SocketAddr,
    /// UDP port for gossip.
    pub listen_gossip: SocketAddr,
    /// The addresses at which others reach this node's services.
    pub addresses: Addresses,
    /// The node's failure domain.
    pub zone: String,
    /// The load that the node can handle.
    pub capacity: u32,
    pub labels: BTreeMap<String, String>,
    /// Peer addresses (host:port) to try for other members, in case all known members have moved.
    pub seed_peers: Vec<String>,
    /// The discovery configuration. It is used to find a cluster if the data directory is new and
    /// `start_mode` names none, and afterwards to answer new nodes.
    pub discovery: Option<DiscoveryConfig>,
    /// The action to take if the data directory is new.
    pub start_mode: StartMode,
    /// The backoff between attempts to join.
    pub join_backoff: JoinBackoff,
    /// How long to listen before bootstrapping, to detect an existing cluster that expects a member at this
    /// address.
    pub bootstrap_listen_time: Duration,
    /// The timing of the shard protocol.
    pub timing: Timing,
    /// The timing of the Raft group.
    pub raft: RaftTiming,
    /// The idle timeout of connections to peers.
    pub peer_idle: Duration,
    /// The timing of gossip.
    pub gossip: GossipTiming,
    /// The limits of the write-ahead log.
    pub wal: WalOptions,
    /// The free space that the disk must have.
    pub space: SpaceWatermarks,
    /// The limits of the control state.
    pub limits: ControlLimits,
    /// Whether the caller reports shard sizes with `ClusterHandle::report_sizes`.
    pub size_reports: SizeReports,
}

/// The number of keep-alives within a connection's idle timeout. All but one may be lost.
const KEEP_ALIVES_PER_TIMEOUT: u32 = 4;
/// Maximum number of peer messages queued for the shell. Beyond that, their streams are not read.
const INCOMING_MAX: usize = 1_024;
/// The deviation of a node's weight from its share that starts rebalancing, in percent. Used until the leader
/// has read the settings.
const BALANCE_THRESHOLD_PERCENT: u32 = 10;
/// The number of shards that a node copies at a time. Used until the leader has read the settings.
const MOVES_IN_FLIGHT: usize = 1;

/// Starts a node, joining or bootstrapping a cluster if necessary. Returns once the node participates in the
/// cluster. Errors say how to fix the problem.
///
/// # Cancel safety
///
/// Dropping the future is equivalent to a crash during startup.
pub async fn start(options: ClusterOptions) -> Result<Cluster, ClusterError> {
    start_with(options, StateOptions::default()).await
}

/// Like [`start`], with custom limits for shard state.
///
/// # Cancel safety
///
/// Same as [`start`].
pub async fn start_with(options: ClusterOptions, state: StateOptions) -> Result<Cluster, ClusterError> {
    let (data, wal, marks) = (options.data.clone(), options.wal.clone(), options.space);
    let storage = blocking(move || NodeStorage::open(&data, wal, marks)).await?;
    let mut options = options;
    let mut first = None;
    if let Some(discovery) = options.discovery.as_ref().filter(|_| storage.identity.cluster().is_none()) {
        let member = local_member(&options, storage.identity.node(), storage.recovery.disk);
        let sighting = ClusterSighting::in_directory(storage.dir.path());
        match discover(discovery, options.listen_peer, &storage.identity, &sighting, member).await? {
            DiscoveryOutcome::New(entries) => first = Some(entries),
            DiscoveryOutcome::Existing(token, addresses) => {
                let addresses = addresses.iter().map(ToString::to_string).collect();
                options.start_mode = StartMode::Join { addresses, token };
            }
        }
    }
    if first.is_none() {
        check_cluster(&storage.identity, &options.start_mode)?;
    }
    if storage.identity.cluster().is_none() && matches!(options.start_mode, StartMode::Bootstrap { .. }) {
        bootstrap::check_address_unclaimed(options.listen_peer, options.bootstrap_listen_time).await?;
    }
    let secret = storage.identity.endpoint_secret()?;
    let peer_options = PeerOptions {
        idle_max: options.peer_idle,
        keep_alive: options.peer_idle / KEEP_ALIVES_PER_TIMEOUT,
        ..PeerOptions::default()
    };
    let net = PeerNet::bind_with_secret(options.listen_peer, secret, peer_options)?;
    let assemble_result = Box::pin(assemble(&options, state, storage, net.clone(), first)).await;
    if assemble_result.is_err() {
        net.close().await;
    }
    assemble_result
}

fn check_cluster(identity: &IdentityStore, start_mode: &StartMode) -> Result<(), ClusterError> {
    match (identity.cluster(), start_mode) {
        (Some(ours), StartMode::Join { token, .. }) if token.cluster() != ours => {
            Err(ClusterError::OtherCluster { ours, theirs: token.cluster() })
        }
        (None, StartMode::Restart) => Err(ClusterError::NoCluster),
        _ => Ok(()),
    }
}

async fn assemble(
    options: &ClusterOptions,
    state_options: StateOptions,
    storage: NodeStorage,
    net: PeerNet,
    first: Option<FirstEntries>,
) -> Result<Cluster, ClusterError> {
    let node = storage.identity.node();
    let peers = Arc::new(Peers::new(node, net.clone(), options.seed_peers.clone()));
    let responder = options
        .discovery
        .as_ref()
        .map(|discovery| ResponderParts::prepare(discovery, &storage.identity, &net));
    let responder = responder.transpose()?;
    if let Some(credentials) = storage.identity.credentials()? {
        net.set_credentials(&credentials)?;
    }
    let OpenedStorage { storage, snapshots, state } =
        open_databases(options, storage, &peers, state_options.cache_bytes).await?;
    let NodeStorage { dir, space, mark, wal, recovery, mut identity, .. } = storage;
    if let Some(first) = first {
        net.set_identity(&first.install(&mut identity, &snapshots)?)?;
    }
    let member = local_member(options, node, state.disk);
    recovery::ensure_snapshot(&wal, &snapshots, &identity, &peers).await?;
    let log_end = raft_group::log_end(&wal).await?;
    become_reachable(options, &mut identity, &net, &peers, &snapshots, &member, (recovery.boot, log_end))
        .await?;
    let readmission = identity.pending_rejoin()?;
    let voting_right = Arc::new(VotingRight::new(readmission.is_none()));
    let mut group =
        start_raft_group(options, node, &wal, &snapshots, mark, peers.clone(), &voting_right).await?;
    if let StartMode::Bootstrap { .. } = options.start_mode
        && identity.cluster().is_none()
    {
        let signed_certificates = bootstrap::bootstrap_cluster(options, &group, &identity, &member).await?;
        net.set_identity(&identity.become_member(signed_certificates)?)?;
    }
    let cluster = identity.cluster().ok_or(ClusterError::NoCluster)?;
    let mut tasks = JoinSet::new();
    let elections = elections::run(group.raft.clone(), options.raft.clone(), voting_right.clone());
    tasks.spawn(async move {
        elections.await;
        Ok(())
    });
    let serving_table = Arc::new(ServingTable::default());
    let status = Arc::new(StatusCell::default());
    let tokens = Arc::new(JoinTokenTracker::default());
    let leavers = Arc::new(PendingEvictions::default());
    let watch = FreshnessMonitor::new(
        node,
        group.startup_log_index,
        group.applied.clone(),
        serving_table.clone(),
        status.clone(),
    );
    let writer = group.writer();
    let observer = Arc::new(GroupObserver::new(
        (node, recovery.boot),
        (group.raft.clone(), &options.raft),
        group.applied.clone(),
        group.ledger.clone(),
        group.boots.clone(),
        leavers.clone(),
    ));
    let step_down = LeadershipTransfer::new(
        group.raft.clone(),
        group.pause.clone(),
        peers.clone(),
        observer.clone(),
        options.raft.clone(),
        voting_right.clone(),
    );
    let me = Replica { node, disk: state.disk };
    let (state, StateWorkers { flusher, maintenance, arrivals, requests }) =
        state::link(&wal, state, state_options);
    let states = state.states.clone();
    let log_ends = LogEnds::new(me.disk, wal.clone(), state.db.clone());
    let (shell_in, mut incoming) = mpsc::channel(INCOMING_MAX);
    let server = Arc::new(OnceLock::new());
    net.serve(Arc::new(Dispatcher::new(Services {
        me: node,
        raft: group.raft.clone(),
        ledger: group.ledger.clone(),
        acknowledged: group.acknowledged.clone(),
        raft_server: group.raft_server(voting_right.clone(), snapshots),
        peers: peers.clone(),
        writer: writer.clone(),
        discovery: responder.map(|parts| {
            DiscoveryResponder::new(parts, writer.clone(), group.applied.clone(), tokens.clone())
        }),
        admission: Admission::new(
            writer.clone(),
            group.applied.clone(),
            tokens.clone(),
            watch.clone(),
            leavers,
        ),
        step_down: step_down.clone(),
        arrivals: arrivals.clone(),
        shell: shell_in.clone(),
        boots: group.boots.clone(),
        server: server.clone(),
    })))?;
    let (applied, links) = (group.applied.clone(), serving_table.clone());
    let membership =
        MembershipMonitor::new(member, recovery.boot, peers.clone(), links, applied, writer.clone());
    let shard_count = tokio::select! {
        step_down_handle = wait_for_state(&mut group, &peers, node) => step_down_handle?,
        // A new node that is removed before it receives the control log would wait forever.
        removed = membership.run() => return Err(removed),
    };
    let gossip = start_gossip(options, cluster, node, recovery.boot, &identity, &group.applied).await?;
    // These tasks let the members find each other and elect a leader, which raises the level to the floor.
    let raiser = LevelRaiser::new(node, group.raft.clone(), group.applied.clone(), group.builds.clone());
    tasks.spawn(async move {
        raiser.run().await;
        Ok(())
    });
    let outdated_signal = group.outdated.clone();
    tasks.spawn(async move { Err(outdated_signal.wait().await.into()) });
    let (step_down_handle, data) = (step_down.clone(), options.data.clone());
    tasks.spawn(async move {
        step_down_handle.wait_for_stale_log().await;
        Err(ClusterError::OldCopy { data })
    });
    let (applied, identity) = (group.applied.clone(), SharedIdentity::new(identity));
    if let Some(awaited) = readmission {
        let raft = group.raft.clone();
        let candidacy =
            ElectionGate::new(node, awaited, me.disk, raft, applied.clone(), identity.clone(), voting_right);
        tasks.spawn(candidacy.run());
    }
    tasks.spawn(async move { Err(membership.run().await) });
    let (greeter, credentials) = (gossip.prober(), applied.clone());
    tasks.spawn(async move {
        greeter.run(node, &credentials).await;
        Ok(())
    });
    let addresses =
        AddressTracker::new(applied, peers.clone(), tokens.clone(), watch, identity.clone(), &gossip);
    tasks.spawn(addresses.run());
    tokio::select! {
        reached = floor::wait_for_floor(&mut group, &mut incoming) => reached?,
        Some(Ok(Err(error))) = tasks.join_next() => return Err(error),
    }
    let seals = Arc::new(Seals::read(&wal, shard_count)?);
    let snapshots = SnapshotSender {
        source: SnapshotSource {
            db: state.db.clone(),
            unflushed: state.unflushed.clone(),
            seals: seals.clone(),
            peers: peers.clone(),
            rate_limiter: state.pace.clone(),
            events: state.event_sender.clone(),
        },
        requests,
    };
    let shell = make_shell(
        options,
        &wal,
        me,
        recovery.boot,
        shard_count,
        group_parts(node, &group),
        ShellLinks {
            state,
            seals,
            serving: serving_table.clone(),
            status: status.clone(),
            space: space.clone(),
            outbox: Outbox::new(peers.clone()),
            events: group.events,
            incoming,
        },
    )?;
    net.threads().spawn_shared(&mut tasks, async move { match shell.run().await? {} });
    tasks.spawn(async move { Ok(flusher.run().await?) });
    tasks.spawn(async move { Ok(maintenance.run().await?) });
    tasks.spawn(async move {
        arrivals.discard_abandoned().await;
        Ok(())
    });
    let (watched_space, log) = (space.clone(), wal.clone());
    tasks.spawn(async move {
        space_monitor::watch(watched_space, log).await;
        Ok(())
    });
    tasks.spawn(async move {
        snapshots.run().await;
        Ok(())
    });
    let reporter = ReachabilityReporter::new(group.raft.clone(), group.applied.clone(), observer.clone());
    tasks.spawn(async move {
        reporter.run().await;
        Ok(())
    });
    let keeper = VoterReconciler::new(group.raft.clone(), observer, step_down.clone(), tokens.clone());
    tasks.spawn(async move {
        keeper.run().await;
        Ok(())
    });
    tasks.spawn(group.quota.measure());
    let renewals = CertificateRenewer::new(node, group.applied.clone(), writer.clone(), net, identity);
    tasks.spawn(renewals.run());
    Ok(Cluster {
        me: node,
        cluster,
        dir,
        wal,
        raft: group.raft,
        applied: group.applied,
        builds: group.builds,
        outdated: group.outdated,
        serving: serving_table,
        states,
        log_ends,
        status,
        space,
        writer,
        tokens,
        step_down,
        peers,
        shell: shell_in,
        server,
        gossip,
        tasks,
    })
}

fn local_member(options: &ClusterOptions, node: NodeId, disk: DiskId) -> Member {
    Member {
        node,
        disk,
        addresses: options.addresses.clone(),
        zone: options.zone.clone(),
        capacity: options.capacity,
        labels: formats::with_level_label(options.labels.clone()),
        standing: MembershipState::Active,
    }
}

struct RaftGroupParts {
    raft: Raft,
    pause: WritePause,
    applied: Arc<SharedAppliedState>,
    leading: LeaderDriver,
}

fn group_parts(me: NodeId, group: &RaftGroup) -> RaftGroupParts {
    let leader_driver = LeaderDriver::new(me, group.peers.clone(), group.ledger.clone());
    RaftGroupParts {
        raft: group.raft.clone(),
        pause: group.pause.clone(),
        applied: group.applied.clone(),
        leading: leader_driver,
    }
}

struct ShellLinks {
    state: StateLinks,
    seals: Arc<Seals>,
    serving: Arc<ServingTable>,
    status: Arc<StatusCell>,
    space: DiskSpace,
    outbox: Outbox,
    events: mpsc::Receiver<AppliedEvent>,
    incoming: mpsc::Receiver<crate::shards::shell::ShellMessage>,
}

fn make_shell(
    options: &ClusterOptions,
    wal: &Wal,
    me: Replica,
    boot: Boot,
    shard_count: u32,
    group: RaftGroupParts,
    links: ShellLinks,
) -> Result<Shell, ClusterError> {
    let replicas = {
        let applied = group.applied.read();
        applied.control.as_ref().map_or(1, |state| state.founding.replicas)
    };
    let state = links.state;
    let (logs, stored_shards) =
        ShardLogs::open(wal.clone(), links.seals, state.db.clone(), state.unflushed.clone())?;
    let timing = options.timing;
    let plan = PlanSettings {
        replicas: replicas.min(u32::from(u8::MAX)) as u8,
        threshold_percent: BALANCE_THRESHOLD_PERCENT,
        moves_max: None,
    };
    let settings = LeaderSettings { timing, plan, moves_in_flight: MOVES_IN_FLIGHT };
    Ok(Shell::new(ShellParts {
        node: NodeCore::with_rules(NodeRules, me, boot, timing, shard_count, stored_shards),
        leader: LeaderCore::new(settings).with_size_reports(options.size_reports),
        logs,
        state,
        wal: wal.clone(),
        applied: group.applied,
        raft: group.raft,
        pause: group.pause,
        serving: links.serving,
        status: links.status,
        space: links.space,
        outbox: links.outbox,
        driver: group.leading,
        events: links.events,
        incoming: links.incoming,
        me: me.node,
        timing,
    }))
}
