//! Checks that all live nodes map a set of sample keys to the same shards, before a shard function is
//! deployed.
//!
//! If two nodes disagreed, one key would live on two shards, so the deploy is rejected. Shard functions are
//! pure, so a disagreement means that a node is faulty: it has a corrupt file, bad memory or CPU, or a build
//! that runs the function differently.

use shardloom::guests::GuestRuntime;
use shardloom::problem::{Code, Problem};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::unknown_pool;
use shardloom_protocol::peer::rpc;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Realistic keys, which exercise any parsing that the function does.
const TYPICAL_KEYS: [&str; 16] = [
    "",
    "a",
    "Z",
    "é",
    "0",
    "42",
    "tenant:1",
    "acme:orders/17",
    "acme/users/4",
    "52.5200,13.4050",
    "-33.8688,151.2093:stop-7",
    "u33db2/stop-1",
    "user@example.com",
    "2026-11-26T19:03:30Z",
    "f81d4fae-7dec-11d0-a765-00a0c91e6bf6",
    "key with spaces and \u{1f980}",
];
/// Number of additional pseudorandom keys, seeded with the function's digest.
const RANDOM_KEYS: u64 = 48;
/// Maximum number of keys per request. Each key may consume the function's entire fuel limit.
pub const KEYS_MAX: usize = 128;

/// One node's shard for each key, or `None` where the function failed.
type SampledShards = Vec<Option<u32>>;

/// Checks that `nodes`, which include this node, agree on the shards of the sample keys.
///
/// Fails with `refused`, naming two nodes and a key, if they disagree. Fails with `not-confirmed` if a live
/// node does not reply.
pub async fn check_agreement(server: &NodeServer, function: Digest, nodes: &[NodeId]) -> Result<(), Problem> {
    let view = server.cluster.view();
    let (keys, shard_count) = (keys(&function), view.shard_count());
    let local = sample_local(&server.guests, &function, keys.clone(), shard_count).await;
    let local = local.map_err(|reason| Problem::new(Code::Internal, reason))?;
    let request = rpc::SampleShards { function, keys: keys.clone(), shard_count };
    let (timeout, own_reply) = (server.deploy_deadline(), || async { Ok(local.clone()) });
    for (node, reply) in
        server.cluster.fan_out(nodes.to_vec(), TrafficClass::Bulk, request, timeout, own_reply).await
    {
        match reply.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(shards) => compare(&keys, view.this_node, &local, node, &shards)?,
            // A node that died in the meantime does not need to confirm.
            Err(_) if !server.cluster.view().is_live(node) => {}
            Err(reason) => return Err(Problem::not_confirmed(node, &reason)),
        }
    }
    Ok(())
}

/// Checks that a pool function has an existing pool for the empty key, which stands for keys that it does not
/// know. A function may derive a name from any other key, and that pool may be created later.
pub async fn check_pools(server: &NodeServer, name: &str, spec: &WorkloadSpec) -> Result<(), Problem> {
    let Some(digest) = &spec.pools.function else { return Ok(()) };
    let loaded = server.guests.load_layout(spec.layout()).await;
    let loaded = loaded.map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    let (pools, key) = (server.cluster.view().pools.clone(), "");
    let pool = loaded.pool_function.and_then(|function| function.pool_of(key).ok()).unwrap_or_default();
    if pool.is_empty() || pools.get(&pool).is_some() {
        return Ok(());
    }
    let detail =
        format!("the pool function {digest} of {name} fails for the empty key: {}", unknown_pool(&pool));
    Err(Problem::new(Code::Refused, detail))
}

/// Computes the shard of each key on this node. Fails if the function is unavailable or there are too many
/// keys.
pub async fn sample_local(
    guests: &GuestRuntime,
    function: &Digest,
    keys: Vec<String>,
    shard_count: u32,
) -> Result<SampledShards, String> {
    if keys.len() > KEYS_MAX {
        return Err(format!("too many keys in one request: {} (the limit is {KEYS_MAX})", keys.len()));
    }
    let function = guests.shard_function(function).await.map_err(|error| error.to_string())?;
    let compute = move || keys.iter().map(|key| function.shard_of(key, shard_count).ok()).collect();
    // Use a blocking thread, because the function may use all its fuel on every key.
    tokio::task::spawn_blocking(compute).await.map_err(|error| error.to_string())
}

fn compare(
    keys: &[String],
    node: NodeId,
    shards: &SampledShards,
    other_node: NodeId,
    other_shards: &SampledShards,
) -> Result<(), Problem> {
    let is_same = |index: &usize| shards.get(*index) == other_shards.get(*index);
    let Some(mismatch) = (0..keys.len()).find(|index| !is_same(index)) else { return Ok(()) };
    let describe = |node: NodeId, shards: &SampledShards| match shards.get(mismatch) {
        Some(Some(shard)) => format!("node {node} returned shard {shard}"),
        Some(None) => format!("node {node} returned no shard"),
        None => format!("node {node} returned no result"),
    };
    Err(Problem::new(
        Code::Refused,
        format!(
            "two nodes disagree on the shard function's result for key {:?}, so nothing was deployed \
             ({}; {}). Shard functions are deterministic, so one of the two nodes is faulty. Upload \
             the function again through the node whose result is wrong, and remove that node if the \
             problem persists",
            keys[mismatch],
            describe(node, shards),
            describe(other_node, other_shards)
        ),
    ))
}

/// Returns the sample keys: the typical ones, plus pseudorandom ones seeded with the function's digest. The
/// result is the same on every node.
pub(super) fn keys(function: &Digest) -> Vec<String> {
    let [a, b, c, d, e, f, g, h, ..] = function.0;
    let mut seed = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
    let random = (0..RANDOM_KEYS).map(|number| {
        let word = splitmix64(&mut seed);
        let (head, tail) = (word >> 44, word & 0xfff);
        match number % 4 {
            0 => format!("{word:016x}"),
            1 => format!("tenant-{}:item-{tail}", head % 1000),
            2 => format!("{:.4},{:.4}", (head % 180) as f64 - 90.0, (tail % 360) as f64 - 179.5),
            _ => word.to_be_bytes().map(|byte| char::from(b'a' + byte % 26)).iter().collect(),
        }
    });
    TYPICAL_KEYS.map(str::to_owned).into_iter().chain(random).collect()
}

/// SplitMix64, which is well distributed and deterministic.
fn splitmix64(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (*seed ^ (*seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_deterministic_distinct_and_limited() {
        let (first_keys, second_keys) = (keys(&Digest([7; 32])), keys(&Digest([7; 32])));
        assert_eq!(first_keys, second_keys);
        let distinct: std::collections::BTreeSet<&String> = first_keys.iter().collect();
        assert_eq!(distinct.len(), first_keys.len());
        assert!(first_keys.len() <= KEYS_MAX);
        assert_ne!(first_keys, keys(&Digest([8; 32])));
    }

    #[test]
    fn mismatch_names_nodes_and_key() {
        let keys = ["x".to_owned(), "y".to_owned()];
        let (shards, other_shards) = (vec![Some(1), Some(2)], vec![Some(1), None]);
        assert_eq!(compare(&keys, NodeId(1), &shards, NodeId(2), &shards), Ok(()));
        let problem = compare(&keys, NodeId(1), &shards, NodeId(2), &other_shards).unwrap_err();
        for part in ["\"y\"", "0000000000000001 returned shard 2", "0000000000000002 returned no shard"] {
            assert!(problem.detail.contains(part), "{}", problem.detail);
        }
    }
}
