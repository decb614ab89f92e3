//! A `shard-weigher-v2` that weighs each workload's calls by a configured cost.
//!
//! `--config carts.write=20` makes each write per second of the workload `carts` add 20 to its shard's weight,
//! and `carts.read` does the same for reads. The default cost is 1. An idle shard has the weight 1.
//! `--config pool:eu=3` triples the weights of the shards in the pool `eu`.

use std::collections::BTreeMap;

use shardloom::shard::shard_pools::pool_of;

wit_bindgen::generate!({
    path: "../../wit",
    inline: "package shardloom:by-workload;
        world by-workload {
            include shardloom:shard/shard-weigher-v2@0.1.0;
            import shardloom:shard/shard-pools@0.1.0;
        }",
    generate_all,
});

const WEIGHT_MAX: f64 = 1e9;

struct ByWorkload;

export!(ByWorkload);

impl Guest for ByWorkload {
    fn weigh_shards(shards: Vec<ShardReport>, config: Vec<(String, String)>) -> Result<Vec<u32>, String> {
        let mut costs = BTreeMap::new();
        for (name, value) in config {
            let cost: u32 =
                value.parse().map_err(|_| format!("{name} must be a whole number, not {value:?}"))?;
            costs.insert(name, f64::from(cost));
        }
        Ok(shards.iter().map(|shard| weight(shard, &costs)).collect())
    }
}

fn weight(shard: &ShardReport, costs: &BTreeMap<String, f64>) -> u32 {
    let mut weight = 1.0;
    for workload in &shard.workloads {
        let cost = |kind: &str| costs.get(&format!("{}.{kind}", workload.name)).copied().unwrap_or(1.0);
        weight += cost("read") * workload.reads_per_second + cost("write") * workload.writes_per_second;
    }
    let factor = pool_of(shard.shard).and_then(|pool| costs.get(&format!("pool:{pool}")).copied());
    (weight * factor.unwrap_or(1.0)).min(WEIGHT_MAX) as u32
}
