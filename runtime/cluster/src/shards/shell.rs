//! The protocol shell: one task that feeds events to the pure cores and executes their commands.
//!
//! Anything that may block is delegated: messages to the [`Outbox`], control log entries to their own tasks,
//! disk writes to the write-ahead log's queue, and the opening of shard states to blocking threads. All
//! safety decisions are made in the cores, so this module is mostly `select!`, `step` and `match`.
//!
//! `inputs` batches messages and writes, `commands` executes the node core's commands, `status_updates`
//! broadcasts the leader's view, `disk_space` rejects writes that the disk cannot take, `renewals` holds back
//! renewals on a one-way link, and `states` connects the shell to the shard states.

mod commands;
mod disk_space;
mod inputs;
mod machine_pause;
mod move_wait;
mod renewals;
mod states;
mod status_updates;

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use shardloom_protocol::peer::HealingReport;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::map_codec::encode_changes;
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, LeaderCommand, LeaderCore, LeaderEvent, PlanPreview, PlanRejection, PreviewRequest,
    RebalanceOrder, WriteId,
};
use shardloom_sharding::protocol::messages::{DiskState, PeerMessage};
use shardloom_sharding::protocol::node::{ChangedShards, NodeCommand, NodeCore, NodeEvent, Stall};
use shardloom_sharding::protocol::record::WriteSeq;
use shardloom_sharding::protocol::timing::Timing;
use shardloom_store::{DiskSpace, Wal, WalProgress, WriteGroup, WriteSeq as StoreSeq};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

use self::inputs::{ITERATION_MESSAGES_MAX, PendingInputs};
use self::renewals::RenewalGate;
use crate::control_log::writer::with_timestamp;
use crate::leadership::inputs::{LeaderDriver, LeaderUpdate};
use crate::leadership::status::StatusCell;
use crate::mutation::NodeRules;
use crate::nodes::outbox::Outbox;
use crate::raft::{AppliedEvent, Raft, SharedAppliedState, WritePause};
use crate::shards::serving::ServingTable;
use crate::shards::shard_logs::ShardLogs;
use crate::shards::state::limits::ITERATION_BATCHES_MAX;
use crate::shards::state::{StateCopy, StateLinks};
use crate::{ClusterError, clock};
use shardloom_control::operations::{BoundLeases, Commit, Propose, Quarantine};
use shardloom_control::{Author, ControlCommand, Setting};

/// An input to the shell.
#[derive(Debug)]
pub enum ShellMessage {
    /// A shard protocol message.
    Protocol(NodeId, PeerMessage),
    /// The leader's status update.
    Update(NodeId, LeaderUpdate),
    /// This node is about to stop, and must hand over its shards.
    Leave,
    /// Requests a plan preview.
    Plan(Box<PreviewRequest>, oneshot::Sender<Result<PlanPreview, PlanRejection>>),
    /// Requests the execution of a plan.
    Execute(RebalanceOrder, oneshot::Sender<Result<AcceptedPlan, PlanRejection>>),
    /// Reports the sizes of the shards' states. The reply is whether the leader's core now has enough of
    /// them.
    Sizes(Vec<Option<u64>>, oneshot::Sender<bool>),
    /// Requests a report of the problems that will not heal automatically.
    Healing(oneshot::Sender<HealingReport>),
}

/// The shell's dependencies.
pub struct ShellParts {
    pub node: NodeCore<NodeRules>,
    /// The leader's core. Passive unless this node is the leader.
    pub leader: LeaderCore,
    pub logs: ShardLogs,
    pub(crate) state: StateLinks,
    pub wal: Wal,
    pub applied: Arc<SharedAppliedState>,
    pub raft: Raft,
    /// Pauses the leader's writes.
    pub pause: WritePause,
    pub serving: Arc<ServingTable>,
    pub status: Arc<StatusCell>,
    pub space: DiskSpace,
    pub outbox: Outbox,
    /// State that only the leader's shell needs.
    pub driver: LeaderDriver,
    /// Batches of applied entries.
    pub events: mpsc::Receiver<AppliedEvent>,
    /// Messages from peers.
    pub incoming: mpsc::Receiver<ShellMessage>,
    pub me: NodeId,
    pub timing: Timing,
}

/// The protocol shell.
pub struct Shell {
    parts: ShellParts,
    /// Writes that are not durable yet, as pairs of the store's and the core's sequence numbers.
    unsynced: VecDeque<(StoreSeq, WriteSeq)>,
    /// The group that writes join while a batch of input is processed.
    write_group: Option<WriteGroup>,
    /// Shards that the core is waiting on to become idle.
    draining: BTreeSet<ShardId>,
    /// Control log writes in flight.
    writes: JoinSet<WriteId>,
    /// Messages from this node to itself.
    loopback: VecDeque<PeerMessage>,
    /// The disk space status last reported to the node's core.
    space: DiskState,
    /// Whether the node is shutting down.
    is_leaving: bool,
    /// The last logged stall.
    stall: Option<Stall>,
    renewals: RenewalGate,
    /// Shards to serve once their state is open, with the end positions of their logs.
    to_open: Vec<states::PendingOpen>,
    /// The damaged copies that the core does not know of yet.
    damaged_copies: Vec<StateCopy>,
    /// Tasks that are opening states.
    opening: JoinSet<states::OpenResults>,
    node_commands: Vec<NodeCommand>,
    leader_commands: Vec<LeaderCommand>,
}

impl Shell {
    pub fn new(parts: ShellParts) -> Shell {
        Shell {
            parts,
            unsynced: VecDeque::new(),
            write_group: None,
            draining: BTreeSet::new(),
            writes: JoinSet::new(),
            loopback: VecDeque::new(),
            space: DiskState::default(),
            is_leaving: false,
            stall: None,
            renewals: RenewalGate::default(),
            to_open: Vec::new(),
            damaged_copies: Vec::new(),
            opening: JoinSet::new(),
            node_commands: Vec::new(),
            leader_commands: Vec::new(),
        }
    }

    /// Runs until the node stops. Fails if the write-ahead log or Raft fails, and the process must then exit.
    ///
    /// # Cancel safety
    ///
    /// Cancellation is equivalent to a crash.
    pub async fn run(mut self) -> Result<Infallible, ClusterError> {
        let mut tick: Interval = tokio::time::interval(self.parts.timing.tick);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut progress: WalProgress = self.parts.wal.progress();
        let mut metrics = self.parts.raft.server_metrics();
        let newest_proposal = {
            let applied = self.parts.applied.read();
            applied.control.as_ref().map_or(Epoch(0), |state| state.shards.newest_proposal())
        };
        let mut inputs = PendingInputs::default();
        self.on_applied(AppliedEvent { index: 0, newest_proposal, changed: Vec::new(), replaced: true })
            .await?;
        loop {
            // Deliberately unbiased, so that a flood of messages cannot starve the tick that renews leases.
            tokio::select! {
                _ = tick.tick() => self.on_tick().await?,
                event = self.parts.events.recv() => match event {
                    Some(event) => self.on_applied(event).await?,
                    None => return Err(ClusterError::raft_stopped(&self.parts.raft)),
                },
                durable = progress.changed() => {
                    let upto = durable?;
                    self.on_durable(upto).await?;
                }
                changed = metrics.changed() => {
                    if changed.is_err() {
                        return Err(ClusterError::raft_stopped(&self.parts.raft));
                    }
                    metrics.borrow_and_update();
                    self.on_raft().await?;
                }
                Some(written) = self.writes.join_next(), if !self.writes.is_empty() => {
                    // The write has been applied, and the core must see that event first.
                    while let Ok(event) = self.parts.events.try_recv() {
                        self.on_applied(event).await?;
                    }
                    if let Ok(write_id) = written {
                        self.leader_step(LeaderEvent::Written { write_id });
                    }
                    self.run_commands().await?;
                }
                Some(since) = self.parts.driver.earlier.unheard_since() => {
                    self.leader_step(LeaderEvent::EarlierLeadersLastContact { since });
                    self.run_commands().await?;
                }
                _ = self.parts.serving.idle() => {
                    self.report_idle_shards();
                    self.run_commands().await?;
                }
                1.. = self.parts.incoming.recv_many(&mut inputs.messages, ITERATION_MESSAGES_MAX) => {
                    self.on_inputs(&mut inputs).await?;
                }
                1.. = self.parts.state.batches.recv_many(&mut inputs.batches, ITERATION_BATCHES_MAX) => {
                    self.on_inputs(&mut inputs).await?;
                }
                Some(update) = self.parts.state.events.recv() => {
                    self.on_state_event(update);
                    self.run_commands().await?;
                }
                Some(opened) = self.opening.join_next(), if !self.opening.is_empty() => {
                    self.on_opened(opened)?;
                }
            }
        }
    }

    async fn on_applied(&mut self, event: AppliedEvent) -> Result<(), ClusterError> {
        // Notify before any lease that depends on this state, so that a reader that checks the lease first
        // then sees at least this state.
        self.parts.serving.notify_changed();
        let changed_shards =
            if event.replaced { ChangedShards::All } else { ChangedShards::Shards(event.changed) };
        let newest_proposal = event.newest_proposal;
        self.node_step(NodeEvent::Applied { changed: changed_shards.clone(), newest_proposal });
        self.leader_step(LeaderEvent::Applied { changed: changed_shards });
        for event in self.parts.driver.control_changed(&self.parts.applied) {
            self.leader_step(event);
        }
        if let Some(state) = &self.parts.applied.read().control {
            self.parts.state.pace.set_rate(state.settings.move_rate_bytes());
        }
        self.on_raft().await?;
        self.parts.serving.notify_changed();
        Ok(())
    }

    async fn on_durable(&mut self, durable_seq: StoreSeq) -> Result<(), ClusterError> {
        let mut reached = None;
        while let Some((_, seq)) = self.unsynced.pop_front_if(|(stored, _)| *stored <= durable_seq) {
            reached = Some(seq);
        }
        if let Some(durable_seq) = reached {
            self.node_step(NodeEvent::Durable { upto: durable_seq });
            self.run_commands().await?;
        }
        Ok(())
    }

    async fn on_raft(&mut self) -> Result<(), ClusterError> {
        let metrics = self.parts.raft.metrics().borrow_watched().clone();
        metrics.running_state.as_ref().map_err(|fatal| ClusterError::Raft { reason: fatal.to_string() })?;
        let changes = self.parts.driver.raft_changed(&metrics, &self.parts.applied, clock::now());
        self.parts.status.update_leader(changes.leader, metrics.current_term, clock::now());
        if let Some(leader) = changes.leader {
            self.node_step(NodeEvent::Leader(leader));
            self.parts.serving.notify_changed();
        }
        for event in changes.events {
            self.leader_step(event);
        }
        self.run_commands().await
    }

    fn on_incoming(&mut self, message: ShellMessage) {
        if let ShellMessage::Protocol(from, _) | ShellMessage::Update(from, _) = &message {
            self.renewals.record_message(*from);
        }
        match message {
            ShellMessage::Protocol(from, message) => self.deliver(from, message),
            ShellMessage::Update(from, event) => {
                if self.parts.status.apply_update(from, event, clock::now()) {
                    self.parts.serving.notify_changed();
                }
            }
            ShellMessage::Leave => {
                self.is_leaving = true;
                self.node_step(NodeEvent::Leave);
            }
            // The requester may have stopped waiting.
            ShellMessage::Plan(request, reply) => {
                let _ = reply.send(self.preview(&request));
            }
            ShellMessage::Execute(order, reply) => {
                let _ = reply.send(self.execute_plan(order));
            }
            ShellMessage::Sizes(sizes, reply) => {
                self.leader_step(LeaderEvent::Sizes(sizes));
                let _ = reply.send(self.parts.leader.has_sizes());
            }
            ShellMessage::Healing(reply) => {
                let backoffs = self.parts.leader.stalled_moves(clock::now());
                let _ = reply
                    .send(HealingReport { failing_moves: backoffs, laggards: self.parts.node.laggards() });
            }
        }
    }

    async fn on_tick(&mut self) -> Result<(), ClusterError> {
        self.parts.serving.pause_detector().rebase();
        let now = clock::now();
        self.parts.serving.notify_lease_change();
        self.report_space();
        self.report_damage();
        self.node_step(NodeEvent::Tick);
        self.log_stall(now);
        self.send_delayed_reports(now);
        if let Some(event) = self.parts.driver.tick(&self.parts.raft, now) {
            self.leader_step(event);
        }
        let compiling_nodes = self.possibly_compiling(now);
        for event in self.parts.driver.set_compiling(compiling_nodes, &self.parts.applied) {
            self.leader_step(event);
        }
        self.leader_step(LeaderEvent::Tick);
        self.publish_status(now);
        self.report_idle_shards();
        // A write without records is durable once the preceding write is, and produces no notification.
        self.on_durable(self.parts.wal.progress().durable()).await?;
        self.run_commands().await
    }

    /// Routes a message to the appropriate core.
    fn deliver(&mut self, sender: NodeId, message: PeerMessage) {
        match message {
            PeerMessage::ToLeader(message) => {
                self.leader_step(LeaderEvent::Message { from: sender, message })
            }
            message => {
                if let Some(message) = self.filter_for_space(message) {
                    self.node_step(NodeEvent::Message { from: sender, message });
                }
            }
        }
    }

    fn node_step(&mut self, event: NodeEvent) {
        self.check_machine_pause();
        let applied = self.parts.applied.read();
        if let Some(state) = &applied.control {
            self.parts.node.step(clock::now(), &state.shards, event, &mut self.node_commands);
        }
    }

    fn leader_step(&mut self, event: LeaderEvent) {
        self.check_machine_pause();
        let applied = self.parts.applied.read();
        if let Some(state) = &applied.control {
            self.parts.leader.step(clock::now(), &state.shards, event, &mut self.leader_commands);
        }
    }

    fn preview(&mut self, request: &PreviewRequest) -> Result<PlanPreview, PlanRejection> {
        let applied = self.parts.applied.read();
        let control = applied.control.as_ref().ok_or(PlanRejection::NotLeader)?;
        self.parts.leader.preview(clock::now(), &control.shards, request)
    }

    fn execute_plan(&mut self, order: RebalanceOrder) -> Result<AcceptedPlan, PlanRejection> {
        let rebalance_outcome = {
            let applied = self.parts.applied.read();
            let control = applied.control.as_ref().ok_or(PlanRejection::NotLeader)?;
            self.parts.leader.rebalance(clock::now(), &control.shards, order)?
        };
        self.leader_step(LeaderEvent::Tick);
        Ok(rebalance_outcome)
    }

    /// Executes the cores' commands until they emit no more.
    async fn run_commands(&mut self) -> Result<(), ClusterError> {
        let mut woken = false;
        loop {
            let leader_commands = std::mem::take(&mut self.leader_commands);
            let mut node_commands = std::mem::take(&mut self.node_commands);
            let idle = leader_commands.is_empty() && node_commands.is_empty() && self.loopback.is_empty();
            for command in leader_commands {
                self.execute_leader_command(command);
            }
            for command in node_commands.drain(..) {
                woken |= self.execute_node_command(command).await?;
            }
            // Keep the buffer for the next step.
            node_commands.append(&mut self.node_commands);
            self.node_commands = node_commands;
            while let Some(message) = self.loopback.pop_front() {
                let me = self.parts.me;
                self.deliver(me, message);
            }
            if idle {
                break;
            }
        }
        if woken {
            self.parts.serving.notify_changed();
        }
        self.parts.logs.forget_fresh();
        self.open_states();
        Ok(())
    }

    fn execute_leader_command(&mut self, command: LeaderCommand) {
        match command {
            LeaderCommand::Propose { write_id, changes } => {
                tracing::info!(shards = changes.len(), "proposing shard map changes");
                match encode_changes(&changes) {
                    Ok(changes) => {
                        let absent = self.absent_members();
                        self.write(
                            write_id,
                            ControlCommand::Propose(Propose { changes: changes.into(), absent }),
                        );
                    }
                    Err(error) => {
                        tracing::error!(%error, "cannot encode shard map changes");
                        self.leader_step(LeaderEvent::Written { write_id });
                    }
                }
            }
            LeaderCommand::Commit { write_id, epoch, term, shards } => {
                tracing::debug!(%epoch, shards = shards.len(), "committing");
                self.write(write_id, ControlCommand::Commit(Commit { epoch, term, shards }));
            }
            LeaderCommand::SetLeaseBound { write_id, term, ms } => {
                tracing::info!(ms, "maximum lease duration changed");
                self.write(write_id, ControlCommand::BoundLeases(BoundLeases { term, ms }));
            }
            LeaderCommand::Quarantine { write_id, node, outages, window } => {
                tracing::warn!(%node, outages, "quarantining node after repeated failures");
                let reason = format!(
                    "became unreachable or restarted {outages} times within {}",
                    Setting::FlapWindow.format_value(window.as_millis() as u64)
                );
                let command =
                    ControlCommand::Quarantine(Quarantine { node, reason }).by(Author::Node(self.parts.me));
                self.write(write_id, with_timestamp(command));
            }
            LeaderCommand::Send { to, message } => self.send(to, PeerMessage::FromLeader(message)),
            LeaderCommand::Alarm(alarm) => self.parts.driver.handle_alarm(alarm),
        }
    }

    /// Writes a command if every node can read it. Otherwise the core retries later.
    fn write(&mut self, write_id: WriteId, command: ControlCommand) {
        let (needs, active) = (command.level(), self.parts.applied.read().level());
        if needs > active {
            tracing::info!(
                %needs, %active,
                "deferring a Raft entry until all nodes support its format level"
            );
            return self.leader_step(LeaderEvent::Written { write_id });
        }
        let (raft, pause) = (self.parts.raft.clone(), self.parts.pause.clone());
        self.writes.spawn(async move {
            pause.wait_until_resumed().await;
            if let Err(error) = raft.client_write(command).await {
                tracing::info!(%error, "leader cannot commit a Raft entry");
                // A leader without a recent quorum rejects entries at once, and the core retries at once.
                tokio::time::sleep(Duration::from_millis(raft.config().heartbeat_interval)).await;
            }
            write_id
        });
    }
}
