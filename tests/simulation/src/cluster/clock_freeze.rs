//! Machines whose monotonic clocks freeze while they are paused. The wall clock is correct again when they
//! resume.

use std::time::Duration;

use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::leader::LeaderEvent;
use shardloom_sharding::protocol::node::NodeEvent;
use shardloom_sharding::protocol::rules::{Rule, Rules};
use shardloom_sharding::protocol::timing::Time;

use super::Mix;
use super::oracle::Violation;
use super::simulation::ClusterSimulation;

impl ClusterSimulation {
    /// Accounts for a pause that has ended. Depending on the fault mix, the node's clock has missed that
    /// time.
    pub(super) fn account_for_pause(&mut self, id: NodeId, paused_at: u64) {
        let missed_ns = if self.setup.mix == Mix::Standstills { self.now - paused_at } else { 0 };
        if let Some(node) = self.nodes.get_mut(&id) {
            node.stopped_ns += missed_ns;
            node.missed += missed_ns;
        }
    }

    /// Returns the time against which a node checks its lease before replying: its monotonic clock plus the
    /// missed time that the wall clock reveals.
    pub(super) fn reply_clock(&self, id: NodeId) -> Time {
        let counts = self.setup.rules.is_enabled(Rule::WallClockEndsLease);
        let missed_ns = self.nodes.get(&id).filter(|_| counts).map_or(0, |node| node.missed);
        self.clock(id) + Duration::from_nanos(missed_ns)
    }

    /// Notifies the cores of time that the clock has missed. Runs before they handle any other event.
    pub(super) fn notify_clock_freeze(&mut self, id: NodeId) -> Result<(), Violation> {
        let now = self.clock(id);
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.missed > 0) else { return Ok(()) };
        let span = Duration::from_nanos(std::mem::take(&mut node.missed));
        let Some(process) = &mut node.process else { return Ok(()) };
        if self.setup.rules.is_enabled(Rule::WallClockEndsLease) {
            process.acked.clear();
            process.acks_valid_from = now;
        }
        let (mut commands, mut leader_commands) = (Vec::new(), Vec::new());
        let control = &process.applied.control;
        process.core.step(now, control, NodeEvent::MachinePaused { span }, &mut commands);
        process.leader.step(now, control, LeaderEvent::MachinePaused, &mut leader_commands);
        for command in commands {
            self.execute_node_command(id, command)?;
        }
        self.execute_leader_commands(id, leader_commands)
    }
}
