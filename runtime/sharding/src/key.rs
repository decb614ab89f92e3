//! The built-in shard functions, which map a key to its shard.
//!
//! They are part of every cluster's storage format, because changing one would move every key. They must
//! never change, and tests pin their values.
//!
//! A key hashes to 64 bits. The shard is the hash's bucket when the 64-bit range is divided into
//! `shard_count` equal parts. That takes the upper half of a multiplication, whereas a remainder would need a
//! division.

use crate::ids::ShardId;

/// 2^64 / phi, an odd number. Its multiples are spread as evenly as possible over the 64-bit range.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// Odd constants with equally many one and zero bits, and far apart from each other. Their values are
/// arbitrary, but must never change.
const SECRET: [u64; 3] = [0xa076_1d64_78bd_642f, 0xe703_7ed1_a0b4_28db, 0x8ebc_6af0_9c88_c6e3];

/// Bytes of a long key that are mixed in per step.
const BLOCK_BYTES: usize = 16;

/// Returns the shard of a text key: the shard of its UTF-8 bytes.
#[inline]
pub fn shard_of_str(key: &str, shard_count: u32) -> ShardId {
    shard_of_bytes(key.as_bytes(), shard_count)
}

/// Returns the shard of a byte string, which may be empty.
#[inline]
pub fn shard_of_bytes(key: &[u8], shard_count: u32) -> ShardId {
    scale_to_shard(hash(key), shard_count)
}

/// Returns the shard of an unsigned key. Sequential keys spread evenly, as they would with a remainder.
#[inline]
pub fn shard_of_u64(key: u64, shard_count: u32) -> ShardId {
    scale_to_shard(key.wrapping_mul(GOLDEN), shard_count)
}

/// Returns the shard of a signed key. A non-negative key has the same shard as the equal unsigned key.
#[inline]
pub fn shard_of_i64(key: i64, shard_count: u32) -> ShardId {
    shard_of_u64(key as u64, shard_count)
}

/// Scales a hash to `0..shard_count`. Returns 0 if `shard_count` is 0.
#[inline]
fn scale_to_shard(hash: u64, shard_count: u32) -> ShardId {
    ShardId(((u128::from(hash) * u128::from(shard_count)) >> 64) as u32)
}

/// Mixes two words by XORing the halves of their 128-bit product, so that every input bit affects the whole
/// result.
#[inline]
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ (product >> 64) as u64
}

/// Hashes bytes like wyhash: folded products of words, which are read as little-endian on every platform.
#[inline]
pub(crate) fn hash(key: &[u8]) -> u64 {
    let mut seed = SECRET[0];
    let (first, last) = match key.len() {
        0 => (0, 0),
        1..=3 => (pack_short_key(key), 0),
        4..=7 => (u64::from(word32(key, 0)), u64::from(word32(key, key.len() - 4))),
        8..=BLOCK_BYTES => (word64(key, 0), word64(key, key.len() - 8)),
        _ => {
            seed = mix_blocks(key, seed);
            (word64(key, key.len() - 16), word64(key, key.len() - 8))
        }
    };
    let mixed_hash = fold(first ^ SECRET[1], last ^ seed);
    fold(mixed_hash ^ SECRET[2], key.len() as u64 ^ SECRET[1])
}

/// Mixes in all full blocks except the final bytes, which the caller reads from the end.
fn mix_blocks(key: &[u8], mut seed: u64) -> u64 {
    let mut offset = 0;
    while offset + BLOCK_BYTES < key.len() {
        seed = fold(word64(key, offset) ^ SECRET[1], word64(key, offset + 8) ^ seed);
        offset += BLOCK_BYTES;
    }
    seed
}

/// Packs the first, middle and last byte of a key of one to three bytes.
#[inline]
fn pack_short_key(key: &[u8]) -> u64 {
    let byte_at = |index: usize| u64::from(key[index]);
    byte_at(0) << 16 | byte_at(key.len() / 2) << 8 | byte_at(key.len() - 1)
}

#[inline]
fn word32(key: &[u8], offset: usize) -> u32 {
    let mut word = [0; 4];
    word.copy_from_slice(&key[offset..offset + 4]);
    u32::from_le_bytes(word)
}

#[inline]
fn word64(key: &[u8], offset: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&key[offset..offset + 8]);
    u64::from_le_bytes(word)
}
