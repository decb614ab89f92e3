//! The on-disk store of components and their compiled code, keyed by component digest.
//!
//! ```text
//! <sha256>.wasm                    the component as uploaded
//! <sha256>.<fingerprint>.native    compiled code for the engine with that fingerprint:
//!     magic "SHLMCODE" | version (4 bytes, little endian) | checksum of the rest (16 bytes)
//!     | metadata length (4 bytes, little endian) | metadata (postcard) | code
//! <sha256>.<fingerprint>.functions compiled functions for reuse (see `function_cache`)
//! sqlite-<sha256>.<fingerprint>.native  compiled code of the embedded SQLite, with empty metadata
//! ```
//!
//! Compiled code is executed without validation, so only our own compiler writes it, and the directory is
//! private (mode 0700). World-writable code is deleted. Code that a volume driver made accessible to the
//! volume's group is made private again and kept, because that group could equally have modified the logs
//! next to it. On a checksum or version mismatch, the component is recompiled.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::{Digest, checksum};

use crate::engine::EngineKind;
use crate::function_cache;
use crate::world::World;

const CODE_MAGIC: &[u8; 8] = b"SHLMCODE";
/// The start of the names of SQLite's code files.
const SQLITE_PREFIX: &str = "sqlite-";
const CODE_VERSION: u32 = 3;
const CODE_HEADER_BYTES: usize = 8 + 4 + 16 + 4;

/// The world-writable permission bit.
const WORLD_WRITABLE: u32 = 0o002;
/// The group and other permission bits.
const GROUP_AND_OTHER: u32 = 0o077;

/// Describes the component that a code file was compiled from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CodeMetadata {
    pub(crate) digest: Digest,
    pub(crate) world: World,
    pub(crate) imports: Vec<String>,
    pub(crate) component_bytes: u64,
    /// Not stored, because the fingerprint in the file name identifies the engine.
    #[serde(skip)]
    pub(crate) engine: EngineKind,
}

/// A component directory that is private to the current user.
#[derive(Debug)]
pub(crate) struct Artifacts {
    directory: PathBuf,
    /// A counter for naming this process's temporary files.
    temp_counter: AtomicU64,
}

impl Artifacts {
    /// Opens or creates the directory, and deletes files left behind by a crash.
    pub(crate) fn open(directory: &Path) -> io::Result<Artifacts> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        make_private(directory, 0o700)?;
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let should_remove = match path.extension().and_then(|extension| extension.to_str()) {
                Some("part") => true,
                // Files owned by another user are never loaded.
                Some("native" | "functions") => {
                    is_owned_by_us(&fs::symlink_metadata(&path)?) && make_private(&path, 0o600)?
                }
                _ => false,
            };
            if should_remove {
                fs::remove_file(path)?;
            }
        }
        Ok(Artifacts::for_reading(directory))
    }

    /// Refers to a directory that a host has opened, for its compiler process.
    pub(crate) fn for_reading(directory: &Path) -> Artifacts {
        Artifacts { directory: directory.to_owned(), temp_counter: AtomicU64::new(0) }
    }

    /// Durably stores a component.
    pub(crate) fn write_component(&self, digest: &Digest, bytes: &[u8]) -> io::Result<()> {
        self.write_atomic(&self.component_path(digest), &[bytes])?;
        File::open(&self.directory)?.sync_all()
    }

    /// Reads a component without verifying it. Returns `None` if it is not stored.
    pub(crate) fn read_component(&self, digest: &Digest) -> io::Result<Option<Vec<u8>>> {
        ignore_not_found(File::open(self.component_path(digest)).and_then(read_intact_prefix))
    }

    pub(crate) fn has_component(&self, digest: &Digest) -> io::Result<bool> {
        self.component_path(digest).try_exists()
    }

    /// Stores compiled code for engines with this fingerprint.
    pub(crate) fn write_code(
        &self,
        fingerprint: u64,
        code_metadata: &CodeMetadata,
        code: &[u8],
    ) -> io::Result<()> {
        self.write_code_file(&self.code_path(&code_metadata.digest, fingerprint), code_metadata, code)
    }

    /// Stores the compiled code of the SQLite module with this digest, and deletes that of other builds.
    pub(crate) fn write_sqlite(&self, digest: &Digest, fingerprint: u64, code: &[u8]) -> io::Result<()> {
        self.remove_by_prefix(SQLITE_PREFIX)?;
        self.write_code_file(&self.sqlite_path(digest, fingerprint), &(), code)
    }

    fn write_code_file(&self, path: &Path, metadata: &impl Serialize, code: &[u8]) -> io::Result<()> {
        let metadata_bytes = postcard::to_vec(metadata).map_err(io::Error::other)?;
        let length = u32::try_from(metadata_bytes.len()).map_err(io::Error::other)?.to_le_bytes();
        let contents = [&length, &metadata_bytes[..], code].concat();
        let sum = checksum(&contents).to_le_bytes();
        self.write_atomic(path, &[CODE_MAGIC, &CODE_VERSION.to_le_bytes(), &sum, &contents])
    }

    /// Reads compiled code and its metadata. Returns `None` unless the file exists and is safe to run.
    pub(crate) fn read_code(
        &self,
        digest: &Digest,
        fingerprint: u64,
    ) -> io::Result<Option<(CodeMetadata, Vec<u8>)>> {
        let file = read_code_file::<CodeMetadata>(&self.code_path(digest, fingerprint))?;
        Ok(file.filter(|(code_metadata, _)| code_metadata.digest == *digest))
    }

    /// Like [`Self::read_code`], for the SQLite module with this digest.
    pub(crate) fn read_sqlite(&self, digest: &Digest, fingerprint: u64) -> io::Result<Option<Vec<u8>>> {
        Ok(read_code_file(&self.sqlite_path(digest, fingerprint))?.map(|((), code)| code))
    }

    /// Stores a component's compiled functions for reuse when compiling other components.
    pub(crate) fn write_functions(
        &self,
        fingerprint: u64,
        digest: &Digest,
        functions: &[u8],
    ) -> io::Result<()> {
        self.write_atomic(
            &self.directory.join(format!("{digest}.{fingerprint:016x}.functions")),
            &[functions],
        )
    }

    /// Selects the function cache files to read when compiling a component of this size. Prefers the largest
    /// eligible files, because they hold the functions that many components share.
    pub(crate) fn function_cache_files(
        &self,
        fingerprint: u64,
        component_bytes: u64,
    ) -> io::Result<Vec<PathBuf>> {
        let suffix = format!(".{fingerprint:016x}.functions");
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.ends_with(&suffix))
                && let Some(metadata) = ignore_not_found(entry.metadata())?.filter(is_owned_by_us)
            {
                files.push((metadata.len(), entry.path()));
            }
        }
        files.sort_unstable_by(|a, b| b.cmp(a));
        let mut budget = function_cache::BYTES_MAX;
        files.retain(|(bytes, _)| *bytes <= component_bytes.saturating_mul(function_cache::SIZE_RATIO_MAX));
        files.retain(|(bytes, _)| budget.checked_sub(*bytes).map(|remaining| budget = remaining).is_some());
        Ok(files.into_iter().take(function_cache::FILES_MAX).map(|(_, path)| path).collect())
    }

    pub(crate) fn digests(&self) -> io::Result<Vec<Digest>> {
        let mut digests = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let digest = name.to_str().and_then(|name| name.strip_suffix(".wasm")).map(str::parse::<Digest>);
            digests.extend(digest.and_then(Result::ok));
        }
        digests.sort();
        Ok(digests)
    }

    /// Records that a component was uploaded again.
    pub(crate) fn touch(&self, digest: &Digest) -> io::Result<()> {
        OpenOptions::new().write(true).open(self.component_path(digest))?.set_modified(SystemTime::now())
    }

    /// Returns the components that were last uploaded at least `age` ago.
    pub(crate) fn unused_for(&self, age: Duration) -> io::Result<Vec<Digest>> {
        let mut unused_digests = self.digests()?;
        unused_digests.retain(|digest| is_older(&self.component_path(digest), age));
        Ok(unused_digests)
    }

    /// Deletes code compiled for other engines once the code for one of `fingerprints` is `age` old. Until
    /// then, an operator may still roll back to the previous build.
    pub(crate) fn remove_stale_code(&self, fingerprints: &[u64], age: Duration) -> io::Result<()> {
        let fingerprints: Vec<_> = fingerprints.iter().map(|current| format!("{current:016x}")).collect();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let mut parts = name.to_str().unwrap_or_default().split('.');
            let (Some(digest), Some(fingerprint), Some("native" | "functions")) =
                (parts.next(), parts.next(), parts.next())
            else {
                continue;
            };
            let current_path = |current: &String| self.directory.join(format!("{digest}.{current}.native"));
            let is_replaced = || fingerprints.iter().any(|current| is_older(&current_path(current), age));
            if !fingerprints.iter().any(|current| current == fingerprint) && is_replaced() {
                ignore_not_found(fs::remove_file(self.directory.join(&name)))?;
            }
        }
        Ok(())
    }

    pub(crate) fn remove(&self, digest: &Digest) -> io::Result<()> {
        self.remove_by_prefix(&format!("{digest}."))
    }

    fn remove_by_prefix(&self, prefix: &str) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.starts_with(prefix)) {
                ignore_not_found(fs::remove_file(entry.path()))?;
            }
        }
        Ok(())
    }

    fn component_path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(format!("{digest}.wasm"))
    }

    fn code_path(&self, digest: &Digest, fingerprint: u64) -> PathBuf {
        self.directory.join(format!("{digest}.{fingerprint:016x}.native"))
    }

    fn sqlite_path(&self, digest: &Digest, fingerprint: u64) -> PathBuf {
        self.directory.join(format!("{SQLITE_PREFIX}{digest}.{fingerprint:016x}.native"))
    }

    /// Writes a file atomically and durably.
    fn write_atomic(&self, path: &Path, parts: &[&[u8]]) -> io::Result<()> {
        let number = self.temp_counter.fetch_add(1, Ordering::Relaxed);
        let part = self.directory.join(format!("{}-{number}.part", std::process::id()));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part)?;
        let write_result =
            parts.iter().try_for_each(|bytes| file.write_all(bytes)).and_then(|()| file.sync_data());
        let result = write_result.and_then(|()| fs::rename(&part, path));
        if result.is_err() {
            // Report the original error. A leftover temporary file is deleted on the next start.
            let _ = fs::remove_file(&part);
        }
        result?;
        // A deploy is confirmed once the nodes have its component, so the name must survive a power cut too.
        // So must the directory's own name.
        File::open(&self.directory)?.sync_all()?;
        File::open(self.directory.join("..")).map_or(Ok(()), |parent| parent.sync_all())
    }
}

/// Revokes group and other permissions. Returns whether the path was world-writable.
fn make_private(path: &Path, mode: u32) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    if !is_owned_by_us(&metadata) {
        let message = format!("{} is not owned by the user running this process", path.display());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    }
    if metadata.mode() & GROUP_AND_OTHER != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    Ok(metadata.mode() & WORLD_WRITABLE != 0)
}

/// Returns whether the file exists and was last modified at least `age` ago. This uses the wall clock, so
/// setting the clock back keeps the file longer.
fn is_older(path: &Path, age: Duration) -> bool {
    let modified_at = fs::metadata(path).and_then(|metadata| metadata.modified());
    modified_at.is_ok_and(|modified_at| modified_at.elapsed().is_ok_and(|elapsed| elapsed >= age))
}

fn is_owned_by_us(metadata: &fs::Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw()
}

fn read_code_file<M: DeserializeOwned>(path: &Path) -> io::Result<Option<(M, Vec<u8>)>> {
    let Some(file) = ignore_not_found(File::open(path))? else { return Ok(None) };
    if !is_owned_by_us(&file.metadata()?) {
        return Ok(None);
    }
    Ok(decode_code(read_intact_prefix(file)?))
}

/// Reads a file up to its first unreadable sector. The caller's checksum then detects the damage.
fn read_intact_prefix(mut file: File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match file.read_to_end(&mut bytes) {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::IO) => Err(error),
        _ => Ok(bytes),
    }
}

fn decode_code<M: DeserializeOwned>(mut bytes: Vec<u8>) -> Option<(M, Vec<u8>)> {
    let (magic, rest) = bytes.split_first_chunk::<8>()?;
    let (version, rest) = rest.split_first_chunk::<4>()?;
    let (sum, checksummed_bytes) = rest.split_first_chunk::<16>()?;
    if magic != CODE_MAGIC
        || u32::from_le_bytes(*version) != CODE_VERSION
        || checksum(checksummed_bytes).to_le_bytes() != *sum
    {
        return None;
    }
    let (length, rest) = checksummed_bytes.split_first_chunk::<4>()?;
    let metadata_bytes = u32::from_le_bytes(*length) as usize;
    let code_metadata = postcard::from_bytes(rest.get(..metadata_bytes)?).ok()?;
    let code = bytes.split_off(CODE_HEADER_BYTES + metadata_bytes);
    Some((code_metadata, code))
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_metadata(digest: Digest) -> CodeMetadata {
        CodeMetadata {
            digest,
            world: World::ShardHandler,
            imports: vec!["a".to_owned()],
            component_bytes: 3,
            engine: EngineKind::Handler,
        }
    }

    #[test]
    fn code_round_trips_per_engine() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let digest = Digest::compute(b"abc");
        artifacts.write_code(7, &test_metadata(digest), b"code").unwrap();
        assert_eq!(artifacts.read_code(&digest, 7).unwrap(), Some((test_metadata(digest), b"code".to_vec())));
        assert_eq!(artifacts.read_code(&digest, 8).unwrap(), None);
    }

    #[test]
    fn small_component_skips_large_cache_files() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let [small, large] = [(b"small", 10), (b"large", 1_000)].map(|(name, bytes)| {
            artifacts.write_functions(7, &Digest::compute(name), &vec![0; bytes]).unwrap();
            directory.path().join(format!("{}.{:016x}.functions", Digest::compute(name), 7))
        });
        assert_eq!(artifacts.function_cache_files(7, 10).unwrap(), std::slice::from_ref(&small));
        assert_eq!(artifacts.function_cache_files(7, 1_000).unwrap(), [large, small]);
        assert!(artifacts.function_cache_files(8, 1_000).unwrap().is_empty());
    }

    #[test]
    fn corrupt_code_is_not_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let digest = Digest::compute(b"abc");
        artifacts.write_code(7, &test_metadata(digest), b"code").unwrap();
        let path = artifacts.code_path(&digest, 7);
        let intact_bytes = fs::read(&path).unwrap();
        for bit in 0..intact_bytes.len() * 8 {
            let mut corrupt_bytes = intact_bytes.clone();
            corrupt_bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_code::<CodeMetadata>(corrupt_bytes), None, "bit {bit}");
        }
        for length in 0..intact_bytes.len() {
            assert_eq!(decode_code::<CodeMetadata>(intact_bytes[..length].to_vec()), None, "cut to {length}");
        }
    }

    #[test]
    fn world_writable_code_is_not_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let digest = Digest::compute(b"abc");
        artifacts.write_code(7, &test_metadata(digest), b"code").unwrap();
        fs::set_permissions(artifacts.code_path(&digest, 7), fs::Permissions::from_mode(0o666)).unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        assert_eq!(artifacts.read_code(&digest, 7).unwrap(), None);
    }

    #[test]
    fn group_writable_code_is_made_private() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let digest = Digest::compute(b"abc");
        artifacts.write_code(7, &test_metadata(digest), b"code").unwrap();
        let code = artifacts.code_path(&digest, 7);
        fs::set_permissions(&code, fs::Permissions::from_mode(0o660)).unwrap();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o2770)).unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        assert!(artifacts.read_code(&digest, 7).unwrap().is_some());
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        assert_eq!((mode(directory.path()), mode(&code)), (0o700, 0o600));
    }

    #[test]
    fn lists_removes_and_cleans_temp_files() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let digest = Digest::compute(b"abc");
        artifacts.write_component(&digest, b"abc").unwrap();
        artifacts.write_code(7, &test_metadata(digest), b"code").unwrap();
        fs::write(directory.path().join("1-1.part"), b"").unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        assert_eq!(artifacts.digests().unwrap(), vec![digest]);
        artifacts.remove(&digest).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn expires_unused_components_and_stale_code() {
        let directory = tempfile::tempdir().unwrap();
        let artifacts = Artifacts::open(directory.path()).unwrap();
        let digests = [b"abc", b"abd"].map(|bytes| Digest::compute(bytes));
        let day = Duration::from_secs(24 * 3600);
        let age =
            |path: PathBuf| File::open(path).unwrap().set_modified(SystemTime::now() - 2 * day).unwrap();
        for digest in &digests {
            artifacts.write_component(digest, b"abc").unwrap();
            (7..9).for_each(|build| artifacts.write_code(build, &test_metadata(*digest), b"code").unwrap());
            age(artifacts.component_path(digest));
        }
        artifacts.touch(&digests[0]).unwrap();
        assert_eq!(artifacts.unused_for(day).unwrap(), [digests[1]]);
        age(artifacts.code_path(&digests[0], 8));
        artifacts.remove_stale_code(&[8], day).unwrap();
        let has_code = digests.map(|digest| artifacts.read_code(&digest, 7).unwrap().is_some());
        assert_eq!(has_code, [false, true]);
        assert!(artifacts.read_code(&digests[0], 8).unwrap().is_some());
    }
}
