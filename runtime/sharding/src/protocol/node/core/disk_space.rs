//! Handles a full disk. The node reports it, and abandons the shards whose writes it cannot log.

use crate::ids::NodeId;

use super::super::super::control::ShardControl;
use super::super::super::messages::{DiskState, PeerMessage, ShardEpoch, ToLeader};
use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::NodeCommand;
use super::super::outbox::send;
use super::NodeCore;

impl<R: Rules> NodeCore<R> {
    /// Records the disk space status. A change is reported to the leader immediately, with a renewal.
    pub(super) fn update_space(&mut self, now: Time, space: DiskState, commands: &mut Vec<NodeCommand>) {
        if self.reports.space.unwrap_or_default() != space {
            self.reports.space = Some(space);
            self.renew(now, commands);
        }
    }

    /// Sends the disk space status with a renewal, once the disk has been full in this boot. Until then, no
    /// leader considers it full.
    pub(super) fn report_space(&self, leader: NodeId, number: u64, commands: &mut Vec<NodeCommand>) {
        if let Some(space) = self.reports.space {
            let space = ToLeader::Space { boot: self.boot, number, space };
            send(commands, leader, PeerMessage::ToLeader(space));
        }
    }

    /// Abandons shards whose calls have made writes that cannot be logged.
    pub(super) fn abandon(&mut self, now: Time, control: &ShardControl, shards: &[ShardEpoch]) {
        let me = self.me.node;
        for ShardEpoch { shard, epoch } in shards.iter().copied() {
            let row = control.row(shard);
            let lost = self.step_shard(now, shard, |core, cx, out| {
                core.abandon(cx, epoch, out);
                core.lost_epoch(&row, me).is_some()
            });
            self.reports.faults.set_lost(shard, lost);
        }
    }
}
