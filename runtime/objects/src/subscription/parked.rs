//! The subscribers that have read everything. They share one position, which moves past the entries that
//! concern only other sockets. A private frame therefore costs the same in a room of any size.

use std::collections::BTreeMap;

use shardloom_protocol::live::{EventId, FeedEntry, FeedNotification, SocketId};

/// A subscriber's position in the entries and the ephemeral events of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedPosition {
    pub(super) cursor: EventId,
    pub(super) ephemeral_seen: u64,
}

/// The waiters of parked subscribers, by their sockets. Each leaves with the position at which it continues.
#[derive(Debug)]
pub struct ParkedSubscribers<W> {
    position: Option<FeedPosition>,
    waiters: BTreeMap<SocketId, W>,
}

impl<W> Default for ParkedSubscribers<W> {
    fn default() -> ParkedSubscribers<W> {
        ParkedSubscribers { position: None, waiters: BTreeMap::new() }
    }
}

impl<W> ParkedSubscribers<W> {
    /// Parks a subscriber that has nothing to read. Returns its waiter if the others are elsewhere.
    pub fn park(&mut self, socket: SocketId, position: FeedPosition, waiter: W) -> Result<(), W> {
        if !self.waiters.is_empty() && self.position != Some(position) {
            return Err(waiter);
        }
        self.position = Some(position);
        self.waiters.insert(socket, waiter);
        Ok(())
    }

    pub fn count(&self) -> usize {
        self.waiters.len()
    }

    pub fn contains(&self, socket: SocketId) -> bool {
        self.waiters.contains_key(&socket)
    }

    pub fn remove(&mut self, socket: SocketId) -> Option<(W, FeedPosition)> {
        self.waiters.remove(&socket).zip(self.position)
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&W) -> bool) {
        self.waiters.retain(|_, waiter| keeps(waiter));
    }

    pub fn release_all(&mut self, mut release: impl FnMut(W, FeedPosition)) {
        let Some(position) = self.position.take() else { return };
        std::mem::take(&mut self.waiters).into_values().for_each(|waiter| release(waiter, position));
    }

    /// Releases the subscribers that a notification may concern, and moves the others past it. It must see
    /// each notification that the feed's cache sees. Any other change to the cache must release all.
    pub fn advance(&mut self, notification: &FeedNotification, mut release: impl FnMut(W, FeedPosition)) {
        let Some(position) = self.position else { return };
        let mut release_one = |socket| {
            if let Some(waiter) = self.waiters.remove(&socket) {
                release(waiter, position);
            }
        };
        let next = match notification {
            FeedNotification::Published(call) if call.after == position.cursor => {
                let mut audiences = call.entries.iter().map(FeedEntry::audience);
                let is_private =
                    audiences.try_for_each(|audience| audience.map(|only| only.for_each(&mut release_one)));
                is_private.map(|()| FeedPosition { cursor: call.last, ..position })
            }
            FeedNotification::EphemeralFrame(recipients, frame) if frame.after == position.cursor => {
                let is_private = recipients.audience().map(|only| only.for_each(release_one));
                is_private.map(|()| FeedPosition { ephemeral_seen: position.ephemeral_seen + 1, ..position })
            }
            _ => None,
        };
        match next {
            Some(next) => self.position = Some(next),
            None => self.release_all(release),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use shardloom_protocol::live::{EphemeralEvent, FeedEvent, FrameRecipients, PublishedEntries};
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::subscription::{FeedCache, ReadOutcome, Subscriber, Topics};

    const SOCKETS: u8 = 4;

    fn id(call: u64) -> EventId {
        EventId { call, number: 0, word: 9 }
    }

    fn published(call: u64, entry: FeedEntry) -> FeedNotification {
        let entries = vec![entry];
        FeedNotification::Published(PublishedEntries { after: id(call - 1), last: id(call), entries })
    }

    /// Connects the sockets, and then sends frames to one socket or, with `SOCKETS`, to all.
    fn notifications(sends: &[(u8, bool)]) -> Vec<FeedNotification> {
        let connect =
            |socket: u8| published(u64::from(socket) + 1, FeedEntry::Connected(SocketId(socket.into())));
        let mut all = Vec::from_iter((0..SOCKETS).map(connect));
        let mut call = u64::from(SOCKETS);
        for (index, &(socket, is_ephemeral)) in sends.iter().enumerate() {
            let event = FeedEvent::text("", index.to_string());
            let recipients = match socket {
                SOCKETS => FrameRecipients::AllExcept(Vec::new()),
                _ => FrameRecipients::One(SocketId(socket.into())),
            };
            call += u64::from(!is_ephemeral);
            all.push(match is_ephemeral {
                true => {
                    FeedNotification::EphemeralFrame(recipients, EphemeralEvent { after: id(call), event })
                }
                false => published(call, FeedEntry::Frame(recipients, event)),
            });
        }
        all
    }

    /// Returns each socket's frames, and how often it was woken.
    fn deliver(notifications: &[FeedNotification], may_park: bool) -> Vec<(Vec<FeedEvent>, usize)> {
        let mut cache = FeedCache::default();
        let mut parked = ParkedSubscribers::default();
        let mut subscribers = Vec::from_iter((0..SOCKETS).map(|socket| {
            let mut subscriber = Subscriber::new(id(0), Topics::parse(""), 0);
            subscriber.select_socket(SocketId(socket.into()));
            subscriber
        }));
        let mut received = vec![(Vec::new(), 0); SOCKETS.into()];
        for notification in notifications {
            parked.advance(notification, |index: usize, position| subscribers[index].skip_to(position));
            cache.handle_notification(notification.clone());
            for (index, subscriber) in subscribers.iter_mut().enumerate() {
                let socket = SocketId(index as u128);
                let (frames, wakeups) = &mut received[index];
                if parked.contains(socket) {
                    continue;
                }
                *wakeups += 1;
                let mut emit = |_, frame: &FeedEvent| frames.push(frame.clone());
                while subscriber.read(AllRules, &mut cache, &mut emit) != ReadOutcome::Wait {}
                if let Some(position) = subscriber.idle_position(&cache).filter(|_| may_park) {
                    let _ = parked.park(socket, position, index);
                }
            }
        }
        received
    }

    proptest! {
        #[test]
        fn parking_changes_no_delivery(
            sends in prop::collection::vec((0..=SOCKETS, any::<bool>()), 0..30),
            faults in prop::collection::vec(any::<(Index, Index, bool)>(), 0..4),
        ) {
            let mut all = notifications(&sends);
            for (frames, wakeups) in deliver(&all, true) {
                // Also once to park, and once for the connect hook.
                prop_assert!(wakeups <= frames.len() + 2, "{wakeups} wakeups for {frames:?}");
            }
            for (from, to, is_duplicate) in faults {
                let (from, to) = (from.index(all.len()), to.index(all.len()));
                if is_duplicate { all.insert(to, all[from].clone()) } else { all.swap(from, to) }
            }
            let frames = |may_park| Vec::from_iter(deliver(&all, may_park).into_iter().map(|(frames, _)| frames));
            prop_assert_eq!(frames(true), frames(false));
        }
    }
}
