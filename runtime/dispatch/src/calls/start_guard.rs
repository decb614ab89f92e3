//! The owner's side of rule 44: decides whether a forwarded attempt may still start.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use shardloom_cluster::clock;
use shardloom_protocol::call::Call;
use shardloom_sharding::ids::Epoch;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::requests::RequestId;
use shardloom_sharding::requests::attempts::{ClockReading, Fences, StartLimit};

/// Retried calls that an owner tracks: the default `calls_in_flight_max` of four nodes, in about 4 MiB.
const FENCES_MAX: usize = 64 << 10;

/// This node's clock and fences.
#[derive(Debug)]
pub struct StartGuard {
    incarnation: AtomicU64,
    fences: Mutex<Fences>,
    /// A copy of [`Fences::expires`], so that calls take no lock while nothing is being retried.
    fences_expire: AtomicU64,
}

impl Default for StartGuard {
    fn default() -> StartGuard {
        StartGuard {
            incarnation: AtomicU64::new(rand::random()),
            fences: Mutex::new(Fences::new(FENCES_MAX)),
            fences_expire: AtomicU64::new(0),
        }
    }
}

impl StartGuard {
    fn fences(&self) -> MutexGuard<'_, Fences> {
        self.fences.lock()
    }

    /// Reads the clock in which peers express their deadlines.
    pub fn now(&self) -> ClockReading {
        ClockReading { incarnation: self.incarnation.load(Ordering::SeqCst), time: clock::now() }
    }

    /// If `call` is a retry, prevents its earlier attempts from starting.
    pub fn fence(&self, call: &Call) {
        let Some(limit) = call.limit.filter(|limit| limit.retries > 0) else { return };
        let time_left = Duration::from_millis(call.time_left_ms.into());
        let mut fences = self.fences();
        if fences.insert(RequestId(call.id), limit.retries, clock::now(), time_left).is_err() {
            tracing::warn!("more than {FENCES_MAX} calls are being retried; all forwarded calls are resent");
            self.incarnation.fetch_add(1, Ordering::SeqCst);
        }
        self.fences_expire.store(fences.expires().0, Ordering::SeqCst);
    }

    /// Returns whether an attempt of request `id` may start now, in `epoch`.
    pub fn allows(&self, id: u128, limit: &StartLimit, epoch: Epoch) -> bool {
        // Fences are checked first: if an overflow has dropped one, the new incarnation is visible below.
        let fences_expire = self.fences_expire.load(Ordering::SeqCst);
        let is_fenced = fences_expire > 0
            && clock::now().0 < fences_expire
            && self.fences().blocks(AllRules, RequestId(id), limit);
        // Read the clock again: a fence may have expired and been dropped since the first reading.
        !is_fenced && limit.allows(AllRules, self.now(), epoch)
    }
}
