//! Delays planned changes for long calls, by holding back the report that their learners have caught up.

use std::time::Duration;

use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::messages::{DiskState, PeerMessage, ShardEpoch};
use shardloom_sharding::protocol::timing::Time;

use super::Shell;

impl Shell {
    pub(super) fn report_caught_up(&mut self, leader: NodeId, shards: Vec<ShardEpoch>) {
        for report in self.parts.serving.long_calls().handle_caught_up(self.move_wait(), leader, shards) {
            self.send(leader, PeerMessage::ToLeader(report));
        }
    }

    pub(super) fn send_delayed_reports(&mut self, now: Time) {
        for (leader, report) in self.parts.serving.long_calls().tick(now, self.move_wait()) {
            self.send(leader, PeerMessage::ToLeader(report));
        }
    }

    fn move_wait(&self) -> Duration {
        // On a full disk, the calls could not commit anyway.
        if self.space == DiskState::Full {
            Duration::ZERO
        } else if self.is_leaving {
            self.parts.timing.leave_wait
        } else {
            self.parts.timing.move_wait
        }
    }
}
