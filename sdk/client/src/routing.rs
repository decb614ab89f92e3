//! Routing state shared by all calls of a client: known owners and unreachable nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;

use crate::address::Address;
use crate::candidates::Cooldowns;
use crate::cluster_pin::ClusterPin;
use crate::map_fetcher::{MapError, MapFetcher};
use crate::owners::OwnerCache;

/// Minimum interval between automatic map fetches. A large map is several megabytes, and each reply updates
/// part of it anyway.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// The cluster, its known owners and node cooldowns.
#[derive(Debug, Default)]
pub(crate) struct RoutingState {
    pub(crate) pin: ClusterPin,
    pub(crate) owners: OwnerCache,
    pub(crate) cooldowns: Cooldowns,
}

/// A shared handle to the routing state. The lock is held only for a lookup.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedRouting(Arc<Mutex<RoutingState>>);

impl SharedRouting {
    pub(crate) fn lock(&self) -> MutexGuard<'_, RoutingState> {
        // Each update is valid on its own, so state that a panic left partly updated is still correct.
        self.0.lock()
    }
}

/// Refreshes the shard map in the background when it appears stale. No call waits for it.
#[derive(Debug)]
pub(crate) struct MapRefresher {
    fetcher: MapFetcher,
    routing: SharedRouting,
    running: Mutex<RefreshTask>,
}

#[derive(Debug, Default)]
struct RefreshTask {
    /// The running fetch, if any. It is aborted when the client is dropped.
    tasks: JoinSet<()>,
    started: Option<Instant>,
}

impl MapRefresher {
    pub(crate) fn new(fetcher: MapFetcher, routing: SharedRouting) -> MapRefresher {
        MapRefresher { fetcher, routing, running: Mutex::default() }
    }

    /// Fetches the map now.
    pub(crate) async fn refresh(&self) -> Result<(), MapError> {
        fetch_and_merge(&self.fetcher, &self.routing).await
    }

    /// Starts a background fetch, unless one started recently.
    pub(crate) fn request_refresh(&self, now: Instant) {
        let mut running = self.running.lock();
        while running.tasks.try_join_next().is_some() {}
        let fresh = running.started.is_some_and(|started| now < started + REFRESH_INTERVAL_MIN);
        if fresh || !running.tasks.is_empty() {
            return;
        }
        running.started = Some(now);
        let (fetcher, routing) = (self.fetcher.clone(), self.routing.clone());
        running.tasks.spawn(async move {
            // Calls work without the map, and the next miss triggers another fetch.
            let _ = fetch_and_merge(&fetcher, &routing).await;
        });
    }
}

async fn fetch_and_merge(fetcher: &MapFetcher, routing: &SharedRouting) -> Result<(), MapError> {
    let snapshot = fetcher.fetch().await?;
    snapshot.merge_into(&mut routing.lock().owners);
    Ok(())
}

/// Returns the configured addresses, followed by the learned ones.
pub(crate) fn all_addresses<'a>(configured: &'a [Address], owners: &'a OwnerCache) -> Vec<&'a Address> {
    configured.iter().chain(owners.addresses()).collect()
}
