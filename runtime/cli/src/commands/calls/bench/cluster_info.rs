//! Fetches the cluster's nodes and shard owners before a run, and checks that the workload exists. This needs
//! the admin token. Without it, only the nodes in `--server` are known, and the rest is learned from
//! responses.

use std::net::ToSocketAddrs;

use anyhow::bail;
use shardloom_api::nodes::{NODES, NodeState};
use shardloom_api::shards::{SHARDS, Shard, ShardQuery};
use shardloom_api::status::STATUS;
use shardloom_api::workloads::{LIST, Workload};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::pools::{DEFAULT_POOL, Pool};

use super::nodes::{NodeAddress, authority, is_reachable};
use crate::client::{Client, ClientError, SHORT_TIMEOUT};

/// The cluster's topology at the start of a run.
#[derive(Debug, Default)]
pub(super) struct ClusterInfo {
    /// The nodes to send calls to.
    pub(super) nodes: Vec<NodeAddress>,
    /// The owner of each shard. Empty if unknown.
    pub(super) owners: Vec<(ShardId, NodeId)>,
    /// The shard count for the built-in shard function. `None` if the workload has its own shard function, or
    /// if the count is unknown.
    pub(super) shard_count: Option<u32>,
    /// A warning that explains any missing information.
    pub(super) warning: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkloadKind {
    /// Called through `/v1/call`.
    Handler,
    /// Called through `/w`.
    Http,
}

impl ClusterInfo {
    /// Queries the cluster. Fails if no node responds, or if the workload is missing or of the wrong kind.
    pub(super) fn fetch(client: &Client, workload: &str, kind: WorkloadKind) -> anyhow::Result<ClusterInfo> {
        let servers = client.servers().iter().map(|server| Ok((None, authority(server)?)));
        let mut nodes: Vec<NodeAddress> = servers.collect::<anyhow::Result<_>>()?;
        let workloads = match client.read(&LIST) {
            Ok(workloads) => workloads.value,
            Err(ClientError::Rejected { problem, .. }) if matches!(problem.status, 401 | 403) => {
                let warning = "cannot discover nodes without an admin token; using the nodes in --server (see \
                    `shardloom login`)";
                return Ok(ClusterInfo { nodes, warning: Some(warning.into()), ..ClusterInfo::default() });
            }
            Err(error) => return Err(error.into()),
        };
        let has_own_layout = check_workload(&workloads, workload, kind)?;
        let listed_nodes = client.read(&NODES)?.value.into_iter();
        let listed_nodes =
            listed_nodes.filter(|node| node.state == NodeState::Live && is_reachable(&node.http));
        let listed_nodes: Vec<NodeAddress> = listed_nodes
            .map(|node| Ok((Some(node.id.parse()?), node.http)))
            .collect::<anyhow::Result<_>>()?;
        let warning = merge_listed_nodes(&mut nodes, listed_nodes);
        let shards = client.request(&SHARDS, "", &ShardQuery::default(), &(), SHORT_TIMEOUT)?.value;
        let pools = client.read(&STATUS)?.value.pool_table();
        let owner = |shard: &Shard| Some((ShardId(shard.shard), shard.owner.as_ref()?.parse().ok()?));
        Ok(ClusterInfo {
            nodes,
            owners: shards.iter().filter_map(owner).collect(),
            shard_count: pools
                .get(DEFAULT_POOL)
                .map(Pool::initial_shard_count)
                .filter(|count| *count > 0 && !has_own_layout),
            warning,
        })
    }
}

/// Assigns IDs to the nodes given in `--server`. A single server stands for the whole cluster, so the other
/// listed nodes are added. With several servers, only those are used. Returns a warning if calls cannot be
/// spread over the cluster.
fn merge_listed_nodes(nodes: &mut Vec<NodeAddress>, mut listed_nodes: Vec<NodeAddress>) -> Option<String> {
    let is_single = nodes.len() == 1;
    for (id, authority) in nodes.iter_mut() {
        let Some(index) = listed_nodes.iter().position(|(_, address)| is_same_listener(authority, address))
        else {
            continue;
        };
        (*id, *authority) = listed_nodes.remove(index);
    }
    match nodes.as_slice() {
        [(None, authority)] => Some(format!(
            "no node advertises {authority}, so calls are sent only to that address; list the nodes with \
             --server"
        )),
        _ => {
            if is_single {
                nodes.append(&mut listed_nodes);
            }
            None
        }
    }
}

/// Returns whether two addresses resolve to the same listener. A host can have several names.
fn is_same_listener(first: &str, second: &str) -> bool {
    let addresses = |text: &str| text.to_socket_addrs().map(Iterator::collect::<Vec<_>>).unwrap_or_default();
    first == second || addresses(first).iter().any(|address| addresses(second).contains(address))
}

/// Checks that the workload exists and has the expected kind. Returns whether it has its own shard function.
fn check_workload(workloads: &[Workload], workload: &str, kind: WorkloadKind) -> anyhow::Result<bool> {
    let Some(Workload { spec, .. }) = workloads.iter().find(|candidate| candidate.name == workload) else {
        bail!("workload {workload:?} not found; run `shardloom workloads` to list deployed workloads");
    };
    match (kind, spec.http.is_none()) {
        (WorkloadKind::Handler, false) => bail!(
            "{workload} is an HTTP component; describe the request with --path and --header, using \
             {{key}} as a placeholder for the key"
        ),
        (WorkloadKind::Http, true) => {
            bail!("{workload} is a shard handler, not an HTTP component; omit --path")
        }
        _ => Ok(spec.shard_function.is_some() || !spec.pools.is_default()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rejects_missing_or_mismatched_workload() {
        let rows = json!([{ "name": "words", "http": null, "shard_function": null },
                          { "name": "site", "http": { "key_from": "path:1" }, "shard_function": null },
                          { "name": "tenants", "http": null, "shard_function": "ab".repeat(32) }]);
        let rows: Vec<Workload> = serde_json::from_value(rows).unwrap();
        let result = |name, kind| check_workload(&rows, name, kind).map_err(|error| error.to_string());
        assert_eq!(result("words", WorkloadKind::Handler), Ok(false));
        assert_eq!(result("tenants", WorkloadKind::Handler), Ok(true));
        assert!(result("site", WorkloadKind::Handler).unwrap_err().contains("--path"));
        assert!(result("words", WorkloadKind::Http).unwrap_err().contains("--path"));
        assert!(result("nobody", WorkloadKind::Http).unwrap_err().contains("nobody"));
    }

    #[test]
    fn single_server_expands_to_cluster() {
        let merge = |servers: &[&str]| {
            let listed_nodes =
                vec![(Some(NodeId(1)), "127.0.0.1:1".to_owned()), (Some(NodeId(2)), "b:1".to_owned())];
            let mut nodes: Vec<NodeAddress> =
                servers.iter().map(|server| (None, (*server).to_owned())).collect();
            let warning = merge_listed_nodes(&mut nodes, listed_nodes);
            (nodes.into_iter().map(|(id, _)| id.map_or(0, |id| id.0)).collect::<Vec<_>>(), warning.is_some())
        };
        assert_eq!(merge(&["b:1"]), (vec![2, 1], false));
        assert_eq!(merge(&["localhost:1"]), (vec![1, 2], false));
        assert_eq!(merge(&["127.0.0.1:9"]), (vec![0], true));
        assert_eq!(merge(&["127.0.0.1:9", "b:1"]), (vec![0, 2], false));
    }
}
