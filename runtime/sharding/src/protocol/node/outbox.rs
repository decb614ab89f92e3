//! Batches the effects of many shards in one step into one write and a few messages.

use std::collections::BTreeMap;

use crate::ids::{Boot, DiskId, Epoch, NodeId, ShardId};

use super::super::effect::ShardEffect;
use super::super::messages::{
    Appended, Fetch, LearnProgress, MESSAGE_SHARDS_MAX, PeerMessage, ShardEpoch, ToLeader,
};
use super::super::record::{Record, WriteSeq};
use super::{AppendRange, FetchedRange, NodeCommand};

/// The effects collected during the current step. Empty between steps.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeOutbox {
    seals: BTreeMap<Epoch, Vec<ShardId>>,
    records: Vec<Record>,
    local: Vec<NodeCommand>,
    appends: BTreeMap<NodeId, Vec<AppendRange>>,
    append_replies: BTreeMap<NodeId, Vec<Appended>>,
    fetches: BTreeMap<NodeId, Vec<Fetch>>,
    fetch_replies: BTreeMap<NodeId, Vec<FetchedRange>>,
    snapshots: Vec<NodeCommand>,
    confirms: Vec<ShardEpoch>,
    caught_up: Vec<ShardEpoch>,
    catching_up: Vec<(ShardEpoch, LearnProgress)>,
}

impl NodeOutbox {
    /// Adds an effect. Effects that must be remembered across steps are handled by the node core.
    pub(super) fn add_effect(&mut self, id: ShardId, effect: ShardEffect) {
        let shard_epoch = |epoch| ShardEpoch { shard: id, epoch };
        match effect {
            ShardEffect::Seal(epoch) => self.seals.entry(epoch).or_default().push(id),
            ShardEffect::Write(record) => self.records.push(record),
            ShardEffect::Sealed(_) => {}
            ShardEffect::Append(to, range) => self.appends.entry(to).or_default().push(range),
            ShardEffect::AppendReply(to, reply) => self.append_replies.entry(to).or_default().push(reply),
            ShardEffect::Fetch(to, fetch) => self.fetches.entry(to).or_default().push(fetch),
            ShardEffect::FetchReply(to, range) => self.fetch_replies.entry(to).or_default().push(range),
            ShardEffect::SendSnapshot(to, epoch) => {
                self.snapshots.push(NodeCommand::SendSnapshot { to, shard: shard_epoch(epoch) });
            }
            ShardEffect::Discard(snapshot) => self.local.push(NodeCommand::DiscardSnapshot { snapshot }),
            ShardEffect::Confirm(epoch) => self.confirms.push(shard_epoch(epoch)),
            ShardEffect::Serving(epoch) => {
                self.local.push(NodeCommand::Serving { shard: shard_epoch(epoch) })
            }
            ShardEffect::NotServing(epoch) => {
                self.local.push(NodeCommand::NotServing { shard: shard_epoch(epoch) })
            }
            ShardEffect::Sequenced(epoch, position) => {
                self.local.push(NodeCommand::Sequenced { shard: shard_epoch(epoch), position });
            }
            ShardEffect::Rejected(epoch) => {
                self.local.push(NodeCommand::Rejected { shard: shard_epoch(epoch) })
            }
            ShardEffect::Committed(epoch, position) => {
                self.local.push(NodeCommand::Committed { shard: shard_epoch(epoch), position });
            }
            ShardEffect::Apply(end_position) => {
                self.local.push(NodeCommand::Apply { shard: id, upto: end_position })
            }
            ShardEffect::CaughtUp(epoch) => self.caught_up.push(shard_epoch(epoch)),
            ShardEffect::CatchingUp(epoch, progress) => self.catching_up.push((shard_epoch(epoch), progress)),
        }
    }

    /// Adds a command that does not come from a shard.
    pub(super) fn push(&mut self, command: NodeCommand) {
        self.local.push(command);
    }

    /// Takes the shards whose barrier reached a write quorum in this step.
    pub(super) fn take_confirms(&mut self) -> Vec<ShardEpoch> {
        std::mem::take(&mut self.confirms)
    }

    /// Drains everything into `commands`: local notifications first, then the write, then the messages.
    /// Returns whether there was a write.
    pub(super) fn flush(
        &mut self,
        seq: WriteSeq,
        disk: DiskId,
        leader: Option<NodeId>,
        commands: &mut Vec<NodeCommand>,
    ) -> bool {
        commands.append(&mut self.local);
        let seals = std::mem::take(&mut self.seals).into_iter();
        let mut records: Vec<Record> = seals.map(|(epoch, shards)| Record::Seal { epoch, shards }).collect();
        records.append(&mut self.records);
        let has_write = !records.is_empty();
        if has_write {
            commands.push(NodeCommand::Write { seq, records });
        }
        for (to, ranges) in take_lists(&mut self.appends) {
            split(ranges, |ranges| commands.push(NodeCommand::SendAppends { to, ranges }));
        }
        for (to, replies) in take_lists(&mut self.append_replies) {
            split(replies, |replies| send(commands, to, PeerMessage::Appended { disk, replies }));
        }
        for (to, fetches) in std::mem::take(&mut self.fetches) {
            split(fetches, |fetches| send(commands, to, PeerMessage::Fetch(fetches)));
        }
        for (to, ranges) in std::mem::take(&mut self.fetch_replies) {
            split(ranges, |ranges| commands.push(NodeCommand::SendFetched { to, ranges }));
        }
        commands.append(&mut self.snapshots);
        let (caught_up, catching_up) =
            (std::mem::take(&mut self.caught_up), std::mem::take(&mut self.catching_up));
        if let Some(to) = leader {
            split(caught_up, |shards| {
                send(commands, to, PeerMessage::ToLeader(ToLeader::CaughtUp { shards }))
            });
            split(catching_up, |shards| {
                send(commands, to, PeerMessage::ToLeader(ToLeader::CatchingUp { shards }));
            });
        }
        has_write
    }
}

/// Takes each node's list, and keeps the map's memory for the next step.
fn take_lists<T>(lists: &mut BTreeMap<NodeId, Vec<T>>) -> impl Iterator<Item = (NodeId, Vec<T>)> {
    std::iter::from_fn(|| lists.pop_first())
}

/// Sends confirmations to the leader.
pub(super) fn send_confirms(
    to: NodeId,
    boot: Boot,
    shards: Vec<ShardEpoch>,
    commands: &mut Vec<NodeCommand>,
) {
    split(shards, |shards| send(commands, to, PeerMessage::ToLeader(ToLeader::Confirm { boot, shards })));
}

/// Appends a command that sends `message`.
pub(super) fn send(commands: &mut Vec<NodeCommand>, to: NodeId, message: PeerMessage) {
    commands.push(NodeCommand::Send { to, message });
}

/// Splits a list into chunks that each fit in one message.
pub(super) fn split<T>(mut list: Vec<T>, mut part: impl FnMut(Vec<T>)) {
    while !list.is_empty() {
        let rest = list.split_off(list.len().min(MESSAGE_SHARDS_MAX));
        part(std::mem::replace(&mut list, rest));
    }
}
