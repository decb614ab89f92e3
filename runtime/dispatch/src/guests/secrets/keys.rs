//! The encryption keys for secrets, stored in their own file next to the logs that hold the encrypted values.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER_PERMISSIVE;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use shardloom_protocol::secret_keys::SecretKey;
use shardloom_store::data_dir::write_durably;
use shardloom_store::sectors;

/// Only the node's user may read the file.
const MODE: u32 = 0o600;

/// The keys on this node. The file has one `ID KEY` line per key, in hexadecimal. A second file has the same
/// lines, each followed by a checksum.
#[derive(Debug, Default)]
pub struct KeyFile(Mutex<KeyFileState>);

#[derive(Default)]
struct KeyFileState {
    /// `None` for test nodes without persistence.
    file: Option<PathBuf>,
    by_id: BTreeMap<u64, [u8; 32]>,
}

impl std::fmt::Debug for KeyFileState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("count", &self.by_id.len()).finish_non_exhaustive()
    }
}

impl KeyFile {
    /// Loads the keys that are intact in either file, and repairs both.
    pub fn open(&self, file: PathBuf) -> io::Result<()> {
        let read = |path: &Path| {
            sectors::read_if_exists(path)
                .map(|bytes| String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
        };
        let texts = [read(&file)?, read(&copy_path(&file))?];
        let verified = texts[1]
            .lines()
            .filter_map(|line| line.rsplit_once(' '))
            .filter_map(|(line, sum)| (checksum(line) == sum).then_some(line));
        // A verified key replaces an unverified one.
        let by_id = texts[0].lines().chain(verified).filter_map(parse_line).collect();
        let expected = encode(&by_id);
        if texts != expected {
            let result = replace(&file, &by_id);
            // Release 0.1.0 wrote only the first file.
            if texts[0] == expected[0] && texts[1].is_empty() && result.is_ok() {
                tracing::info!("wrote a second copy of the encryption keys");
            } else {
                tracing::warn!(
                    ?result,
                    "rewriting a missing, outdated or damaged copy of the encryption keys"
                );
            }
        }
        *self.keys() = KeyFileState { file: Some(file), by_id };
        Ok(())
    }

    pub fn get(&self, id: u64) -> Option<[u8; 32]> {
        self.keys().by_id.get(&id).copied()
    }

    /// Returns the keys with these IDs, skipping any that are missing.
    pub fn get_many(&self, ids: &[u64]) -> Vec<SecretKey> {
        let keys = self.keys();
        let key = |id: &u64| Some(SecretKey { id: *id, bytes: *keys.by_id.get(id)? });
        ids.iter().filter_map(key).collect()
    }

    pub fn ids(&self) -> BTreeSet<u64> {
        self.keys().by_id.keys().copied().collect()
    }

    /// Adds keys, and blocks until they are on disk. On failure, nothing is added.
    pub fn add(&self, new_keys: &[SecretKey]) -> io::Result<()> {
        self.update(|by_id| by_id.extend(new_keys.iter().map(|key| (key.id, key.bytes))))
    }

    /// Deletes keys, which makes the values encrypted with them unrecoverable. On failure, nothing is
    /// deleted.
    pub fn remove(&self, ids: &BTreeSet<u64>) -> io::Result<()> {
        self.update(|by_id| by_id.retain(|id, _| !ids.contains(id)))
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<u64, [u8; 32]>)) -> io::Result<()> {
        let mut keys = self.keys();
        let mut by_id = keys.by_id.clone();
        change(&mut by_id);
        if by_id == keys.by_id {
            return Ok(());
        }
        if let Some(file) = &keys.file {
            replace(file, &by_id)?;
        }
        keys.by_id = by_id;
        Ok(())
    }

    fn keys(&self) -> MutexGuard<'_, KeyFileState> {
        self.0.lock()
    }
}

/// Atomically and durably replaces each file.
fn replace(file: &Path, by_id: &BTreeMap<u64, [u8; 32]>) -> io::Result<()> {
    for (path, text) in [file, &copy_path(file)].into_iter().zip(encode(by_id)) {
        write_durably(path, text.as_bytes(), MODE)
            .map_err(|error| io::Error::other(format!("{:#}", anyhow::Error::new(error))))?;
    }
    Ok(())
}

fn copy_path(file: &Path) -> PathBuf {
    file.with_extension("keys.copy")
}

/// Returns the contents of both files.
fn encode(by_id: &BTreeMap<u64, [u8; 32]>) -> [String; 2] {
    let text: String =
        by_id.iter().map(|(id, key)| format!("{id:016x} {}\n", HEXLOWER_PERMISSIVE.encode(key))).collect();
    let copy = text.lines().map(|line| format!("{line} {}\n", checksum(line))).collect();
    [text, copy]
}

fn checksum(line: &str) -> String {
    HEXLOWER_PERMISSIVE.encode(&Sha256::digest(line)[..4])
}

fn parse_line(line: &str) -> Option<(u64, [u8; 32])> {
    let (id, digits) = line.split_once(' ')?;
    let key = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.try_into().ok()?;
    Some((u64::from_str_radix(id, 16).ok()?, key))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn keys_persist_privately_until_removed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secrets.keys");
        let open = || {
            let keys = KeyFile::default();
            keys.open(file.clone()).unwrap();
            keys
        };
        let key = |id| SecretKey { id, bytes: [id as u8; 32] };
        open().add(&[key(1), key(2)]).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, MODE);
        let keys = open();
        assert_eq!(keys.get_many(&[2, 3]), [key(2)]);
        keys.remove(&BTreeSet::from([2])).unwrap();
        assert_eq!(open().ids(), BTreeSet::from([1]));
    }

    #[test]
    fn damage_to_either_file_loses_no_key() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secrets.keys");
        replace(&file, &BTreeMap::from([(1, [1; 32])])).unwrap();
        for offset in 0..82 {
            for path in [&file, &copy_path(&file)] {
                let mut bytes = fs::read(path).unwrap();
                bytes[offset] ^= 2;
                fs::write(path, bytes).unwrap();
                let keys = KeyFile::default();
                keys.open(file.clone()).unwrap();
                assert_eq!(keys.get(1), Some([1; 32]), "byte {offset} of {}", path.display());
            }
        }
    }
}
