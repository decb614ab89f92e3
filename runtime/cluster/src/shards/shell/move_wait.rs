//! Delays planned changes, by holding back the report that their learners have caught up: first for long
//! calls, and then for the flush of resident objects.

use std::time::Duration;

use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::messages::{DiskState, PeerMessage, ShardEpoch, ToLeader};
use shardloom_sharding::protocol::timing::Time;

use super::Shell;

/// The time that a flush gets even if moves do not wait for calls. It covers a few commits on a slow disk.
const FLUSH_WAIT_MIN: Duration = Duration::from_secs(2);

impl Shell {
    pub(super) fn report_caught_up(&mut self, leader: NodeId, shards: Vec<ShardEpoch>) {
        for report in self.parts.serving.long_calls().handle_caught_up(self.move_wait(), leader, shards) {
            self.send_after_flush(leader, report);
        }
    }

    pub(super) fn send_delayed_reports(&mut self, now: Time) {
        for (leader, report) in self.parts.serving.long_calls().tick(now, self.move_wait()) {
            self.send_after_flush(leader, report);
        }
        for (leader, report) in self.parts.serving.flush_holds().tick(now, self.flush_wait()) {
            self.send(leader, PeerMessage::ToLeader(report));
        }
    }

    fn send_after_flush(&mut self, leader: NodeId, report: ToLeader) {
        for report in self.parts.serving.flush_holds().delay_report(self.flush_wait(), leader, report) {
            self.send(leader, PeerMessage::ToLeader(report));
        }
    }

    fn flush_wait(&self) -> Duration {
        self.move_wait().max(FLUSH_WAIT_MIN)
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
