//! Corrupts the files of a stopped node, as a bad disk, a torn write or an accidental `rm` would.
//!
//! It relies only on the fixed file names in a data directory, and on write-ahead log segments being filled
//! from the start.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::random::Random;

/// The most bytes that a torn write removes from the end of the log.
const TEAR_BYTES_MAX: usize = 256;
/// The most garbage bytes written after the end of the log.
const GARBAGE_BYTES_MAX: usize = 4096;
/// The database that stores a node's identity.
const IDENTITY: &str = "gossip.db";

/// A kind of file corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The last bytes of the write-ahead log are zeroed.
    TornTail,
    /// The newest segment of the write-ahead log is truncated.
    Truncated,
    /// Random bytes follow the end of the write-ahead log.
    Garbage,
    /// One bit of the write-ahead log is flipped.
    BitInLog,
    /// One bit of the shards' state is flipped.
    BitInState,
    /// The shards' state is deleted.
    NoState,
    /// Everything except the node's identity is deleted.
    OnlyIdentity,
}

impl Damage {
    pub const ALL: [Damage; 7] = [
        Damage::TornTail,
        Damage::Truncated,
        Damage::Garbage,
        Damage::BitInLog,
        Damage::BitInState,
        Damage::NoState,
        Damage::OnlyIdentity,
    ];

    /// Applies the damage and returns a description of it. The result depends only on the seed and the files'
    /// contents.
    pub fn apply(self, data: &Path, seed: u64) -> Result<String> {
        let mut random = Random::new(seed, 0);
        match self {
            Damage::TornTail => {
                let (path, mut bytes) = newest_segment(data)?;
                let (end, tear) = (used_len(&bytes), 1 + random.below(TEAR_BYTES_MAX));
                let begin = end.saturating_sub(tear);
                bytes[begin..end].fill(0);
                fs::write(&path, bytes)?;
                Ok(format!("bytes {begin} to {end} of {} are zero", path.display()))
            }
            Damage::Truncated => {
                let (path, bytes) = newest_segment(data)?;
                let keep = used_len(&bytes).saturating_sub(1 + random.below(TEAR_BYTES_MAX));
                fs::write(&path, &bytes[..keep])?;
                Ok(format!("{} ends after {keep} bytes", path.display()))
            }
            Damage::Garbage => {
                let (path, mut bytes) = newest_segment(data)?;
                let begin = used_len(&bytes);
                let end = bytes.len().min(begin + 1 + random.below(GARBAGE_BYTES_MAX));
                bytes[begin..end].iter_mut().for_each(|byte| *byte = random.below(256) as u8);
                fs::write(&path, bytes)?;
                Ok(format!("bytes {begin} to {end} of {} are garbage", path.display()))
            }
            Damage::BitInLog => flip_bit(&data.join("wal"), &mut random),
            Damage::BitInState => flip_bit(&data.join("state"), &mut random),
            Damage::NoState => {
                fs::remove_dir_all(data.join("state"))?;
                Ok("state/ is gone".to_owned())
            }
            Damage::OnlyIdentity => delete_all_but_identity(data),
        }
    }
}

/// Flips one bit in the used part of a random file under `directory`, and returns a description of it.
pub fn flip_bit(directory: &Path, random: &mut Random) -> Result<String> {
    let mut files = nonempty_files(directory)?;
    files.sort();
    ensure!(!files.is_empty(), "all files in {} are empty", directory.display());
    let file = random.pick(&files);
    let mut bytes = fs::read(file)?;
    let used = used_len(&bytes);
    let (offset, bit) = (random.below(used), random.below(8));
    bytes[offset] ^= 1 << bit;
    fs::write(file, bytes)?;
    Ok(format!("bit {bit} of byte {offset} of {used} in {} is turned over", file.display()))
}

/// Recursively lists the files that contain a non-zero byte.
fn nonempty_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("{}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(nonempty_files(&path)?);
        } else if used_len(&fs::read(&path)?) > 0 {
            files.push(path);
        }
    }
    Ok(files)
}

/// Returns the length without trailing zeros.
fn used_len(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Returns the path and contents of the newest write-ahead log segment.
fn newest_segment(data: &Path) -> Result<(PathBuf, Vec<u8>)> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(data.join("wal"))? {
        paths.extend(Some(entry?.path()).filter(|path| path.extension().is_some_and(|end| end == "wal")));
    }
    let path = paths.into_iter().max().context("the write-ahead log has no file")?;
    let bytes = fs::read(&path)?;
    Ok((path, bytes))
}

fn delete_all_but_identity(data: &Path) -> Result<String> {
    ensure!(data.join(IDENTITY).exists(), "{} holds no {IDENTITY}", data.display());
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with(IDENTITY) {
            fs::remove_dir_all(path)?;
        } else if path.is_file() {
            fs::remove_file(path)?;
        }
    }
    Ok(format!("nothing but {IDENTITY} is left"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a data directory with one log segment: 100 non-zero bytes, then zeros.
    fn data() -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir_all(data.path().join("wal")).unwrap();
        let mut segment = vec![7; 100];
        segment.resize(10_000, 0);
        fs::write(data.path().join("wal/00000001.wal"), segment).unwrap();
        fs::create_dir_all(data.path().join(IDENTITY)).unwrap();
        fs::write(data.path().join(IDENTITY).join("db"), "who").unwrap();
        fs::write(data.path().join("lock"), "").unwrap();
        data
    }

    fn segment(data: &Path) -> Vec<u8> {
        fs::read(data.join("wal/00000001.wal")).unwrap()
    }

    #[test]
    fn tail_damage_has_expected_length() {
        let data = data();
        Damage::TornTail.apply(data.path(), 3).unwrap();
        assert!(used_len(&segment(data.path())) < 100 && segment(data.path()).len() == 10_000);
        Damage::Garbage.apply(data.path(), 3).unwrap();
        assert!(segment(data.path()).len() == 10_000);
        Damage::Truncated.apply(data.path(), 3).unwrap();
        assert!(segment(data.path()).len() < 10_000);
    }

    #[test]
    fn flips_one_bit_deterministically() {
        let (first, second) = (data(), data());
        let original = segment(first.path());
        Damage::BitInLog.apply(first.path(), 42).unwrap();
        Damage::BitInLog.apply(second.path(), 42).unwrap();
        let bits: u32 = segment(first.path()).iter().zip(&original).map(|(a, b)| (a ^ b).count_ones()).sum();
        assert_eq!((bits, segment(first.path())), (1, segment(second.path())));
    }

    #[test]
    fn keeps_only_identity() {
        let data = data();
        Damage::OnlyIdentity.apply(data.path(), 0).unwrap();
        let remaining_files: Vec<_> =
            fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(remaining_files, [IDENTITY]);
    }
}
