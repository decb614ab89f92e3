//! Limits the bytes of large appends that are in flight to each peer.
//!
//! A follower that catches up may lack hundreds of megabytes. Reading and writing all of them at once would
//! occupy the shells of both nodes for longer than a lease. Only the shell knows the sizes of entries, so it
//! sends as much of a range as the window allows, and reports that with [`super::NodeEvent::AppendsSent`].

use std::collections::{BTreeMap, VecDeque};

use crate::ids::{NodeId, Position, ShardId};

use super::super::messages::{AppendResult, Appended, ShardEpoch};
use super::super::timing::{Time, Timing};

/// The unacknowledged bytes of large appends per peer. A slow disk writes them in a tenth of a lease, and
/// they keep a fast link busy.
pub const SEND_WINDOW_BYTES: usize = 8 << 20;
/// A smaller append neither counts nor waits, so that small calls are not delayed by another shard's backlog.
pub const LARGE_APPEND_BYTES: usize = 16 << 10;

/// The part of a range that the shell has sent, if it is large or incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentRange {
    pub shard: ShardEpoch,
    /// The last entry sent, or the entry before the range if there is none.
    pub last: Position,
    pub bytes: usize,
    /// Whether the window had no space for the rest of the range.
    pub is_cut: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SendWindows(BTreeMap<NodeId, SendWindow>);

#[derive(Clone, Debug, Default)]
struct SendWindow {
    in_flight: Vec<(SentRange, Time)>,
    /// The shards that wait for space, oldest first.
    blocked: VecDeque<ShardId>,
}

impl SendWindow {
    fn available_bytes(&self) -> usize {
        SEND_WINDOW_BYTES.saturating_sub(self.in_flight.iter().map(|(range, _)| range.bytes).sum())
    }
}

impl SendWindows {
    pub(super) fn available_bytes(&self, node: NodeId) -> usize {
        self.0.get(&node).map_or(SEND_WINDOW_BYTES, SendWindow::available_bytes)
    }

    pub(super) fn record_sent(&mut self, node: NodeId, range: SentRange, now: Time) {
        let window = self.0.entry(node).or_default();
        if range.bytes > 0 {
            window.in_flight.push((range, now));
        }
        if range.is_cut && !window.blocked.contains(&range.shard.shard) {
            window.blocked.push_back(range.shard.shard);
        }
    }

    pub(super) fn record_replies(&mut self, node: NodeId, replies: &[Appended]) {
        let Some(window) = self.0.get_mut(&node) else { return };
        let is_answer = |range: &SentRange, reply: &Appended| match reply.outcome {
            _ if reply.shard != range.shard => false,
            AppendResult::Matched(position) => position >= range.last,
            AppendResult::Mismatch(_) => true,
        };
        window.in_flight.retain(|(range, _)| !replies.iter().any(|reply| is_answer(range, reply)));
    }

    /// Takes the shard that has waited longest for a peer whose window has space.
    pub(super) fn take_unblocked(&mut self) -> Option<(NodeId, ShardId)> {
        let mut open = self.0.iter_mut().filter(|(_, window)| window.available_bytes() > 0);
        open.find_map(|(node, window)| Some((*node, window.blocked.pop_front()?)))
    }

    /// Releases the space of appends that were probably lost.
    pub(super) fn tick(&mut self, now: Time, timing: &Timing) {
        self.0.retain(|_, window| {
            window.in_flight.retain(|(_, sent_at)| now.since(*sent_at) < timing.retry);
            !window.in_flight.is_empty() || !window.blocked.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Epoch;

    const PEER: NodeId = NodeId(2);

    fn cut(shard: u32, bytes: usize) -> SentRange {
        SentRange {
            shard: ShardEpoch { shard: ShardId(shard), epoch: Epoch(5) },
            last: Position(8),
            bytes,
            is_cut: true,
        }
    }

    fn full_window() -> SendWindows {
        let mut windows = SendWindows::default();
        for range in [cut(1, SEND_WINDOW_BYTES), cut(2, 0), cut(1, 0)] {
            windows.record_sent(PEER, range, Time(0));
        }
        assert_eq!((windows.available_bytes(PEER), windows.take_unblocked()), (0, None));
        windows
    }

    #[test]
    fn acknowledgement_unblocks_shards_in_order() {
        let mut windows = full_window();
        let matched = |position| {
            [Appended { shard: cut(1, 0).shard, outcome: AppendResult::Matched(Position(position)) }]
        };
        windows.record_replies(PEER, &matched(7));
        assert_eq!(windows.take_unblocked(), None);
        windows.record_replies(PEER, &matched(8));
        let unblocked: Vec<_> = std::iter::from_fn(|| windows.take_unblocked()).collect();
        assert_eq!(unblocked, [(PEER, ShardId(1)), (PEER, ShardId(2))]);
    }

    #[test]
    fn lost_append_does_not_block_forever() {
        let mut windows = full_window();
        windows.tick(Time(0) + Timing::DEFAULT.retry, &Timing::DEFAULT);
        assert_eq!(windows.take_unblocked(), Some((PEER, ShardId(1))));
    }
}
