//! Reports time that the clock has missed to the cores, before they base a decision on it.

use shardloom_sharding::protocol::leader::LeaderEvent;
use shardloom_sharding::protocol::node::NodeEvent;

use super::Shell;
use crate::clock;

impl Shell {
    /// Checks whether the machine was paused, and notifies the cores if so.
    pub(super) fn check_machine_pause(&mut self) {
        let (_, span) = self.parts.serving.pause_detector().read();
        if span.is_zero() {
            return;
        }
        let ms = span.as_millis();
        tracing::warn!(ms, "the wall clock was set forward: this machine may have been paused");
        let now = clock::now();
        self.parts.driver.record_stall(now);
        let applied = self.parts.applied.read();
        if let Some(state) = &applied.control {
            let (node, leader) = (&mut self.parts.node, &mut self.parts.leader);
            node.step(now, &state.shards, NodeEvent::MachinePaused { span }, &mut self.node_commands);
            leader.step(now, &state.shards, LeaderEvent::MachinePaused, &mut self.leader_commands);
        }
        // Shorten the lease first. Briefly subtracting the pause twice is harmless.
        self.parts.serving.set_lease(self.parts.node.lease_until());
        self.parts.serving.pause_detector().account_for(span);
    }
}
