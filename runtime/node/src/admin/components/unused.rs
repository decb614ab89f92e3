//! Removes components that no version references. Their compiled code takes much more space than the
//! components themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use shardloom::view::View;
use shardloom_protocol::digest::Digest;
use tokio::time::sleep;

use super::required::required_components;
use crate::server::NodeServer;

/// How long an unreferenced component is retained after its last upload. The uploader may be waiting for
/// approval to deploy it.
pub const RETENTION_MIN: Duration = Duration::from_secs(24 * 3600);
const SCAN_INTERVAL: Duration = Duration::from_secs(600);

/// Periodically removes unused components for as long as the node runs.
pub(crate) async fn remove_periodically(server: &NodeServer) {
    loop {
        sleep(SCAN_INTERVAL).await;
        remove(server, RETENTION_MIN).await;
    }
}

/// Removes unreferenced components that were last uploaded at least `retention_min` ago.
pub async fn remove(server: &NodeServer, retention_min: Duration) {
    let host = server.guests.host();
    let unused_digests = match host.unused_for(retention_min).await {
        Ok(unused_digests) => unused_digests,
        Err(error) => return tracing::warn!(%error, "failed to list stored components"),
    };
    // Take the view after listing, so that it includes every reference made before the listing.
    let view = server.cluster.view();
    let is_locked = view.operations.running().any(|operation| !operation.kind.is_backup());
    if !view.lease_live || view.restores.under_way.is_some() || is_locked {
        // The view may be stale, or an operation may redeploy components that are currently unreferenced.
        return;
    }
    let digests_in_use = referenced_digests(&view);
    for component in unused_digests.into_iter().filter(|component| !digests_in_use.contains(component)) {
        match host.remove(&component).await {
            Ok(()) => {
                server.guests.results().forget(&component);
                tracing::info!(%component, "removed an unused component");
            }
            Err(error) => tracing::warn!(%component, %error, "failed to remove an unused component"),
        }
    }
}

/// Returns the digests of running components, of rollback targets, and of the shard functions that place the
/// state of undeployed workloads.
fn referenced_digests(view: &View) -> BTreeSet<Digest> {
    let undeployed_digests = view
        .undeployed_shard_functions
        .values()
        .flatten()
        .copied()
        .chain(view.undeployed_pools.values().filter_map(|pools| pools.function));
    let deployed_digests = required_components(view).into_iter().map(|required| required.component);
    undeployed_digests.chain(deployed_digests).collect()
}
