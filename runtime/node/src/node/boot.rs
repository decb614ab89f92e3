//! Starts and stops a node: the cluster layer, the WebAssembly host and the HTTP server.

use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use shardloom::access::token_secret;
use shardloom::cluster::ClusterClient;
use shardloom::config::limits::Limits;
use shardloom::config::{NodeConfig, machine, node_name};
use shardloom::guests::failure_file::FailureFile;
use shardloom::telemetry::cluster_changes;
use shardloom::telemetry::disk_and_net::DiskAndNetCollector;
use shardloom::telemetry::metrics::Metrics;
use shardloom::telemetry::threads_in_use::CallThreadsCollector;
use shardloom_api::credentials::Credentials;
use shardloom_api::text::{decode, trim_token};
use shardloom_cluster::gossip::GossipTiming;
use shardloom_cluster::mutation::Mutation;
use shardloom_cluster::nodes::join::JoinBackoff;
use shardloom_cluster::raft::RaftTiming;
use shardloom_cluster::service::PeerServer;
use shardloom_cluster::{Cluster, ClusterError, ClusterHandle, ClusterOptions, StartMode};
use shardloom_control::{Addresses, ControlState};
use shardloom_host::{Compiler, Host, HostOptions};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::leader::SizeReports;
use shardloom_store::{DataDir, SpaceWatermarks, WalOptions};
use shardloom_threads::{CallRuntime, CallThreads, run_on_call_threads};
use shardloom_transport::Tunnel;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::background_tasks;
use super::control_threads::{ControlThreads, run_on};
use super::discovery::DiscoveryResult;
use crate::admin::access::rescue_token;
use crate::ingress::connection::TlsMode;
use crate::ingress::connection::listener::PlainListener;
use crate::ingress::connection::tls::TlsListener;
use crate::ingress::startup;
use crate::objects::flush;
use crate::routes;
use crate::server::shutdown::Shutdown;
use crate::server::{NodeServer, record_times};

/// The file that holds the admin token, in the data directory of the node that bootstrapped the cluster.
const ADMIN_TOKEN_FILE: &str = "admin.token";
/// The file that holds event timestamps, in each node's data directory.
const EVENT_TIMES_FILE: &str = "moments";
/// The file that holds recent call failures, in each node's data directory.
const FAILURES_FILE: &str = "failures";
/// The file that holds the encryption keys for secrets, in each node's data directory.
const SECRET_KEYS_FILE: &str = "secrets.keys";

/// Starts the call threads, which one or several nodes may use. Each node also has its own cluster threads.
/// Fails if a limit is out of range or threads cannot be spawned.
pub fn runtime(limits: &Limits) -> anyhow::Result<CallRuntime> {
    limits.validate()?;
    CallRuntime::start(limits.call_threads as usize).context("failed to start call threads")
}

/// Runs a node until `shutdown` is cancelled, then hands over its shards, finishes in-flight requests and
/// closes its logs. Fails if the node cannot start, or must stop because it can no longer uphold its
/// guarantees.
///
/// The future is boxed so that its code is generated in this crate, and not in the binary's crate, which is
/// rebuilt after every commit.
#[inline(never)]
pub fn run(config: NodeConfig, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_until_shutdown(config, shutdown))
}

async fn run_until_shutdown(
    mut config: NodeConfig,
    shutdown: CancellationToken,
) -> Result<(), anyhow::Error> {
    config.validate()?;
    if UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_err() {
        config.listen.fall_back_to_ipv4();
    }
    let mutation = Mutation::ALL.into_iter().find(|mutation| mutation.is_active()).map(Mutation::name);
    if let Some(bug) = mutation.or(shardloom_store::wal::SKIPS_FDATASYNC.then_some("fdatasync")) {
        tracing::error!(bug, "THIS BUILD IS BROKEN ON PURPOSE for testing. Never use it for real data.");
    }
    // Bind first, so that a port conflict is detected before anything is written.
    let listener = TcpListener::bind(config.listen.http)
        .await
        .with_context(|| format!("cannot listen on {} for HTTP", config.listen.http))?;
    let (listener, startup_server) = spawn_startup_server(listener, &config)?;
    let control = ControlThreads::start(config.limits.cluster_threads as usize)
        .context("failed to start cluster threads")?;
    let task_config = config.clone();
    let startup = control.run(async move { start_cluster(&task_config).await });
    let Some(Some(startup)) = shutdown.run_until_cancelled(Box::pin(startup)).await else {
        return Ok(());
    };
    let (mut cluster, discovery_result) = startup?;
    startup_server.close.cancel();
    let handle = cluster.handle();
    tracing::info!(
        node = %handle.me(), cluster = %handle.cluster(), http = %config.http_address(),
        "node started"
    );
    save_admin_credentials(&config, &handle);
    let host = open_host(&config).context("cannot open components/")?;
    let mut metrics = Metrics::default();
    metrics.registry_mut().register_collector(Box::new(DiskAndNetCollector::new(handle.clone())));
    metrics.registry_mut().register_collector(Box::new(CallThreadsCollector(CallThreads::current())));
    let metrics = Arc::new(metrics);
    let space = handle.space().clone();
    handle.peers().net().share_threads(CallThreads::current())?;
    let http_address = match &discovery_result {
        Some(discovery_result) => {
            discovery_result.advertised_address(config.http_address(), config.listen.http)
        }
        None => config.http_address(),
    };
    let client = Arc::new(ClusterClient::new(handle, Some(http_address)));
    let server =
        NodeServer::new(client.clone(), host, metrics.clone(), config.limits.clone(), config.timings.clone());
    let _ = server.http.set(config.http.clone());
    let routes = Router::new().fallback_service(routes::for_clients(&server));
    server.event_times.open(config.data.join(EVENT_TIMES_FILE));
    let failures = FailureFile::open(config.data.join(FAILURES_FILE), Arc::clone(server.guests.lines()));
    server.guests.outgoing().allow_loopback(config.http.loopback_grants);
    let keys = config.data.join(SECRET_KEYS_FILE);
    server.guests.secrets().keys().open(keys.clone()).with_context(|| keys.display().to_string())?;
    server.router.records.traces.start(
        &config.traces,
        client.view().this_node,
        metrics.spans_dropped.clone(),
    )?;
    cluster.serve(Arc::new(PeerHandler { server: server.clone(), threads: CallThreads::current() }));
    let mut tasks = JoinSet::new();
    tasks.spawn(startup_server.hand_over(routes));
    if let Some(discovery_result) = discovery_result {
        tasks.spawn(async move { discovery_result.discovery.seeds.keep_announcing().await });
    }
    let task_server = server.clone();
    match config.listen.https() {
        None => {
            tasks.spawn(async move { task_server.serve(PlainListener(listener), TlsMode::Plain).await });
        }
        Some((certificate, key)) => {
            let tls = TlsListener::open(listener, certificate, key, server.certificate.clone())?;
            tasks.spawn(async move { task_server.serve(tls, TlsMode::Tls).await });
        }
    }
    start_admin_server(&config, &server, &mut tasks).await?;
    tasks.spawn(failures.clone().run());
    tasks.spawn(background_tasks::run(server.clone()));
    // Unlike the other background tasks, it continues after the server has closed.
    tasks.spawn(flush::run(server.clone()));
    let (rescue_server, data) = (server.clone(), config.data.clone());
    tasks.spawn(async move { rescue_token::create_pending(&rescue_server, &data).await });
    tasks.spawn(record_times::run(server.clone()));
    tasks.spawn(cluster_changes::watch_disk(space, metrics.clone()));
    tasks.spawn(cluster_changes::run(client, metrics));
    let failure = tokio::select! {
        () = shutdown.cancelled() => None,
        error = cluster.failed() => Some(error),
    };
    if let Some(error) = failure {
        if matches!(error, ClusterError::Removed { .. }) {
            // The client that removed this node through it is still waiting for the response.
            server.shut_down(Duration::from_millis(config.timings.shutdown_ms) / 2).await;
        }
        // Exit as in a crash. Dropping a failed database may block forever on a pending write, which must not
        // keep the error from being reported.
        tokio::task::spawn_blocking(move || drop((tasks, server, cluster)));
        return Err(error.into());
    }
    shut_down(&config, &server, cluster, tasks).await;
    failures.write().await;
    Ok(())
}

/// Starts the admin server. A port conflict is not fatal: operators can reach the dashboard in other ways,
/// and clients are unaffected.
async fn start_admin_server(
    config: &NodeConfig,
    server: &Arc<NodeServer>,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<()> {
    if let Some(url) = &config.http.admin_url {
        let _ = server.admin.url.set(url.trim_end_matches('/').to_owned());
    }
    let address = config.listen.admin();
    let listener = match TcpListener::bind(address).await {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%address, %error, "cannot bind the dashboard port; choose another with --admin");
            return Ok(());
        }
    };
    let _ = server.admin.port.set(address.port());
    let task_server = Arc::clone(server);
    match config.listen.https() {
        None => {
            tasks.spawn(async move { task_server.serve_admin(PlainListener(listener), TlsMode::Plain).await })
        }
        Some((certificate, key)) => {
            let tls = TlsListener::open(listener, certificate, key, server.certificate.clone())?;
            tasks.spawn(async move { task_server.serve_admin(tls, TlsMode::Tls).await })
        }
    };
    Ok(())
}

/// Starts a temporary server for the time until the node has joined. The caller must then cancel `close`.
fn spawn_startup_server(
    listener: TcpListener,
    config: &NodeConfig,
) -> anyhow::Result<(TcpListener, StartupServer)> {
    let listener = listener.into_std()?;
    let (cloned_listener, task_config) = (TcpListener::from_std(listener.try_clone()?)?, config.clone());
    let shutdown = Shutdown { has_successor: true, ..Shutdown::default() };
    let (node, routes_receiver) = watch::channel(None);
    let (mut task, close) = (JoinSet::new(), shutdown.close.clone());
    match config.listen.https() {
        None => task.spawn(async move {
            startup::serve(cloned_listener, &task_config, TlsMode::Plain, shutdown, routes_receiver).await
        }),
        Some((certificate, key)) => {
            let tls = TlsListener::open(cloned_listener, certificate, key, Arc::default())?;
            task.spawn(async move {
                startup::serve(tls, &task_config, TlsMode::Tls, shutdown, routes_receiver).await
            })
        }
    };
    Ok((TcpListener::from_std(listener)?, StartupServer { close, routes: node, task }))
}

/// The server that runs before the node has joined its cluster.
struct StartupServer {
    close: CancellationToken,
    routes: watch::Sender<Option<Router>>,
    task: JoinSet<()>,
}

impl StartupServer {
    /// Passes the waiting requests to the node's routes, and completes when all have been answered.
    async fn hand_over(mut self, routes: Router) {
        self.routes.send_replace(Some(routes));
        while self.task.join_next().await.is_some() {}
    }
}

async fn shut_down(config: &NodeConfig, server: &Arc<NodeServer>, cluster: Cluster, mut tasks: JoinSet<()>) {
    let wait = Duration::from_millis(config.timings.shutdown_ms);
    tracing::info!("shutting down: handing over shards");
    server.begin_shutdown();
    // Shards move while the node is still serving and forwarding calls to their new owners.
    let handover = async {
        let mut leave = pin!(cluster.leave(wait / 2));
        if timeout(wait * 3 / 8, &mut leave).await.is_err() {
            // The other nodes may be stopping too. Flush while the shards still have a quorum.
            tokio::join!(leave, flush::before_stop(server, wait / 8));
        }
    };
    tokio::join!(handover, server.wait_for_load_balancers());
    server.shut_down(wait / 2).await;
    flush::before_stop(server, wait / 2).await;
    tasks.shutdown().await;
    let traces = server.clone();
    let _ = tokio::task::spawn_blocking(move || traces.router.records.traces.shutdown()).await;
    cluster.close().await;
    tracing::info!("shutdown complete");
}

async fn start_cluster(config: &NodeConfig) -> anyhow::Result<(Cluster, Option<DiscoveryResult>)> {
    let discovery_result = DiscoveryResult::from_config(config).await?;
    if let Some(discovery_result) =
        discovery_result.as_ref().filter(|_| !config.data.join("gossip.db").exists())
    {
        write_admin_token(&config.data, discovery_result.admin_token.clone())?;
    }
    let start_mode = choose_start_mode(config)?;
    // Any of these may have to wait for other nodes.
    match &start_mode {
        StartMode::Bootstrap { .. } => {}
        StartMode::Join { addresses, .. } => {
            tracing::info!(?addresses, "joining the cluster")
        }
        StartMode::Restart if discovery_result.is_some() => {}
        StartMode::Restart => tracing::info!("rejoining the cluster"),
    }
    let timings = &config.timings;
    let ms = Duration::from_millis;
    let advertised_address = |configured_address: String, listen| match &discovery_result {
        Some(discovery_result) => discovery_result.advertised_address(configured_address, listen),
        None => configured_address,
    };
    let options = ClusterOptions {
        data: config.data.clone(),
        listen_peer: config.listen.peer,
        listen_gossip: config.listen.gossip,
        addresses: Addresses {
            http: advertised_address(config.http_address(), config.listen.http),
            peer: advertised_address(config.peer_address(), config.listen.peer),
            gossip: advertised_address(config.gossip_address(), config.listen.gossip),
        },
        zone: config.placement.zone.clone(),
        capacity: config.placement.capacity,
        labels: node_name::with_name_label(config.name.as_deref(), config.placement.labels.clone()),
        seed_peers: match &discovery_result {
            Some(discovery_result) => discovery_result.addresses.clone(),
            None => config.join.iter().flat_map(|join| join.addresses.clone()).collect(),
        },
        discovery: discovery_result.as_ref().map(|discovery_result| discovery_result.discovery.clone()),
        start_mode,
        join_backoff: JoinBackoff {
            first: ms(timings.join_retry_min_ms),
            longest: ms(timings.join_retry_max_ms),
        },
        bootstrap_listen_time: match config.listen.peer.ip().is_loopback() {
            true => Duration::ZERO,
            false => ms(timings.bootstrap_listen_ms),
        },
        timing: timings.protocol(),
        raft: RaftTiming {
            heartbeat_ms: timings.heartbeat_ms,
            election_min_ms: timings.election_min_ms,
            election_max_ms: timings.election_max_ms,
            ..RaftTiming::default()
        },
        peer_idle: ms(timings.peer_idle_ms),
        gossip: GossipTiming { interval: ms(timings.gossip_ms), ..GossipTiming::default() },
        wal: WalOptions::default(),
        space: SpaceWatermarks {
            low_bytes: config.limits.disk_low_bytes,
            high_bytes: config.limits.disk_high_bytes,
        },
        limits: config.limits.control(),
        size_reports: SizeReports::Expected,
    };
    let started = shardloom_cluster::start_with(options, config.limits.state()).await;
    if let Err(ClusterError::AddressInUseByMember { .. }) = started {
        // The token was generated for a cluster that will never exist.
        let _ = std::fs::remove_file(config.data.join(ADMIN_TOKEN_FILE));
    }
    Ok((started?, discovery_result))
}

fn choose_start_mode(config: &NodeConfig) -> anyhow::Result<StartMode> {
    // An existing member ignores the start mode. If its admin token is gone, generating a new one would only
    // mislead.
    let is_token_lost = config.data.join("gossip.db").exists() && read_admin_token(&config.data).is_none();
    if let Some(bootstrap) = config.bootstrap.as_ref().filter(|_| !is_token_lost) {
        return Ok(StartMode::Bootstrap {
            shards: bootstrap.shards,
            replicas: bootstrap.replicas,
            join_policy: bootstrap.join_policy.into(),
            admin_token: Digest(Sha256::digest(admin_token(&config.data)?).into()),
            is_disposable: bootstrap.disposable,
        });
    }
    match &config.join {
        // An existing member needs no token to rejoin.
        Some(join) if !join.token.trim().is_empty() => {
            Ok(StartMode::Join { addresses: join.addresses.clone(), token: join.token.parse()? })
        }
        _ => Ok(StartMode::Restart),
    }
}

/// Returns the admin token for the cluster that this node bootstraps. It is generated on the first attempt
/// and reused on later ones.
fn admin_token(data: &Path) -> anyhow::Result<String> {
    match read_admin_token(data) {
        Some(token) => Ok(token),
        None => {
            write_admin_token(data, token_secret::generate().context("failed to generate the admin token")?)
        }
    }
}

fn write_admin_token(data: &Path, token: String) -> anyhow::Result<String> {
    // The directory is closed again immediately. The cluster layer opens it for the node's lifetime.
    let dir = DataDir::open(data).map_err(ClusterError::from)?;
    dir.write_private(ADMIN_TOKEN_FILE, token.as_bytes()).map_err(ClusterError::from)?;
    Ok(token)
}

fn read_admin_token(data: &Path) -> Option<String> {
    let text = decode(&std::fs::read(data.join(ADMIN_TOKEN_FILE)).ok()?).ok()?;
    Some(trim_token(&text)).filter(|token| !token.is_empty())
}

/// Saves the admin token for the CLI on this machine, if this node bootstrapped the cluster.
fn save_admin_credentials(config: &NodeConfig, handle: &ClusterHandle) {
    let Some(token) = read_admin_token(&config.data) else { return };
    let digest: [u8; 32] = Sha256::digest(&token).into();
    let is_valid = |control: &ControlState| control.access.find_by_digest(&digest).is_some();
    if config.find.is_some() && !handle.applied().read().control.as_ref().is_some_and(is_valid) {
        // This was the initial members' token, and it has since been revoked.
        tracing::info!("removing {ADMIN_TOKEN_FILE} because its token was revoked");
        let _ = std::fs::remove_file(config.data.join(ADMIN_TOKEN_FILE));
        return;
    }
    let scheme = if config.listen.https().is_some() { "https" } else { "http" };
    // Users on this machine may use either the advertised address or the listen address.
    let mut listens = config.listen.http;
    if listens.ip().is_unspecified() {
        listens.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut servers = vec![format!("{scheme}://{}", config.http_address()), format!("{scheme}://{listens}")];
    if let Some(control) = &handle.applied().read().control {
        let other_members = control.members.values().filter(|member| member.node != handle.me());
        servers.extend(other_members.map(|member| format!("{scheme}://{}", member.addresses.http)));
    }
    let save_result = Credentials::for_current_user()
        .and_then(|user| user.save_keeping_token(&handle.cluster().to_string(), &servers, &token));
    if let Err(error) = save_result {
        tracing::warn!(
            %error,
            "failed to save the admin token outside the data directory; set SHARDLOOM_ADMIN_TOKEN \
             or run `shardloom login`"
        );
    }
}

/// Percentage of the process's available memory that may be in use during a compilation. The rest is headroom
/// for growth between two checks.
const MEMORY_USED_PERCENT_MAX: u64 = 94;

fn open_host(config: &NodeConfig) -> anyhow::Result<Host> {
    let mut options = HostOptions::new(config.data.join("components"), Compiler::current_exe()?);
    options.compile.timeout = Duration::from_millis(config.timings.compile_ms);
    options.compile.memory_bytes = config.limits.compile_memory_bytes_max;
    options.compile.combined_memory_bytes = machine::memory_bytes() / 100 * MEMORY_USED_PERCENT_MAX;
    shardloom_host::set_memory_limit(config.limits.guests_memory_bytes_max);
    options.compile.concurrency = usize::try_from(config.limits.compilations_max).unwrap_or(usize::MAX);
    Ok(Host::new(options)?)
}

/// Handles peer requests on the call threads, so that they cannot tie up the threads on which they arrive.
struct PeerHandler {
    server: Arc<NodeServer>,
    threads: CallThreads,
}

impl PeerServer for PeerHandler {
    fn handle_request(&self, peer: NodeId, body: Bytes) -> BoxFuture<'static, Bytes> {
        let (server, threads) = (self.server.clone(), self.threads.clone());
        async move {
            if threads.is_current() {
                return server.handle_peer(peer, body).await;
            }
            let reply_future =
                run_on(threads.active(), async move { Box::pin(server.handle_peer(peer, body)).await });
            // There is no answer if the node is shutting down.
            reply_future.await.unwrap_or_default()
        }
        .boxed()
    }

    fn tunnel(&self, peer: NodeId, tunnel: Tunnel) -> BoxFuture<'static, ()> {
        let (server, threads) = (self.server.clone(), self.threads.clone());
        async move {
            let tunnel_task = run_on_call_threads(async move { server.handle_tunnel(peer, tunnel).await });
            let _ = run_on(threads.active(), tunnel_task).await;
        }
        .boxed()
    }
}
