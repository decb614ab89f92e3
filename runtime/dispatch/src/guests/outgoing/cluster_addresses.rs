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
    resolved_at: Instant,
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
                && self
                    .lock()
                    .get(*host)
                    .is_none_or(|resolved_host| resolved_host.resolved_at.elapsed() >= CACHE_TTL)
        };
        let due: Vec<&String> = hosts.iter().filter(is_due).collect();
        let semaphores = [lookups];
        let lookup_results =
            join_all(due.iter().map(|host| timeout(LOOKUP_TIMEOUT, resolve(host, 0, &semaphores)))).await;
        let mut resolved_hosts = self.lock();
        for (host, lookup_results) in due.into_iter().zip(lookup_results) {
            let resolved_host = resolved_hosts.entry(host.clone());
            let resolved_host = resolved_host
                .or_insert_with(|| ResolvedHost { addresses: Vec::new(), resolved_at: Instant::now() });
            resolved_host.resolved_at = Instant::now();
            match lookup_results {
                Ok(Ok(lookup_results)) => {
                    resolved_host.addresses =
                        lookup_results.iter().map(|address| address.ip().to_canonical()).collect()
                }
                _ => {
                    tracing::debug!(host, "failed to resolve a node's hostname; using cached addresses")
                }
            }
        }
        resolved_hosts.retain(|host, _| hosts.contains(host));
        let host_addresses =
            resolved_hosts.values().flat_map(|resolved_host| resolved_host.addresses.iter().copied());
        hosts
            .iter()
            .filter_map(|host| host.parse().ok())
            .map(|ip: IpAddr| ip.to_canonical())
            .chain(host_addresses)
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
        let cluster_addresses = ClusterAddresses::default();
        let lookups = Arc::new(Semaphore::new(4));
        let hosts = ["10.0.0.1", "gone.invalid", "localhost"].map(str::to_owned).into();
        let resolved_addresses = cluster_addresses.resolve_all(&hosts, &lookups).await;
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        assert!(
            resolved_addresses.contains(&ip("10.0.0.1")) && resolved_addresses.contains(&ip("127.0.0.1")),
            "{resolved_addresses:?}"
        );
        let stale = ResolvedHost { addresses: vec![ip("10.0.0.2")], resolved_at: Instant::now() - CACHE_TTL };
        cluster_addresses.lock().insert("gone.invalid".to_owned(), stale);
        assert!(
            cluster_addresses.resolve_all(&hosts, &lookups).await.contains(&ip("10.0.0.2")),
            "it stood for that"
        );
    }
}
