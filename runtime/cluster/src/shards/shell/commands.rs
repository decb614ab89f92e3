//! Executes the commands of the node's core.

use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::messages::{Append, Entry, Fetched, PeerMessage, ShardEpoch, ToLeader};
use shardloom_sharding::protocol::node::{
    AppendRange, FetchedRange, LARGE_APPEND_BYTES, NodeCommand, NodeEvent, SentRange,
};
use shardloom_sharding::protocol::record::{Record, WriteSeq};
use shardloom_store::WriteSeq as StoreSeq;
use shardloom_transport::TrafficClass;

use super::Shell;
use super::disk_space::payload_bytes;
use crate::shards::log_entries::LoggedEntry;
use crate::shards::state::SnapshotRequest;
use crate::{ClusterError, clock};

/// The size of the entries in one message, which the receiver writes at once. The first entry may exceed it.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The approximate overhead of an entry in a message and in the receiver's log.
const ENTRY_OVERHEAD_BYTES: usize = 64;

impl Shell {
    /// Executes one command. Returns true if it may let a waiting call start, or must stop a call.
    pub(super) async fn execute_node_command(&mut self, command: NodeCommand) -> Result<bool, ClusterError> {
        match command {
            NodeCommand::Write { seq, records } => self.write_records(seq, records).await?,
            NodeCommand::Send { to, message: PeerMessage::ToLeader(ToLeader::CaughtUp { shards }) } => {
                self.report_caught_up(to, shards);
            }
            NodeCommand::Send { to, message } => self.send(to, message),
            NodeCommand::SendAppends { to, ranges } => self.send_appends(to, ranges)?,
            NodeCommand::SendFetched { to, ranges } => self.send_fetched(to, ranges)?,
            NodeCommand::Serving { shard } => self.begin_serving(shard),
            NodeCommand::NotServing { shard } => {
                self.parts.serving.stop(shard.shard);
                self.parts.state.states.stop(shard.shard);
                self.draining.remove(&shard.shard);
                return Ok(true);
            }
            NodeCommand::Drain { shards } => {
                shards.iter().for_each(|shard| self.parts.serving.hold(*shard, true));
                self.draining.extend(shards);
                self.report_idle_shards();
            }
            NodeCommand::Resume { shards } => {
                for shard in shards {
                    self.draining.remove(&shard);
                    self.parts.serving.hold(shard, false);
                }
                return Ok(true);
            }
            NodeCommand::LeaseUntil(expiry) => self.parts.serving.set_lease(expiry),
            NodeCommand::SendSnapshot { to, shard } => {
                // The core retries if the queue is full.
                let _ = self
                    .parts
                    .state
                    .snapshots
                    .try_send(SnapshotRequest { recipient: to, shard_epoch: shard });
            }
            NodeCommand::DiscardSnapshot { snapshot } => self.discard_snapshot(snapshot),
            NodeCommand::Sequenced { shard, position } => {
                self.parts.state.states.record_sequenced(shard, position)?;
            }
            NodeCommand::Rejected { shard } => self.on_batch_rejected(shard),
            NodeCommand::Committed { shard, position } => {
                self.parts.state.states.record_committed(shard, position);
            }
            NodeCommand::Apply { shard, upto } => self.parts.state.unflushed.record_applied(shard, upto),
        }
        Ok(false)
    }

    async fn write_records(&mut self, seq: WriteSeq, records: Vec<Record>) -> Result<(), ClusterError> {
        let mut last = StoreSeq(0);
        for records in self.parts.logs.translate(records)? {
            // Everything that the core has accepted must be written. `disk_space` has already filtered out
            // writes that do not fit.
            let ticket = match &mut self.write_group {
                Some(group) => group.submit_on_reserve(records).await?,
                None => self.parts.wal.submit_on_reserve(records).await?,
            };
            last = ticket.seq();
        }
        self.parts.logs.mark_submitted();
        debug_assert!(
            self.unsynced.back().is_none_or(|(_, previous)| *previous < seq),
            "writes are out of order"
        );
        self.unsynced.push_back((last, seq));
        Ok(())
    }

    /// Reports held shards that have become idle to the core.
    pub(super) fn report_idle_shards(&mut self) {
        let serving_table = &self.parts.serving;
        let idle: Vec<ShardId> =
            self.draining.iter().copied().filter(|s| serving_table.is_idle(*s)).collect();
        idle.iter().for_each(|shard| {
            self.draining.remove(shard);
        });
        if !idle.is_empty() {
            self.node_step(NodeEvent::Drained { shards: idle });
        }
    }

    pub(super) fn send(&mut self, recipient: NodeId, message: PeerMessage) {
        if recipient == self.parts.me {
            self.loopback.push_back(message);
            return;
        }
        if matches!(message, PeerMessage::ToLeader(ToLeader::Renew { .. }))
            && !self.renewals.admit(recipient, clock::now(), self.parts.timing.lease)
        {
            return;
        }
        let class = match message {
            PeerMessage::ToLeader(_) | PeerMessage::FromLeader(_) => TrafficClass::Control,
            _ => TrafficClass::Appends,
        };
        match envelope::encode(MessageKind::Shard, &message) {
            Ok(body) => self.parts.outbox.post(recipient, class, body),
            Err(error) => tracing::error!(%error, "cannot encode protocol message"),
        }
    }

    /// Sends log ranges in size-limited messages, as far as the send window allows. A range that does not fit
    /// into one message is split into self-contained parts.
    fn send_appends(&mut self, recipient: NodeId, ranges: Vec<AppendRange>) -> Result<(), ClusterError> {
        let (mut appends, mut bytes) = (Vec::with_capacity(ranges.len()), 0);
        let (mut window, mut reports) =
            (self.parts.node.send_window_bytes(recipient), Vec::<SentRange>::new());
        for range in ranges {
            let AppendRange { shard, mut previous, last, commit } = range;
            if reports.iter().any(|report| report.is_cut && report.shard == shard) {
                continue;
            }
            if let Some(entries) = self.parts.logs.fresh_entries(&range) {
                let range_bytes = payload_bytes(entries) as usize + entries.len() * ENTRY_OVERHEAD_BYTES;
                if range_bytes < LARGE_APPEND_BYTES && bytes + range_bytes < MESSAGE_BYTES_MAX {
                    bytes += range_bytes;
                    appends.push(Append { shard, previous, entries: entries.to_vec(), commit });
                    continue;
                }
            }
            let is_large =
                || self.parts.logs.exceeds(shard.shard, previous.position.next(), last, LARGE_APPEND_BYTES);
            let (mut range_bytes, mut is_cut) = (0, window == 0 && is_large());
            while !is_cut {
                let remaining = MESSAGE_BYTES_MAX.saturating_sub(bytes);
                let first = previous.position.next();
                let entries = self.parts.logs.read_some(shard.shard, first, last, remaining)?;
                let part_bytes = entries_bytes(&entries);
                bytes += part_bytes;
                range_bytes += part_bytes;
                let end = entries.last().map_or(previous, |entry| entry.at);
                let is_done = entries.is_empty() || end.position >= last;
                let entries = entries.into_iter().map(Entry::from).collect();
                appends.push(Append { shard, previous, entries, commit });
                if bytes >= MESSAGE_BYTES_MAX || !is_done {
                    self.send(recipient, PeerMessage::Append(std::mem::take(&mut appends)));
                    bytes = 0;
                }
                previous = end;
                if is_done {
                    break;
                }
                is_cut = range_bytes >= window.max(LARGE_APPEND_BYTES);
            }
            if is_cut || range_bytes >= LARGE_APPEND_BYTES {
                window = window.saturating_sub(range_bytes);
                reports.push(SentRange { shard, last: previous.position, bytes: range_bytes, is_cut });
            }
        }
        if !appends.is_empty() {
            self.send(recipient, PeerMessage::Append(appends));
        }
        if !reports.is_empty() {
            self.node_step(NodeEvent::AppendsSent { to: recipient, ranges: reports });
        }
        Ok(())
    }

    /// Sends log ranges in size-limited messages. If a range does not fit, the receiver fetches the rest
    /// again.
    fn send_fetched(&mut self, recipient: NodeId, ranges: Vec<FetchedRange>) -> Result<(), ClusterError> {
        let (mut fetched_ranges, mut bytes) = (Vec::with_capacity(ranges.len()), 0);
        for FetchedRange { shard: ShardEpoch { shard, epoch }, previous, last, tail } in ranges {
            let first = previous.position.next();
            let entries = self.parts.logs.read_some(shard, first, last, MESSAGE_BYTES_MAX)?;
            bytes += entries_bytes(&entries);
            let entries = entries.into_iter().map(Entry::from).collect();
            fetched_ranges.push(Fetched { shard: ShardEpoch { shard, epoch }, previous, entries, tail });
            if bytes >= MESSAGE_BYTES_MAX {
                self.send(recipient, PeerMessage::Fetched(std::mem::take(&mut fetched_ranges)));
                bytes = 0;
            }
        }
        if !fetched_ranges.is_empty() {
            self.send(recipient, PeerMessage::Fetched(fetched_ranges));
        }
        Ok(())
    }
}

fn entries_bytes(entries: &[LoggedEntry]) -> usize {
    entries
        .iter()
        .map(|entry| ENTRY_OVERHEAD_BYTES + entry.batch.as_ref().map_or(0, |batch| batch.len()))
        .sum()
}
