//! The value of `shardloom-layout`, from which a client computes the shard of any key.

use std::ops::Range;

use shardloom_protocol::layout::LayoutRef;
use shardloom_sharding::pools::Pools;

/// The value for a workload whose shards a client must cache per key.
const PER_KEY: &str = "per-key";
/// Maximum number of ranges, which keeps the header under 400 bytes.
const RANGES_MAX: usize = 32;

/// Returns the header's value, or `None` for the default layout.
///
/// The ranges do not cover Durable Objects with a jurisdiction. Clients cache those keys as exceptions.
pub(super) fn value(layout: LayoutRef<'_>, pools: &Pools) -> Option<String> {
    if layout.components().next().is_some() || !layout.pools.prefixes.is_empty() {
        return Some(PER_KEY.to_owned());
    }
    // Without other pools, a jurisdiction cannot select another shard either.
    let has_only_initial_shards = pools.iter().len() == 1 && layout.pools.shard_counts.is_empty();
    if has_only_initial_shards || layout.pools.is_default() {
        return None;
    }
    let name = layout.pools.fallback();
    let pool = pools.get(name)?;
    let ranges = first_shards(pool.ranges(), layout.pools.shard_count(name, pool));
    if ranges.len() > RANGES_MAX {
        return Some(PER_KEY.to_owned());
    }
    Some(Vec::from_iter(ranges.iter().map(|range| format!("{}-{}", range.start, range.end - 1))).join(","))
}

/// Returns the first `count` shards of the ranges, and merges adjacent ranges.
fn first_shards(ranges: &[Range<u32>], mut count: u32) -> Vec<Range<u32>> {
    let mut merged: Vec<Range<u32>> = Vec::new();
    for range in ranges {
        if count == 0 {
            break;
        }
        let end = range.end.min(range.start + count);
        count -= end - range.start;
        match merged.last_mut() {
            Some(last) if last.end == range.start => last.end = end,
            _ => merged.push(range.start..end),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_protocol::layout::PoolLayout;

    use super::*;

    fn built_in(layout: &PoolLayout, pools: &Pools) -> Option<String> {
        value(LayoutRef { shard_function: None, pools: layout }, pools)
    }

    fn in_eu() -> PoolLayout {
        PoolLayout { pool: Some("eu".into()), ..PoolLayout::default() }
    }

    #[test]
    fn lists_only_shards_in_use() {
        let mut pools = Pools::new(4);
        pools.append("eu", 2);
        pools.append("default", 3);
        pools.append("eu", 1);
        pools.append("eu", 2);
        assert_eq!(built_in(&PoolLayout::default(), &pools), None);
        assert_eq!(built_in(&PoolLayout::default().with_all_shards(&pools), &pools).unwrap(), "0-3,6-8");
        assert_eq!(built_in(&in_eu(), &pools).unwrap(), "4-5");
        assert_eq!(built_in(&in_eu().with_all_shards(&pools), &pools).unwrap(), "4-5,9-11");
        let durable_objects = PoolLayout { jurisdictions: true, ..PoolLayout::default() };
        assert_eq!(built_in(&durable_objects, &pools).unwrap(), "0-3");
        assert_eq!(built_in(&durable_objects, &Pools::new(4)), None);
    }

    #[test]
    fn custom_rules_and_long_lists_are_per_key() {
        let mut pools = Pools::new(4);
        for _ in 0..=RANGES_MAX {
            pools.append("eu", 1);
            pools.append("us", 1);
        }
        let function = Some(Digest([1; 32]));
        for layout in [
            in_eu().with_all_shards(&pools),
            PoolLayout { function, ..PoolLayout::default() },
            PoolLayout { prefixes: [("eu/".into(), "eu".into())].into(), ..PoolLayout::default() },
        ] {
            assert_eq!(built_in(&layout, &pools).unwrap(), PER_KEY, "{layout}");
        }
        let layout = LayoutRef { shard_function: function, pools: &PoolLayout::default() };
        assert_eq!(value(layout, &pools).unwrap(), PER_KEY);
    }
}
