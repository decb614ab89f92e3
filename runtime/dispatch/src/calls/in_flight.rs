//! Limits the number and size of a node's in-flight calls, so that callers cannot exhaust its memory.
//!
//! The size of a reply is unknown in advance, so a call is checked three times: when it arrives, when it
//! starts, and when its guest has replied but nothing is written yet. Each workload may hold only a
//! [share](super::shares) of both limits.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use prometheus_client::metrics::gauge::Gauge;

use super::shares::is_within_share;
use crate::problem::{Code, Problem};

/// The limits on in-flight calls and bytes, and the current usage.
#[derive(Debug)]
pub struct InFlightLimiter {
    totals: Arc<Totals>,
    shares: RwLock<HashMap<String, Arc<InFlightShare>>>,
}

#[derive(Debug)]
struct Totals {
    calls: AtomicU64,
    bytes: AtomicU64,
    calls_max: u64,
    bytes_max: u64,
    /// For the calls and for the bytes.
    gauges: [Gauge; 2],
}

/// The calls and bytes of one workload.
#[derive(Debug)]
pub struct InFlightShare {
    totals: Arc<Totals>,
    calls: AtomicU64,
    bytes: AtomicU64,
}

/// Replies up to this size are not counted after the call ends, because connections are limited and each has
/// one reply.
pub const SMALL_REPLY_BYTES: usize = 64 << 10;
/// The factor by which replies of executed calls may exceed the byte limit. Dropping such a reply is the last
/// resort.
const REPLY_OVERCOMMIT_FACTOR: u64 = 2;

tokio::task_local! {
    /// The budget of the connection whose request this task handles.
    static BUDGET: Arc<ConnectionBudget>;
}

/// The limit on one connection's unread replies. Without it, a single client that does not read could cause
/// all others to be rejected.
#[derive(Debug)]
pub struct ConnectionBudget {
    bytes: AtomicU64,
    bytes_max: u64,
}

impl ConnectionBudget {
    pub fn new(bytes_max: u64) -> Arc<ConnectionBudget> {
        Arc::new(ConnectionBudget { bytes: AtomicU64::new(0), bytes_max })
    }

    /// Runs `request` with its replies charged to this budget.
    pub async fn scope<T>(self: Arc<ConnectionBudget>, request: impl Future<Output = T>) -> T {
        BUDGET.scope(self, request).await
    }

    fn check(&self) -> Result<(), Problem> {
        if self.bytes.load(Ordering::Relaxed) < self.bytes_max {
            return Ok(());
        }
        let message = "too many unread replies on this connection: read them before sending more calls";
        Err(Problem::new(Code::Overloaded, message))
    }
}

/// One call's share of the in-flight limits, released on drop.
#[derive(Debug)]
pub struct InFlightPermit {
    bytes: u64,
    /// The reply's expected size while the guest runs, and its actual size afterwards.
    reply: ReplyReservation,
}

/// The bytes of a reply, counted until drop.
#[derive(Debug)]
struct ReplyReservation {
    share: Arc<InFlightShare>,
    budget: Option<Arc<ConnectionBudget>>,
    bytes: AtomicU64,
}

impl ReplyReservation {
    fn new(share: &Arc<InFlightShare>) -> ReplyReservation {
        let budget = BUDGET.try_with(Arc::clone).ok();
        ReplyReservation { share: Arc::clone(share), budget, bytes: AtomicU64::new(0) }
    }

    /// Replaces the reserved size with `bytes`.
    fn set(&self, bytes: u64) {
        let delta = bytes.wrapping_sub(self.bytes.swap(bytes, Ordering::Relaxed));
        if delta == 0 {
            return;
        }
        self.share.add_bytes(delta);
        if let Some(budget) = &self.budget {
            budget.bytes.fetch_add(delta, Ordering::Relaxed);
        }
    }
}

impl Drop for ReplyReservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl InFlightLimiter {
    /// Creates a limiter that adds its calls and its bytes to the two `gauges`.
    pub fn new(calls_max: u64, bytes_max: u64, gauges: [Gauge; 2]) -> InFlightLimiter {
        let totals =
            Totals { calls: AtomicU64::new(0), bytes: AtomicU64::new(0), calls_max, bytes_max, gauges };
        InFlightLimiter { totals: Arc::new(totals), shares: RwLock::default() }
    }

    pub fn share_of(&self, workload: &str) -> Arc<InFlightShare> {
        if let Some(share) = self.shares.read().get(workload) {
            return Arc::clone(share);
        }
        let mut shares = self.shares.write();
        if shares.len() == shares.capacity() {
            shares.retain(|_, share| Arc::strong_count(share) > 1);
        }
        let totals = Arc::clone(&self.totals);
        let (calls, bytes) = Default::default();
        Arc::clone(shares.entry(workload.to_owned()).or_insert(Arc::new(InFlightShare {
            totals,
            calls,
            bytes,
        })))
    }

    /// Returns the number of calls in flight.
    pub fn calls(&self) -> u64 {
        self.totals.calls.load(Ordering::Relaxed)
    }
}

impl InFlightShare {
    /// Adds to the counted bytes. The sum wraps, so that `delta` can be negative.
    fn add_bytes(&self, delta: u64) {
        if delta != 0 {
            self.bytes.fetch_add(delta, Ordering::Relaxed);
            self.totals.bytes.fetch_add(delta, Ordering::Relaxed);
            self.totals.gauges[1].inc_by(delta as i64);
        }
    }

    /// Checks the counted bytes. The share ignores the caller's `own`, so one body can fill the limit.
    fn check_bytes(&self, own: u64) -> Result<(), Problem> {
        let (held, used) = (self.bytes.load(Ordering::Relaxed), self.totals.bytes.load(Ordering::Relaxed));
        let max = self.totals.bytes_max;
        // Another workload's last reply may have exceeded the limit.
        let is_quiet =
            held <= SMALL_REPLY_BYTES as u64 && used <= max.saturating_mul(REPLY_OVERCOMMIT_FACTOR);
        let others = (held.saturating_sub(own), used.saturating_sub(own));
        if (is_quiet && held < used) || (used <= max && is_within_share(others.0, others.1, max)) {
            return Ok(());
        }
        Err(Problem::at_limit("calls_in_flight_bytes_max", "too many calls in flight on this node"))
    }

    /// Admits a call with a body of up to `bytes`. Fails with `overloaded` if either limit is reached, or the
    /// caller's connection has too many unread replies.
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> Result<InFlightPermit, Problem> {
        // Create the permit first, so that dropping it undoes the increments if a limit is exceeded.
        let permit = InFlightPermit { bytes, reply: ReplyReservation::new(self) };
        let held = self.calls.fetch_add(1, Ordering::Relaxed);
        let used = self.totals.calls.fetch_add(1, Ordering::Relaxed);
        self.totals.gauges[0].inc();
        self.add_bytes(bytes);
        if used >= self.totals.calls_max || !is_within_share(held, used, self.totals.calls_max) {
            return Err(Problem::at_limit("calls_in_flight_max", "too many calls in flight on this node"));
        }
        self.check_bytes(bytes)?;
        permit.reply.budget.as_ref().map_or(Ok(()), |budget| budget.check())?;
        Ok(permit)
    }

    /// Counts bytes that belong to no call yet, until the result is dropped. Fails with `overloaded`.
    pub fn reserve_bytes(self: &Arc<Self>, bytes: u64) -> Result<impl Send + use<>, Problem> {
        let reservation =
            ReplyReservation { share: Arc::clone(self), budget: None, bytes: AtomicU64::new(0) };
        reservation.set(bytes);
        self.check_bytes(bytes).map(|()| reservation)
    }

    /// Counts a reply until its bytes are dropped, however slowly the caller reads. The call cannot be
    /// undone, so the reply is accepted even beyond the limit, and later calls are rejected instead.
    ///
    /// Fails with `owner-lost` far beyond the limit, which happens if other nodes reply faster than this
    /// node's callers read.
    pub fn track_reply(self: &Arc<Self>, reply: Bytes) -> Result<Bytes, Problem> {
        if reply.len() <= SMALL_REPLY_BYTES {
            return Ok(reply);
        }
        let Totals { bytes, bytes_max, .. } = &*self.totals;
        if bytes.load(Ordering::Relaxed) > bytes_max.saturating_mul(REPLY_OVERCOMMIT_FACTOR) {
            let message =
                "the call was executed, but this node cannot buffer its reply: too many replies are unread";
            return Err(Problem::new(Code::OwnerLost, message));
        }
        let reservation = ReplyReservation::new(self);
        reservation.set(reply.len() as u64);
        Ok(Bytes::from_owner(TrackedReply { reply, _reservation: reservation }))
    }
}

impl InFlightPermit {
    /// Reserves `bytes` more. Fails with `overloaded` if that exceeds the limit.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Problem> {
        self.bytes += bytes;
        self.reply.share.add_bytes(bytes);
        self.reply.share.check_bytes(self.bytes)
    }

    /// Reserves at least `bytes` for a call that has already run. Beyond the limit, later calls are rejected.
    pub fn cover(&mut self, bytes: u64) {
        let _ = self.grow(bytes.saturating_sub(self.bytes));
    }

    /// Checks that the call may start, given the replies left unread since it arrived, and reserves the
    /// expected reply size. Rejecting a call before it runs is cheaper than afterwards. Fails with
    /// `overloaded`.
    pub fn start(&self, reply_bytes: usize) -> Result<(), Problem> {
        self.reply.set(0);
        self.reply.share.check_bytes(self.bytes)?;
        self.reply.budget.as_ref().map_or(Ok(()), |budget| budget.check())?;
        self.reply.set(counted_bytes(reply_bytes));
        Ok(())
    }

    /// Reserves the size of the guest's actual reply. Returns false if it is larger than expected and other
    /// calls have used up the capacity.
    #[must_use]
    pub fn try_reserve_reply(&self, reply: &Bytes) -> bool {
        if counted_bytes(reply.len()) > self.reply.bytes.load(Ordering::Relaxed) {
            return self.start(reply.len()).is_ok();
        }
        self.reply.set(counted_bytes(reply.len()));
        true
    }
}

/// Returns the number of bytes to count for a reply of this size.
fn counted_bytes(reply_bytes: usize) -> u64 {
    if reply_bytes > SMALL_REPLY_BYTES { reply_bytes as u64 } else { 0 }
}

/// A reply that stays counted until the caller has read it.
struct TrackedReply {
    reply: Bytes,
    _reservation: ReplyReservation,
}

impl AsRef<[u8]> for TrackedReply {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

impl Drop for InFlightPermit {
    fn drop(&mut self) {
        let share = &self.reply.share;
        share.add_bytes(self.bytes.wrapping_neg());
        share.calls.fetch_sub(1, Ordering::Relaxed);
        share.totals.calls.fetch_sub(1, Ordering::Relaxed);
        share.totals.gauges[0].dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_workload_leaves_room_for_another() {
        for bytes in [0, 1 << 20] {
            let limiter = InFlightLimiter::new(1000, 64 << 20, Default::default());
            let held = Vec::from_iter(std::iter::from_fn(|| limiter.share_of("busy").reserve(bytes).ok()));
            assert_eq!(held.len(), if bytes == 0 { 876 } else { 57 });
            assert!(limiter.share_of("quiet").reserve(bytes).is_ok_and(|permit| permit.start(0).is_ok()));
            let _unread = limiter.share_of("busy").track_reply(vec![0; 65 << 20].into());
            assert!(limiter.share_of("quiet").reserve(100).is_ok_and(|permit| permit.start(0).is_ok()));
        }
    }

    #[test]
    fn rejected_call_reserves_nothing() {
        let in_flight = InFlightLimiter::new(2, 100, Default::default()).share_of("w");
        let first = in_flight.reserve(80).unwrap();
        assert_eq!(in_flight.reserve(21).unwrap_err().code, Code::Overloaded);
        let second = in_flight.reserve(20).unwrap();
        assert!(in_flight.reserve(0).is_err());
        drop(first);
        assert!(in_flight.reserve(80).is_ok());
        drop(second);
        let mut growing_permit = in_flight.reserve(0).unwrap();
        assert!(growing_permit.grow(100).is_ok() && growing_permit.grow(1).is_err());
        drop(growing_permit);
        assert_eq!(in_flight.totals.calls.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn only_slow_reader_is_rejected() {
        let in_flight = InFlightLimiter::new(10, 10 << 20, Default::default()).share_of("w");
        let budget = ConnectionBudget::new(1 << 20);
        let reply = || Bytes::from(vec![0; 1 << 20]);
        let (queued, unread) = Arc::clone(&budget)
            .scope(async { (in_flight.reserve(0).unwrap(), in_flight.track_reply(reply())) })
            .await;
        let second_attempt = Arc::clone(&budget).scope(async { in_flight.reserve(0).map(drop) });
        assert_eq!(second_attempt.await.unwrap_err().code, Code::Overloaded);
        assert_eq!(
            queued.start(0).unwrap_err().code,
            Code::Overloaded,
            "a call queued before the reply is rejected too"
        );
        let other_permit = in_flight.reserve(0).unwrap();
        assert!(other_permit.start(0).is_ok());
        drop(unread);
        assert!(queued.start(0).is_ok());
        // The total of all unread replies is limited too.
        let replies: Vec<_> = (0..11).map(|_| in_flight.track_reply(reply())).collect();
        assert!(other_permit.start(0).is_err() && !other_permit.try_reserve_reply(&reply()));
        drop(replies);
        assert!(other_permit.try_reserve_reply(&reply()));
        assert_eq!(in_flight.bytes.load(Ordering::Relaxed), 1 << 20);
        drop((other_permit, queued));
        assert_eq!(in_flight.bytes.load(Ordering::Relaxed) + budget.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn forwarded_replies_may_double_limit() {
        let in_flight = InFlightLimiter::new(10, 4 << 20, Default::default()).share_of("w");
        let replies: Vec<_> = (0..20).map(|_| in_flight.track_reply(vec![0; 1 << 20].into())).collect();
        assert_eq!(replies.iter().flatten().count(), 9);
        assert_eq!(replies[9].as_ref().unwrap_err().code, Code::OwnerLost);
        assert!(in_flight.track_reply("a small one".into()).is_ok());
    }

    #[test]
    fn expected_reply_is_reserved_early() {
        let in_flight = InFlightLimiter::new(10, 1 << 20, Default::default()).share_of("w");
        let [first, second] = [(); 2].map(|()| in_flight.reserve(0).unwrap());
        first.start(2 << 20).unwrap();
        assert!(second.start(0).is_err());
        assert!(first.try_reserve_reply(&"a small one after all".into()) && second.start(0).is_ok());
    }
}
