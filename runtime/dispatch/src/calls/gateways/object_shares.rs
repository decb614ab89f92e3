//! Keeps one object from occupying all requests of a gateway.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::calls::overload::OVERLOAD_LINGER;

/// The requests of one gateway that wait for each object.
#[derive(Debug, Default)]
pub(super) struct ObjectShares {
    hasher: RandomState,
    objects: Mutex<HashMap<u64, Waiters>>,
}

#[derive(Debug, Default)]
struct Waiters {
    /// The number of calls of each request.
    requests: HashMap<usize, u32>,
    refused_at: Option<Instant>,
}

/// Counts a call until it is dropped.
#[derive(Debug)]
pub struct ObjectShare {
    shares: Arc<ObjectShares>,
    object: u64,
    request: usize,
    /// Whether calls to the object have just been refused.
    pub is_overloaded: bool,
}

impl ObjectShares {
    /// Admits a request's call, unless more than `others_max` other requests wait for the object. If that is
    /// the number that the gateway has left, one object gets half of its requests, and two get a third each.
    pub(super) fn admit(
        self: &Arc<Self>,
        object: (&str, &str),
        request: usize,
        others_max: usize,
    ) -> Option<ObjectShare> {
        let object = self.hasher.hash_one(object);
        let mut objects = self.objects.lock();
        let waiters = objects.entry(object).or_default();
        if waiters.requests.len() > others_max && !waiters.requests.contains_key(&request) {
            waiters.refused_at = Some(Instant::now());
            return None;
        }
        *waiters.requests.entry(request).or_default() += 1;
        let is_overloaded = waiters.refused_at.is_some_and(|time| time.elapsed() < OVERLOAD_LINGER);
        Some(ObjectShare { shares: Arc::clone(self), object, request, is_overloaded })
    }
}

impl Drop for ObjectShare {
    fn drop(&mut self) {
        let mut objects = self.shares.objects.lock();
        let Some(Waiters { requests, .. }) = objects.get_mut(&self.object) else { return };
        let Some(calls) = requests.get_mut(&self.request) else { return };
        *calls -= 1;
        if *calls == 0 {
            requests.remove(&self.request);
        }
        if requests.is_empty() {
            objects.remove(&self.object);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_object_gets_half_and_a_request_counts_once() {
        let shares = Arc::<ObjectShares>::default();
        let hot =
            Vec::from_iter((0..100).map_while(|request| shares.admit(("w", "hot"), request, 99 - request)));
        assert_eq!(hot.len(), 50);
        assert!(shares.admit(("w", "hot"), 0, 0).is_some_and(|share| share.is_overloaded));
        assert!(shares.admit(("w", "quiet"), 50, 0).is_some_and(|share| !share.is_overloaded));
        drop(hot);
        assert!(shares.objects.lock().is_empty());
    }
}
