//! Weighers that need no component. The control log identifies each by the digest of its name, in place of
//! the digest of a component's bytes, so they are handled like any other weigher.

use shardloom_api::weigher::BuiltInWeigher;
use shardloom_host as host;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::plan::WEIGHT_MAX;

/// Load per busy millisecond per second. Each call per second adds 1, because a call costs about 0.1 ms on
/// top of the guest's own time.
const PER_BUSY_MS: f64 = 10.0;
/// Combined baseline weight of all shards, as a fraction of the total load. This spreads idle shards too,
/// without letting many of them mask the load.
const IDLE_FRACTION: f64 = 0.25;
/// Minimum combined baseline, a tenth of a CPU. Less load than this is not worth rebalancing.
const IDLE_TOTAL_MIN: f64 = 1_000.0;
/// Maximum baseline per shard, one busy millisecond per second.
const IDLE_PER_SHARD_MAX: f64 = 10.0;
/// Weight per unit of load. Weights are integers.
const SCALE: f64 = 100.0;
/// A shard keeps its weight if its load has changed by less than this fraction. Smaller changes do not
/// justify the pause of a move.
const HYSTERESIS: f64 = 0.2;

/// Returns the digest that identifies a built-in weigher in the control log.
pub fn digest(weigher: BuiltInWeigher) -> Digest {
    Digest::compute(format!("shardloom: weigher {}", weigher.name()).as_bytes())
}

/// Returns the built-in weigher with this digest, or `None` for a component's digest.
pub fn find(target_digest: &Digest) -> Option<BuiltInWeigher> {
    BuiltInWeigher::ALL.into_iter().find(|weigher| digest(*weigher) == *target_digest)
}

/// Returns one weight for each load, in the same order.
pub fn weigh(weigher: BuiltInWeigher, loads: &[host::ShardLoad]) -> Vec<u32> {
    match weigher {
        BuiltInWeigher::Uniform => vec![1; loads.len()],
        BuiltInWeigher::ByLoad => by_load(loads),
    }
}

fn by_load(loads: &[host::ShardLoad]) -> Vec<u32> {
    let load = |load: &host::ShardLoad| load.calls_per_second + PER_BUSY_MS * load.busy_ms_per_second;
    let total: f64 = loads.iter().map(load).sum();
    let idle =
        ((IDLE_FRACTION * total).max(IDLE_TOTAL_MIN) / loads.len().max(1) as f64).min(IDLE_PER_SHARD_MAX);
    let weigh = |shard: &host::ShardLoad| {
        let weight = SCALE * (idle + load(shard));
        let old_weight = f64::from(shard.weight);
        if (weight - old_weight).abs() <= HYSTERESIS * old_weight {
            return shard.weight;
        }
        weight.round().clamp(1.0, f64::from(WEIGHT_MAX)) as u32
    };
    loads.iter().map(weigh).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(calls_per_second: f64, busy_ms_per_second: f64, weight: u32) -> host::ShardLoad {
        host::ShardLoad { calls_per_second, busy_ms_per_second, weight, ..host::ShardLoad::default() }
    }

    #[test]
    fn by_load_ignores_small_changes() {
        let loads = [load(0.0, 0.0, 1), load(100.0, 50.0, 1), load(110.0, 50.0, 60_000), load(0.0, 2e9, 1)];
        assert_eq!(weigh(BuiltInWeigher::ByLoad, &loads), [1_000, 61_000, 60_000, WEIGHT_MAX]);
        assert_eq!(weigh(BuiltInWeigher::Uniform, &loads), [1, 1, 1, 1]);
    }

    #[test]
    fn idle_shards_do_not_mask_load() {
        let mut loads = vec![load(0.0, 0.0, 1); 10_000];
        for busy in loads.iter_mut().take(10) {
            busy.busy_ms_per_second = 100.0;
        }
        let weights = weigh(BuiltInWeigher::ByLoad, &loads);
        let sum = |weights: &[u32]| weights.iter().map(|weight| u64::from(*weight)).sum::<u64>();
        assert!(sum(&weights[..10]) > 3 * sum(&weights[10..]), "{:?}", &weights[..11]);
    }

    #[test]
    fn lookup_by_name_and_digest() {
        for weigher in BuiltInWeigher::ALL {
            assert_eq!(weigher.name().parse(), Ok(weigher));
            assert_eq!(find(&digest(weigher)), Some(weigher));
        }
        assert_eq!(find(&Digest([0; 32])), None);
        assert!("by-weight".parse::<BuiltInWeigher>().is_err());
    }

    #[test]
    fn persisted_digests_are_stable() {
        assert!(digest(BuiltInWeigher::Uniform).to_string().starts_with("843ff32e449a9f62"));
        assert!(digest(BuiltInWeigher::ByLoad).to_string().starts_with("24c10878d31096b1"));
    }
}
