//! The calls of a served shard that somebody may ask for again, and their replies.
//!
//! Requests are small and replies are not, so each have a bound of their own. A reply goes with its request,
//! once that is over; so however many others write meanwhile, the reply to a call that its taker still waits
//! for is here. Where there is no room for it, it is looked for in the log, and then in the database.
//!
//! Replies that an owner finds in the log when it begins are those that the last one may not have sent. They are
//! as many as were under way, and no new call takes their room.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_sharding::ids::Position;
use shardloom_sharding::requests::{Past, RequestId, RequestMemory};

use super::limits::{RECENT_BYTES_MAX, RECENT_MAX, REQUESTS_MAX};

/// What the owner of a shard remembers of its calls.
#[derive(Debug, Default)]
pub(crate) struct RecentCalls {
    requests: RequestMemory,
    /// By the place of the call's batch, so the oldest comes first.
    replies: BTreeMap<Position, Bytes>,
    /// Bytes of the replies.
    bytes: usize,
    /// Replies of earlier owners, by the same places.
    inherited: BTreeMap<Position, Bytes>,
}

impl RecentCalls {
    /// What comes after these requests, whose replies are in the database, if anywhere.
    pub(crate) fn after(requests: RequestMemory) -> RecentCalls {
        RecentCalls { requests, ..RecentCalls::default() }
    }

    /// Adds the newest call.
    pub(crate) fn push(&mut self, request: u128, at: Position, reply: Bytes) {
        if !self.take_down(request, at) {
            return;
        }
        self.bytes += reply.len();
        self.replies.insert(at, reply);
        while self.replies.len() > RECENT_MAX || self.bytes > RECENT_BYTES_MAX {
            let Some((_, oldest)) = self.replies.pop_first() else { return };
            self.bytes -= oldest.len();
        }
    }

    /// Adds a call that an earlier owner has carried out.
    pub(crate) fn inherit(&mut self, request: u128, at: Position, reply: &[u8]) {
        if self.take_down(request, at) {
            // A slice would keep the whole batch.
            self.inherited.insert(at, Bytes::copy_from_slice(reply));
        }
        if self.inherited.len() > RECENT_MAX {
            self.inherited.pop_first();
        }
    }

    /// Notes that a call was carried out; says whether somebody may ask for it.
    fn take_down(&mut self, request: u128, at: Position) -> bool {
        let RecentCalls { requests, replies, bytes, inherited } = self;
        let mut forget = |at: Position| {
            *bytes -= replies.remove(&at).map_or(0, |reply| reply.len());
            inherited.remove(&at);
        };
        let open = requests.take_down(RequestId(request), at, &mut forget);
        requests.shrink(REQUESTS_MAX, &mut forget);
        open
    }

    /// What is known of a request.
    pub(crate) fn past(&self, request: u128) -> Past {
        self.requests.past(RequestId(request))
    }

    /// The reply to the call whose batch stands there, if it is here.
    pub(crate) fn reply(&self, at: Position) -> Option<&Bytes> {
        self.replies.get(&at).or_else(|| self.inherited.get(&at))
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
    fn the_reply_to_an_open_call_stays_however_many_others_write() {
        let mut recent = RecentCalls::default();
        let (mut one, mut other) = (OpenRequests::new(1), OpenRequests::new(2));
        let waiting = one.begin(1);
        recent.push(waiting.0, Position(1), reply(1));
        for at in 2..20_000 {
            let id = other.begin(at);
            recent.push(id.0, Position(at), Bytes::from(vec![0; 1000]));
            other.end(id);
        }
        assert_eq!(recent.past(waiting.0), Past::CarriedOut(Position(1)));
        assert_eq!(recent.reply(Position(1)), Some(&reply(1)));
        assert!(recent.replies.len() <= 2 && recent.bytes <= 1001, "others are over");
    }

    #[test]
    fn replies_take_no_more_room_than_they_may_and_their_calls_stay_known() {
        let mut recent = RecentCalls::default();
        let mut open = OpenRequests::new(1);
        let many = RECENT_MAX as u64 + 100;
        let ids: Vec<u128> = (1..=many).map(|now| open.begin(now).0).collect();
        for (at, id) in (1..).zip(&ids) {
            recent.push(*id, Position(at), reply(at));
        }
        assert_eq!((recent.reply(Position(100)), recent.reply(Position(101))), (None, Some(&reply(101))));
        let large = Bytes::from(vec![0; RECENT_BYTES_MAX / 2]);
        for number in 1..=3 {
            recent.push(open.begin(many + number).0, Position(many + number), large.clone());
        }
        assert_eq!(recent.reply(Position(many + 1)), None);
        assert_eq!(recent.reply(Position(many + 3)), Some(&large));
        assert!(recent.bytes <= RECENT_BYTES_MAX);
        assert!((1..).zip(&ids).all(|(at, id)| recent.past(*id) == Past::CarriedOut(Position(at))));
    }

    #[test]
    fn new_calls_take_no_room_from_replies_that_the_last_owner_may_not_have_sent() {
        let (mut recent, mut open) = (RecentCalls::default(), OpenRequests::new(1));
        let large = Bytes::from(vec![7; 4_000]);
        let ids: Vec<RequestId> = (1..=400).map(|now| open.begin(now)).collect();
        for (at, id) in (1..).zip(&ids) {
            match at {
                ..=200 => recent.inherit(id.0, Position(at), &large),
                _ => recent.push(id.0, Position(at), large.clone()),
            }
        }
        assert!((1..=200).all(|at| recent.reply(Position(at)) == Some(&large)));
        ids.into_iter().for_each(|id| open.end(id));
        recent.push(open.begin(1_000).0, Position(401), reply(401));
        assert!(recent.inherited.is_empty(), "they go when their calls are over");
    }
}
