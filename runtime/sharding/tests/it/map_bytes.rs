//! Tests that the map codec rejects corrupted, truncated, forged and foreign bytes, and that the golden files
//! stay readable.

use proptest::prelude::*;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{DiskId, Epoch, NodeId, Replica, ShardId};
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::map_codec::{CodecError, decode_changes, decode_map, encode_changes, encode_map};

const MAP: &[u8] = include_bytes!("../golden/map-v1.bin");
const CHANGES: &[u8] = include_bytes!("../golden/changes-v1.bin");

fn replica(number: u64) -> Replica {
    Replica { node: NodeId(0x0101_0101_0101_0101 * number), disk: DiskId(0xd15c_0000_0000_0000 + number) }
}

/// Returns a map with one row of each kind: unset, one replica, three, three without an owner, and five. One
/// node has two disks.
fn map() -> ShardMap {
    let mut map = ShardMap::new(6);
    let owner = |number| Some(replica(number).node);
    let other_disk = Replica { disk: DiskId(7), ..replica(2) };
    map.assign(ShardId(1), Epoch(3), owner(2), &[other_disk]).unwrap();
    map.assign(ShardId(2), Epoch(1_000_000), owner(9), &[replica(2), replica(9), replica(4)]).unwrap();
    map.assign(ShardId(3), Epoch(3), None, &[replica(9), replica(1), replica(4)]).unwrap();
    map.assign(ShardId(4), Epoch(u64::MAX), owner(1), &[1, 9, 3, 4, 2].map(replica)).unwrap();
    map.assign(ShardId(5), Epoch(4), owner(1), &[replica(1), replica(2)]).unwrap();
    map
}

fn changes() -> Vec<Change> {
    let change = |shard, base, numbers: &[u64]| Change {
        shard: ShardId(shard),
        base: Epoch(base),
        owner: replica(numbers[0]).node,
        replicas: numbers.iter().map(|number| replica(*number)).collect(),
    };
    vec![
        change(0, 0, &[4]),
        change(7, 900, &[9, 1, 2]),
        change(8, 901, &[1, 2]),
        change(65_535, 17, &[2, 1, 3, 4, 9]),
    ]
}

#[test]
fn version_1_stays_readable() {
    assert_eq!(decode_map(MAP).unwrap(), map());
    assert_eq!(decode_changes(CHANGES).unwrap(), changes());
}

#[test]
fn encoding_matches_version_1() {
    assert_eq!(encode_map(&map()), MAP);
    assert_eq!(encode_changes(&changes()).unwrap(), CHANGES);
}

#[test]
fn newer_version_is_rejected() {
    let mut newer = MAP.to_vec();
    newer[4] = 2;
    assert_eq!(decode_map(&newer), Err(CodecError::Version { version: 2 }));
}

#[test]
fn magic_distinguishes_map_from_changes() {
    assert_eq!(decode_changes(MAP), Err(CodecError::Magic));
    assert_eq!(decode_map(CHANGES), Err(CodecError::Magic));
}

#[test]
fn every_bit_flip_is_detected() {
    for bit in 0..MAP.len() * 8 {
        let mut damaged_bytes = MAP.to_vec();
        damaged_bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(decode_map(&damaged_bytes).is_err(), "bit {bit}");
    }
    for bit in 0..CHANGES.len() * 8 {
        let mut damaged_bytes = CHANGES.to_vec();
        damaged_bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(decode_changes(&damaged_bytes).is_err(), "bit {bit}");
    }
}

#[test]
fn wrong_length_is_detected() {
    for length in 0..MAP.len() {
        assert!(decode_map(&MAP[..length]).is_err(), "{length} bytes");
    }
    for length in 0..CHANGES.len() {
        assert!(decode_changes(&CHANGES[..length]).is_err(), "{length} bytes");
    }
    assert!(decode_map(&[MAP, &[0]].concat()).is_err());
}

/// Replaces the checksum with one that matches the bytes, as an attacker would.
fn forged(mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum_offset = bytes.len().saturating_sub(4);
    bytes.truncate(checksum_offset);
    let checksum = crc32(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

/// An independent CRC-32 implementation, so that a change in the library would be noticed.
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0u32, |crc, byte| {
        (0..8).fold(
            crc ^ u32::from(*byte),
            |crc, _| if crc & 1 == 1 { (crc >> 1) ^ 0xedb8_8320 } else { crc >> 1 },
        )
    })
}

/// Checks that forged bytes, if they decode at all, yield a valid map. It need not equal the original.
fn check_forged(bytes: &[u8]) {
    if let Ok(map) = decode_map(bytes) {
        let mut rebuilt = ShardMap::new(map.shard_count());
        for shard in map.shards() {
            let replicas: Vec<Replica> = map.replicas(shard).collect();
            rebuilt.assign(shard, map.epoch(shard), map.owner(shard), &replicas).unwrap();
        }
        assert_eq!(rebuilt, map);
        assert_eq!(rebuilt.holders(), map.holders());
    }
    if let Ok(changes) = decode_changes(bytes) {
        assert_eq!(decode_changes(&encode_changes(&changes).unwrap()).unwrap(), changes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn garbage_is_an_error(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        prop_assert!(decode_map(&bytes).is_err());
        prop_assert!(decode_changes(&bytes).is_err());
    }

    #[test]
    fn corrupted_bytes_are_rejected(damage in prop::collection::vec((any::<usize>(), 1..=255u8), 1..6)) {
        let mut bytes = MAP.to_vec();
        for (at, flips) in &damage {
            bytes[at % MAP.len()] ^= flips;
        }
        prop_assume!(bytes != MAP);
        prop_assert!(decode_map(&bytes).is_err());
    }

    #[test]
    fn forged_bytes_fail_or_stay_valid(
        damage in prop::collection::vec((any::<usize>(), 1..=255u8), 1..6),
        cut in 0..40usize,
    ) {
        for original in [MAP, CHANGES] {
            let mut bytes = original.to_vec();
            for (at, flips) in &damage {
                bytes[5 + at % (original.len() - 5)] ^= flips;
            }
            check_forged(&forged(bytes.clone()));
            bytes.truncate(original.len() - cut);
            check_forged(&forged(bytes));
        }
    }

    #[test]
    fn forged_garbage_fails_or_is_valid(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        for head in [b"SLmp\x01", b"SLch\x01"] {
            check_forged(&forged([&head[..], &bytes, &[0; 4]].concat()));
        }
    }
}

#[test]
fn huge_counts_do_not_allocate() {
    // A count of 2^63 shards, replicas or changes.
    let huge_count = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    for (head, body) in [(b"SLmp\x01", &[][..]), (b"SLmp\x01", &[4][..]), (b"SLch\x01", &[][..])] {
        let bytes = forged([&head[..], body, &huge_count, &[0; 12]].concat());
        assert!(decode_map(&bytes).is_err());
        assert!(decode_changes(&bytes).is_err());
    }
}
