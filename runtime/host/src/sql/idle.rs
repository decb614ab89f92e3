//! Decides how long an instance retains its connection between calls. SQLite takes about as much memory as
//! the rest of a small resident object, and most resident objects are idle.
//!
//! Dropping a connection between calls changes no result, because any call may get a reopened one.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The retention time of an unused connection. A new one takes a fraction of a millisecond, which does not
/// matter at this rate. An instance that uses SQL twice within this time is a *frequent* user.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of connections that are retained for infrequent users, in case they are called again at once. A
/// pass over many objects therefore neither fills the memory nor displaces the frequent users.
const INFREQUENT_CONNECTIONS_MAX: usize = 16;

/// The idle connections of a host. `C` is the connection. Dropping one is slow, so all methods do that after
/// they unlock.
pub(super) struct IdleConnections<C> {
    /// The slot of every instance that has used SQL.
    slots: Mutex<Vec<Weak<IdleSlot<C>>>>,
    /// The slots that an infrequent user has filled, oldest first.
    infrequent: Mutex<VecDeque<Weak<IdleSlot<C>>>>,
}

/// The place of one instance's connection between calls. No other instance ever gets that connection.
pub(super) struct IdleSlot<C>(Mutex<SlotState<C>>);

struct SlotState<C> {
    connection: Option<C>,
    last_used: Option<Instant>,
    is_frequent: bool,
}

impl<C> IdleSlot<C> {
    pub(super) fn new() -> IdleSlot<C> {
        IdleSlot(Mutex::new(SlotState { connection: None, last_used: None, is_frequent: false }))
    }

    pub(super) fn take(&self) -> Option<C> {
        self.0.lock().connection.take()
    }

    pub(super) fn inspect<T>(&self, read: impl FnOnce(&C) -> T) -> Option<T> {
        self.0.lock().connection.as_ref().map(read)
    }

    fn take_if(&self, predicate: impl FnOnce(&SlotState<C>) -> bool) -> Option<C> {
        let mut state = self.0.lock();
        if predicate(&state) { state.connection.take() } else { None }
    }
}

impl<C> SlotState<C> {
    fn was_used_recently(&self, now: Instant) -> bool {
        self.last_used.is_some_and(|last_used| now.saturating_duration_since(last_used) < IDLE_TIMEOUT)
    }
}

impl<C> IdleConnections<C> {
    pub(super) fn new() -> IdleConnections<C> {
        IdleConnections { slots: Mutex::default(), infrequent: Mutex::default() }
    }

    /// Stores the connection of a call that has ended. A frequent user takes no shared lock.
    pub(super) fn put(&self, slot: &Arc<IdleSlot<C>>, connection: C, now: Instant) {
        let mut state = slot.0.lock();
        let is_first_use = state.last_used.is_none();
        let is_frequent = state.was_used_recently(now);
        *state = SlotState { connection: Some(connection), last_used: Some(now), is_frequent };
        drop(state);
        if is_first_use {
            self.slots.lock().push(Arc::downgrade(slot));
        }
        if is_frequent {
            return;
        }
        let mut infrequent = self.infrequent.lock();
        infrequent.push_back(Arc::downgrade(slot));
        let oldest =
            if infrequent.len() > INFREQUENT_CONNECTIONS_MAX { infrequent.pop_front() } else { None };
        drop(infrequent);
        if let Some(oldest) = oldest.and_then(|oldest| oldest.upgrade()) {
            drop(oldest.take_if(|state| !state.is_frequent));
        }
    }

    /// Drops the connections that have not been used for [`IDLE_TIMEOUT`].
    pub(super) fn prune(&self, now: Instant) {
        let mut expired = Vec::new();
        self.slots.lock().retain(|slot| {
            let Some(slot) = slot.upgrade() else { return false };
            expired.extend(slot.take_if(|state| !state.was_used_recently(now)));
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Slots = Vec<Arc<IdleSlot<()>>>;

    fn new_slots(count: usize) -> Slots {
        (0..count).map(|_| Arc::new(IdleSlot::new())).collect()
    }

    /// Uses each slot once, and returns the number that still had their connection.
    fn call_each(idle: &IdleConnections<()>, slots: &Slots, now: Instant) -> usize {
        let call = |slot: &&Arc<IdleSlot<()>>| {
            let connection = slot.take();
            idle.put(slot, (), now);
            connection.is_some()
        };
        slots.iter().filter(call).count()
    }

    fn retained_count(slots: &Slots) -> usize {
        slots.iter().filter_map(|slot| slot.inspect(|()| ())).count()
    }

    #[test]
    fn scan_does_not_displace_frequent_users() {
        let (idle, now) = (IdleConnections::new(), Instant::now());
        let (frequent, scanned) = (new_slots(100), new_slots(100));
        call_each(&idle, &frequent, now);
        call_each(&idle, &frequent, now);
        call_each(&idle, &scanned, now);
        assert_eq!(retained_count(&scanned), INFREQUENT_CONNECTIONS_MAX);
        assert_eq!(call_each(&idle, &frequent, now), frequent.len());
    }

    #[test]
    fn unused_connections_expire() {
        let (idle, start) = (IdleConnections::new(), Instant::now());
        let (busy, unused) = (new_slots(3), new_slots(3));
        call_each(&idle, &unused, start);
        call_each(&idle, &unused, start);
        call_each(&idle, &busy, start + IDLE_TIMEOUT / 2);
        idle.prune(start + IDLE_TIMEOUT);
        assert_eq!((retained_count(&busy), retained_count(&unused)), (3, 0));
        drop(unused);
        idle.prune(start + IDLE_TIMEOUT);
        assert_eq!(idle.slots.lock().len(), busy.len());
    }
}
