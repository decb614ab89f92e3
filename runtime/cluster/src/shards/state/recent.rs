//! A served shard's recent calls that may be retried, and their replies.
//!
//! Requests are small and replies are not, so each has its own limit. A reply is dropped once its request has
//! finished. The reply to a call that the receiving node is still waiting for therefore stays, however many
//! other calls write. If it does not fit, it is looked up in the log, and then in the database.
//!
//! Replies that a new owner finds in the log may not have been sent by the previous owner. Their number is
//! limited by the calls that were in flight, and new calls never evict them.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_sharding::ids::Position;
use shardloom_sharding::requests::{RequestHistory, RequestId, RequestStatus};

use super::limits::{RECENT_BYTES_MAX, RECENT_MAX, REQUESTS_MAX};

/// The shard owner's record of recent calls.
#[derive(Debug, Default)]
pub(crate) struct RecentCalls {
    requests: RequestHistory,
    /// Replies by the position of the call's batch, oldest first.
    replies: BTreeMap<Position, Bytes>,
    /// The total size of `replies`.
    bytes: usize,
    /// Replies from earlier owners, by position.
    inherited: BTreeMap<Position, Bytes>,
}

impl RecentCalls {
    /// Starts from `requests`, whose replies are in the database if they were stored at all.
    pub(crate) fn new(requests: RequestHistory) -> RecentCalls {
        RecentCalls { requests, ..RecentCalls::default() }
    }

    /// Adds the newest call.
    pub(crate) fn push(&mut self, request: u128, position: Position, reply: Bytes) {
        if !self.record(request, position) {
            return;
        }
        self.bytes += reply.len();
        self.replies.insert(position, reply);
        while self.replies.len() > RECENT_MAX || self.bytes > RECENT_BYTES_MAX {
            let Some((_, oldest)) = self.replies.pop_first() else { return };
            self.bytes -= oldest.len();
        }
    }

    /// Adds a call that an earlier owner executed.
    pub(crate) fn inherit(&mut self, request: u128, position: Position, reply: &[u8]) {
        if self.record(request, position) {
            // Copy the bytes, because a slice would keep the whole batch alive.
            self.inherited.insert(position, Bytes::copy_from_slice(reply));
        }
        if self.inherited.len() > RECENT_MAX {
            self.inherited.pop_first();
        }
    }

    /// Records that a call was executed. Returns whether it may still be retried.
    fn record(&mut self, request: u128, position: Position) -> bool {
        let RecentCalls { requests, replies, bytes, inherited } = self;
        let mut forget = |position: Position| {
            *bytes -= replies.remove(&position).map_or(0, |reply| reply.len());
            inherited.remove(&position);
        };
        let open = requests.record(RequestId(request), position, &mut forget);
        requests.shrink(REQUESTS_MAX, &mut forget);
        open
    }

    /// Returns the known outcome of a request.
    pub(crate) fn lookup(&self, request: u128) -> RequestStatus {
        self.requests.status(RequestId(request))
    }

    /// Returns the reply to the call whose batch is at position `position`, if it is in memory.
    pub(crate) fn reply(&self, position: Position) -> Option<&Bytes> {
        self.replies.get(&position).or_else(|| self.inherited.get(&position))
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::requests::OpenRequests;

    use super::*;

    fn reply(number: u64) -> Bytes {
        Bytes::from(number.to_string())
    }

    #[test]
    fn open_call_keeps_its_reply() {
        let mut recent = RecentCalls::default();
        let (mut first, mut second) = (OpenRequests::new(1), OpenRequests::new(2));
        let open_request = first.begin(1);
        recent.push(open_request.0, Position(1), reply(1));
        for position in 2..20_000 {
            let id = second.begin(position);
            recent.push(id.0, Position(position), Bytes::from(vec![0; 1000]));
            second.end(id);
        }
        assert_eq!(recent.lookup(open_request.0), RequestStatus::Executed(Position(1)));
        assert_eq!(recent.reply(Position(1)), Some(&reply(1)));
        assert!(recent.replies.len() <= 2 && recent.bytes <= 1001, "others are over");
    }

    #[test]
    fn evicts_replies_but_remembers_calls() {
        let mut recent = RecentCalls::default();
        let mut open = OpenRequests::new(1);
        let call_count = RECENT_MAX as u64 + 100;
        let ids: Vec<u128> = (1..=call_count).map(|now| open.begin(now).0).collect();
        for (position, id) in (1..).zip(&ids) {
            recent.push(*id, Position(position), reply(position));
        }
        assert_eq!((recent.reply(Position(100)), recent.reply(Position(101))), (None, Some(&reply(101))));
        let large = Bytes::from(vec![0; RECENT_BYTES_MAX / 2]);
        for number in 1..=3 {
            recent.push(open.begin(call_count + number).0, Position(call_count + number), large.clone());
        }
        assert_eq!(recent.reply(Position(call_count + 1)), None);
        assert_eq!(recent.reply(Position(call_count + 3)), Some(&large));
        assert!(recent.bytes <= RECENT_BYTES_MAX);
        assert!(
            (1..)
                .zip(&ids)
                .all(|(position, id)| recent.lookup(*id) == RequestStatus::Executed(Position(position)))
        );
    }

    #[test]
    fn new_calls_keep_inherited_replies() {
        let (mut recent, mut open) = (RecentCalls::default(), OpenRequests::new(1));
        let large = Bytes::from(vec![7; 4_000]);
        let ids: Vec<RequestId> = (1..=400).map(|now| open.begin(now)).collect();
        for (position, id) in (1..).zip(&ids) {
            match position {
                ..=200 => recent.inherit(id.0, Position(position), &large),
                _ => recent.push(id.0, Position(position), large.clone()),
            }
        }
        assert!((1..=200).all(|position| recent.reply(Position(position)) == Some(&large)));
        ids.into_iter().for_each(|id| open.end(id));
        recent.push(open.begin(1_000).0, Position(401), reply(401));
        assert!(recent.inherited.is_empty(), "they go when their calls are over");
    }
}
