//! Resolves all of a node's seed sources to addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use hickory_resolver::TokioResolver;
use hickory_resolver::proto::rr::RData;
use tokio::time::timeout;

use crate::lan::LanDiscovery;
use crate::seed_source::SeedSource;

/// Timeout for looking up one source. The lookup is repeated later.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a node that has joined a cluster drains the announcements from the local network.
const LAN_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Resolves seed sources. It is called repeatedly, because nodes come and go.
pub struct SeedResolver {
    sources: Vec<SeedSource>,
    port: u16,
    lan: Option<LanDiscovery>,
}

/// The result of resolving all sources once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedSeeds {
    /// The candidate addresses, without duplicates.
    pub addresses: BTreeSet<SocketAddr>,
    /// The sources whose lookup failed, each with the error.
    pub failed: Vec<String>,
}

impl SeedResolver {
    /// Creates a resolver for `sources`, with `port` as the default port. If the sources include the local
    /// network, this node is also announced there with that port, in `group`, until the resolver is dropped.
    pub fn new(sources: Vec<SeedSource>, port: u16, group: &str) -> SeedResolver {
        let lan = sources.contains(&SeedSource::Lan).then(|| LanDiscovery::join(port, group));
        let lan = lan.and_then(|joined| {
            joined
                .inspect_err(|error| tracing::warn!(%error, "multicast DNS is unavailable on this machine"))
                .ok()
        });
        SeedResolver { sources, port, lan }
    }

    /// Looks up all sources.
    pub async fn resolve(&self) -> ResolvedSeeds {
        let mut resolved_seeds = ResolvedSeeds::default();
        // Look up concurrently, because a restarting node waits for this.
        let lookups = self.sources.iter().map(|source| timeout(LOOKUP_TIMEOUT, self.resolve_source(source)));
        for (source, result) in self.sources.iter().zip(join_all(lookups).await) {
            match result.unwrap_or_else(|_| Err("timed out".to_owned())) {
                Ok(addresses) => resolved_seeds.addresses.extend(addresses),
                Err(reason) => resolved_seeds.failed.push(format!("{source}: {reason}")),
            }
        }
        resolved_seeds
    }

    /// Keeps this node discoverable on the local network, until the future is dropped. Other nodes'
    /// announcements must be drained, or this node stops responding.
    pub async fn keep_announcing(&self) {
        while let Some(lan) = &self.lan {
            lan.poll_addresses();
            tokio::time::sleep(LAN_POLL_INTERVAL).await;
        }
    }

    async fn resolve_source(&self, source: &SeedSource) -> Result<Vec<SocketAddr>, String> {
        match source {
            SeedSource::Host { host, port } => resolve(host, port.unwrap_or(self.port)).await,
            SeedSource::Service(name) => look_up_service(name).await,
            SeedSource::Lan => {
                let lan = self.lan.as_ref().ok_or("multicast DNS is unavailable on this machine")?;
                Ok(lan.poll_addresses())
            }
        }
    }
}

async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let lookup = tokio::net::lookup_host((host, port)).await;
    lookup.map(Iterator::collect).map_err(|error| error.to_string())
}

/// Resolves SRV records, which the system resolver does not support.
async fn look_up_service(name: &str) -> Result<Vec<SocketAddr>, String> {
    let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
    let resolver = resolver.map_err(|error| format!("/etc/resolv.conf: {error}"))?;
    let services = resolver.srv_lookup(name).await.map_err(|error| error.to_string())?;
    let mut addresses = Vec::new();
    for record in services.answers() {
        if let RData::SRV(service) = &record.data {
            let host = service.target.to_utf8();
            addresses.extend(resolve(host.trim_end_matches('.'), service.port).await?);
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn deduplicates_addresses_and_reports_failures() {
        let sources = ["127.0.0.1", "127.0.0.1:7", "127.0.0.2:9", "no-such-host.invalid"];
        let sources = sources.iter().map(|source| source.parse().unwrap()).collect();
        let seeds = SeedResolver::new(sources, 7, "x").resolve().await;
        let expected = ["127.0.0.1:7", "127.0.0.2:9"].map(|address| address.parse().unwrap());
        assert_eq!(seeds.addresses, BTreeSet::from(expected));
        assert_eq!(seeds.failed.len(), 1);
        assert!(seeds.failed[0].starts_with("no-such-host.invalid: "), "{:?}", seeds.failed);
    }
}
