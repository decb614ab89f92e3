//! A cache of compiled functions. Components written in the same language embed the same interpreter, so only
//! the functions that differ need to be compiled.
//!
//! Each compilation reads the functions that earlier compilations produced, and returns the new ones.
//! [`Artifacts`](crate::artifacts::Artifacts) stores them next to the component's code. Cranelift keys a
//! function by a hash of everything that its code depends on. For some functions that hash differs between
//! compilations, so they are always recompiled.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;

use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::digest::checksum;
use wasmtime::CacheStore;

/// Maximum bytes of cached functions that one compilation reads, and also the maximum that it returns. They
/// stay in memory during compilation. The functions of two Python interpreters take 50 MB.
pub(crate) const BYTES_MAX: u64 = 64 << 20;

/// Maximum size of a cache file to read, as a multiple of the component's size. A component's own functions
/// take about three times its size. A much larger file belongs to a different interpreter, and reading it
/// would take longer than compiling a small component.
pub(crate) const SIZE_RATIO_MAX: u64 = 8;

/// Maximum cache files that one compilation reads. The largest files hold the widely shared functions, and
/// each file's path is sent in the job.
pub(crate) const FILES_MAX: usize = 256;

/// The size of the checksum at the start of a cache file. Pairs of key and code (postcard) follow it.
const CHECKSUM_BYTES: usize = 16;

/// A cache key and the function's code.
type CacheEntry<'a> = (&'a [u8], &'a [u8]);

/// Compiled functions by cache key.
#[derive(Debug)]
pub(crate) struct FunctionCache {
    loaded: HashMap<&'static [u8], &'static [u8]>,
    new: Mutex<NewFunctions>,
}

/// The functions added during this compilation.
#[derive(Debug)]
struct NewFunctions {
    /// The contents of the new cache file, with the checksum not yet filled in.
    file: Vec<u8>,
    /// The offset of each function in `file`, by key.
    offsets: HashMap<Vec<u8>, usize>,
}

impl Default for NewFunctions {
    fn default() -> NewFunctions {
        NewFunctions { file: vec![0; CHECKSUM_BYTES], offsets: HashMap::new() }
    }
}

impl FunctionCache {
    /// Loads the given cache files. Unreadable or corrupt files are skipped, so their functions are
    /// recompiled.
    ///
    /// The contents are leaked, so only call this in a process that exits after compiling.
    pub(crate) fn read(files: &[PathBuf]) -> FunctionCache {
        let contents = files.iter().filter_map(|file| fs::read(file).ok());
        let stored_functions = contents.filter_map(|bytes| decode(bytes.leak())).flatten().collect();
        FunctionCache { loaded: stored_functions, new: Mutex::default() }
    }

    /// Returns the newly added functions as a cache file, or an empty vector if there are none.
    pub(crate) fn take_new(&self) -> Vec<u8> {
        let mut file = std::mem::take(&mut *self.lock_new()).file;
        if file.len() <= CHECKSUM_BYTES {
            return Vec::new();
        }
        let sum = checksum(&file[CHECKSUM_BYTES..]).to_le_bytes();
        file[..CHECKSUM_BYTES].copy_from_slice(&sum);
        file
    }

    fn lock_new(&self) -> MutexGuard<'_, NewFunctions> {
        self.new.lock()
    }
}

/// Decodes a cache file. Returns `None` if it is corrupt.
fn decode(bytes: &'static [u8]) -> Option<Vec<CacheEntry<'static>>> {
    let (sum, mut rest) = bytes.split_first_chunk::<CHECKSUM_BYTES>()?;
    if checksum(rest).to_le_bytes() != *sum {
        return None;
    }
    let mut functions = Vec::new();
    while !rest.is_empty() {
        let (function, remaining) = postcard::take_from_bytes(rest).ok()?;
        functions.push(function);
        rest = remaining;
    }
    Some(functions)
}

impl CacheStore for FunctionCache {
    fn get(&self, name: &[u8]) -> Option<Cow<'_, [u8]>> {
        if let Some(code) = self.loaded.get(name) {
            return Some(Cow::Borrowed(code));
        }
        let new_entries = self.lock_new();
        let (_, code) =
            postcard::from_bytes::<CacheEntry<'_>>(new_entries.file.get(*new_entries.offsets.get(name)?..)?)
                .ok()?;
        Some(Cow::Owned(code.to_vec()))
    }

    fn insert(&self, name: &[u8], code: Vec<u8>) -> bool {
        let mut new_entries = self.lock_new();
        let offset = new_entries.file.len();
        if (offset + name.len() + code.len()) as u64 > BYTES_MAX {
            return false;
        }
        // Writing to a `Vec` cannot fail.
        let Ok(()) = postcard::to_extend(&(name, &code[..]), &mut new_entries.file) else { return false };
        new_entries.offsets.insert(name.to_owned(), offset);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_round_trips_unless_corrupt() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a");
        let first = FunctionCache::read(&[directory.path().join("none")]);
        assert!(first.take_new().is_empty());
        assert!(first.insert(b"name", b"code".to_vec()));
        assert!(!first.insert(b"large", vec![0; BYTES_MAX as usize]));
        assert_eq!(first.get(b"name").as_deref(), Some(&b"code"[..]));
        let encoded = first.take_new();
        fs::write(&file, &encoded).unwrap();
        let next = FunctionCache::read(std::slice::from_ref(&file));
        assert_eq!(next.get(b"name").as_deref(), Some(&b"code"[..]));
        assert!(next.get(b"large").is_none() && next.take_new().is_empty());
        for byte in 0..encoded.len() {
            let mut corrupt = encoded.clone();
            corrupt[byte] ^= 1;
            fs::write(&file, corrupt).unwrap();
            assert!(FunctionCache::read(std::slice::from_ref(&file)).get(b"name").is_none(), "byte {byte}");
        }
    }
}
