//! Tests that the built-in shard functions are stable, stay in range and distribute keys evenly.

use proptest::prelude::*;
use shardloom_sharding::key::{shard_of_bytes, shard_of_i64, shard_of_str, shard_of_u64};

const SHARDS: u32 = 10_000;

/// Golden values. If a shard function changed, every key would be looked up on the wrong shard.
const STRINGS: [(&str, u32); 10] = [
    ("", 5895),
    ("a", 8539),
    ("ab", 1545),
    ("abc", 4832),
    ("user-17", 928),
    ("12345678", 2427),
    ("größer", 3282),
    ("0123456789abcdef", 4670),
    ("0123456789abcdefg", 3526),
    ("the quick brown fox jumps over the lazy dog", 426),
];
const INTEGERS: [(i64, u32); 8] = [
    (0, 0),
    (1, 6180),
    (-1, 3819),
    (2, 2360),
    (10_000, 3398),
    (1 << 40, 2909),
    (i64::MIN, 5000),
    (i64::MAX, 8819),
];

#[test]
fn key_shards_are_stable() {
    for (key, shard) in STRINGS {
        assert_eq!(shard_of_str(key, SHARDS).0, shard, "{key:?}");
    }
    for (key, shard) in INTEGERS {
        assert_eq!(shard_of_i64(key, SHARDS).0, shard, "{key}");
    }
    let long_key: Vec<u8> = (0..100_000u32).map(|n| n.wrapping_mul(n) as u8).collect();
    assert_eq!(shard_of_bytes(&long_key, 65_536).0, 13147);
}

/// Covers every length up to three blocks, so that every path through the hash is tested.
#[test]
fn shards_are_stable_for_all_lengths() {
    let key: Vec<u8> = (0..49u8).map(|n| n.wrapping_mul(151).wrapping_add(7)).collect();
    let shards: Vec<u32> = (0..=48).map(|length| shard_of_bytes(&key[..length], u32::MAX).0).collect();
    let digest = shards.iter().fold(0u64, |digest, shard| digest.rotate_left(7) ^ u64::from(*shard));
    assert_eq!(digest, 1938183430329143992);
}

proptest! {
    #[test]
    fn shard_is_in_range(
        key in prop::collection::vec(any::<u8>(), 0..100),
        number in any::<i64>(),
        shards in 1..=65_536u32,
    ) {
        prop_assert!(shard_of_bytes(&key, shards).0 < shards);
        prop_assert!(shard_of_i64(number, shards).0 < shards);
        prop_assert_eq!(shard_of_u64(number as u64, shards), shard_of_i64(number, shards));
        if let Ok(text) = std::str::from_utf8(&key) {
            prop_assert_eq!(shard_of_str(text, shards), shard_of_bytes(&key, shards));
        }
    }
}

/// Returns the fullest shard's load as a percentage of the mean, and the number of empty shards.
fn spread(shards: u32, keys: impl Iterator<Item = u32>) -> (u32, usize) {
    let mut counts = vec![0u32; shards as usize];
    let mut total = 0;
    for shard in keys {
        counts[shard as usize] += 1;
        total += 1;
    }
    let fullest = counts.iter().max().copied().unwrap_or(0);
    (fullest * 100 * shards / total, counts.iter().filter(|count| **count == 0).count())
}

#[test]
fn sequential_integers_spread_evenly() {
    for start in [0, -50_000, 1 << 40, i64::MAX - 100_000] {
        for shards in [16, 1_000, 1_024, 10_000] {
            let keys = (0..100_000).map(|step| shard_of_i64(start + step, shards).0);
            let (fullest, empty) = spread(shards, keys);
            assert!(fullest <= 130 && empty == 0, "from {start} over {shards}: {fullest} %, {empty} empty");
        }
    }
}

#[test]
fn strided_integers_spread_evenly() {
    for step in [
        2,
        3,
        7,
        8,
        10,
        16,
        60,
        64,
        100,
        128,
        256,
        1_000,
        1_024,
        3_600,
        4_096,
        65_536,
        86_400,
        1_000_000,
        1 << 22,
        1 << 32,
    ] {
        let keys = (0..100_000).map(|number| shard_of_i64(number * step, 1_000).0);
        let (fullest, empty) = spread(1_000, keys);
        assert!(fullest <= 150 && empty == 0, "steps of {step}: {fullest} %, {empty} empty");
    }
}

#[test]
fn strings_spread_like_random_numbers() {
    // With a mean of 100, one of the 1,000 shards exceeds 150 once in 2,000 runs.
    for name in ["user-{}", "{}", "tenant/{}/orders", "a-rather-long-prefix-that-is-the-same-for-all-{}"] {
        let keys = (0..100_000).map(|number| shard_of_str(&name.replace("{}", &number.to_string()), 1_000).0);
        let (fullest, empty) = spread(1_000, keys);
        assert!(fullest <= 150 && empty == 0, "{name}: {fullest} %, {empty} empty");
    }
    let short_key_shards = (0..=u16::MAX).map(|number| shard_of_bytes(&number.to_be_bytes(), 100).0);
    let (fullest, empty) = spread(100, short_key_shards);
    assert!(fullest <= 120 && empty == 0, "two bytes: {fullest} %");
}
