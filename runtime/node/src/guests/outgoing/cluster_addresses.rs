//! The addresses of the cluster's own nodes, which guests must not reach.
//!
//! Nodes may advertise hostnames. These are resolved again periodically, and the last result is kept if a
//! lookup fails. A name that no longer resolves, because its node is permanently gone, therefore does not
//! block any requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::resolve;

/// Log filters refer to this target, so it does not follow the module path.
const LOG_TARGET: &str = "shardloom::guests::outgoing::own_addresses";

/// Time for which a resolved name is cached.
const CACHE_TTL: Duration = Duration::from_secs(30);
/// Time that a request waits for a node's name to resolve.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A DNS cache for the hostnames of the cluster's nodes.
#[derive(Debug, Default)]
pub(super) struct ClusterAddresses(Mutex<BTreeMap<String, ResolvedHost>>);

#[derive(Debug)]
struct ResolvedHost {
    addresses: Vec<IpAddr>,
    since: Instant,
}

impl ClusterAddresses {
    /// Returns the addresses of these hosts.
    pub(super) async fn resolve_all(
        &self,
        hosts: &BTreeSet<String>,
        lookups: &Arc<Semaphore>,
    ) -> BTreeSet<IpAddr> {
        let is_due = |host: &&String| {
            host.parse::<IpAddr>().is_err()
                && self.lock().get(*host).is_none_or(|known| known.since.elapsed() >= CACHE_TTL)
        };
        let due: Vec<&String> = hosts.iter().filter(is_due).collect();
        let semaphores = [lookups];
        let found =
            join_all(due.iter().map(|host| timeout(LOOKUP_TIMEOUT, resolve(host, 0, &semaphores)))).await;
        let mut all = self.lock();
        for (host, found) in due.into_iter().zip(found) {
            let known = all.entry(host.clone());
            let known =
                known.or_insert_with(|| ResolvedHost { addresses: Vec::new(), since: Instant::now() });
            known.since = Instant::now();
            match found {
                Ok(Ok(found)) => {
                    known.addresses = found.iter().map(|address| address.ip().to_canonical()).collect()
                }
                _ => {
                    tracing::debug!(target: LOG_TARGET, host, "failed to resolve a node's hostname; using cached addresses")
                }
            }
        }
        all.retain(|host, _| hosts.contains(host));
        let named = all.values().flat_map(|known| known.addresses.iter().copied());
        hosts
            .iter()
            .filter_map(|host| host.parse().ok())
            .map(|ip: IpAddr| ip.to_canonical())
            .chain(named)
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, ResolvedHost>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unresolvable_name_keeps_other_addresses() {
        let own = ClusterAddresses::default();
        let lookups = Arc::new(Semaphore::new(4));
        let hosts = ["10.0.0.1", "gone.invalid", "localhost"].map(str::to_owned).into();
        let found = own.resolve_all(&hosts, &lookups).await;
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        assert!(found.contains(&ip("10.0.0.1")) && found.contains(&ip("127.0.0.1")), "{found:?}");
        let stale = ResolvedHost { addresses: vec![ip("10.0.0.2")], since: Instant::now() - CACHE_TTL };
        own.lock().insert("gone.invalid".to_owned(), stale);
        assert!(own.resolve_all(&hosts, &lookups).await.contains(&ip("10.0.0.2")), "it stood for that");
    }
}
