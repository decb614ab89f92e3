//! The encryption keys for secrets, stored in their own file next to the logs that hold the encrypted values.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::secret_keys::SecretKey;

/// Only the node's user may read the file.
const MODE: u32 = 0o600;

/// The keys on this node. The file has one `ID KEY` line per key, in hexadecimal.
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
    /// Loads the keys that an earlier process stored. If the file is corrupt, the error names the line.
    pub fn open(&self, file: PathBuf) -> io::Result<()> {
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let mut by_id = BTreeMap::new();
        for (number, line) in text.lines().enumerate() {
            let (id, key) = parse_line(line).ok_or_else(|| {
                let message = format!("line {} is not a valid encryption key", number + 1);
                io::Error::new(io::ErrorKind::InvalidData, message)
            })?;
            by_id.insert(id, key);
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

/// Replaces the file atomically and syncs it to disk.
fn replace(file: &Path, by_id: &BTreeMap<u64, [u8; 32]>) -> io::Result<()> {
    let temporary = file.with_extension("new");
    let mut temporary_file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(&temporary)?;
    let text: String = by_id.iter().map(|(id, key)| format!("{id:016x} {}\n", hex(key))).collect();
    temporary_file.write_all(text.as_bytes())?;
    temporary_file.sync_all()?;
    fs::rename(&temporary, file)?;
    match file.parent() {
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn parse_line(line: &str) -> Option<(u64, [u8; 32])> {
    let (id, digits) = line.split_once(' ')?;
    let mut key = [0; 32];
    if digits.len() != 2 * key.len() || !digits.is_ascii() {
        return None;
    }
    for (byte, digits) in key.iter_mut().zip(digits.as_bytes().chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    }
    Some((u64::from_str_radix(id, 16).ok()?, key))
}

#[cfg(test)]
mod tests {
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
    fn corrupt_file_error_names_line() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secrets.keys");
        fs::write(&file, format!("{:016x} {}\n01 xyz\n", 1, hex(&[1; 32]))).unwrap();
        assert!(KeyFile::default().open(file).unwrap_err().to_string().contains("line 2"));
    }
}
