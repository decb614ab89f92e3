//! The layout of a backup directory, and how it is written and verified.
//!
//! ```text
//! manifest.json              contents and source cluster; written last, so it marks a complete backup
//! components/SHA256.wasm     each component used by a workload
//! shards/00042.state         the state of shard 42, in the `shardloom_protocol::shard_file` format
//! ```
//!
//! State and configuration contain workload secrets, so only the owner can read the directory.

use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use sha2::{Digest as _, Sha256};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::shard_file::{ShardFileDecoder, ShardFileHeader, ShardFilePart, StateRow};

use crate::bucket_url::is_url;
use crate::checksum;
use crate::dir_handle::{DIRECTORY_MODE, DirHandle};
use crate::files::{BackupFiles, RowSink};
use crate::manifest::{BackupManifest, FileEntry, POOLS_FORMAT, ShardEntry, check_format};

const MANIFEST: &str = "manifest.json";
const MANIFEST_UNFINISHED: &str = "manifest.json.unfinished";
const SUBDIRECTORIES: [&str; 2] = ["shards", "components"];
/// The read buffer size.
const READ_BYTES: usize = 64 << 10;

fn ensure_local(path: &Path) -> anyhow::Result<()> {
    ensure!(!is_url(path), "{} is a URL, but this command needs a local directory", path.display());
    Ok(())
}

#[derive(Debug)]
pub struct BackupDir {
    path: PathBuf,
    /// Locked while a command writes the backup.
    handle: DirHandle,
}

impl BackupDir {
    /// Creates the directory for a new backup. Fails if it contains anything other than the empty
    /// subdirectories that an interrupted command leaves.
    pub fn create(path: &Path) -> anyhow::Result<BackupDir> {
        BackupDir::create_beside(path, &[])
    }

    /// Like [`BackupDir::create`], but the directory may already contain `own_files`.
    pub fn create_beside(path: &Path, own_files: &[&str]) -> anyhow::Result<BackupDir> {
        let display_path = path.display();
        ensure_local(path)?;
        DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path)
            .with_context(|| display_path.to_string())?;
        let directory = BackupDir::lock(path)?;
        directory.ensure_empty_except(own_files)?;
        for part in SUBDIRECTORIES.into_iter().filter(|part| !directory.handle.contains(part)) {
            directory.handle.create_dir(part).with_context(|| display_path.to_string())?;
        }
        // An existing directory may belong to another user, or be on a file system without permissions. Its
        // contents are protected either way.
        let _ = directory.handle.as_file().set_permissions(Permissions::from_mode(DIRECTORY_MODE));
        Ok(directory)
    }

    /// Fails if [`BackupDir::create_beside`] would reject the path or its contents. Creates nothing.
    pub fn check_unused(path: &Path, own_files: &[&str]) -> anyhow::Result<()> {
        ensure_local(path)?;
        match path.exists() {
            true => BackupDir::lock(path)?.ensure_empty_except(own_files),
            false => Ok(()),
        }
    }

    fn ensure_empty_except(&self, own_files: &[&str]) -> anyhow::Result<()> {
        let display_path = self.path.display();
        let is_empty = self.is_empty_except(own_files).with_context(|| display_path.to_string())?;
        ensure!(
            is_empty || !self.is_unfinished(),
            "{display_path} is not empty: it contains an incomplete backup, which cannot be restored. If \
             `shardloom operations` lists its operation as running, resume that. Otherwise, use a new or empty \
             directory"
        );
        ensure!(is_empty, "{display_path} is not empty; use a new directory for each backup");
        Ok(())
    }

    fn is_empty_except(&self, own_files: &[&str]) -> io::Result<bool> {
        for part in SUBDIRECTORIES {
            if self.handle.contains(part) && !self.handle.has_only(part, &[])? {
                return Ok(false);
            }
        }
        self.handle.has_only(".", &[&SUBDIRECTORIES, own_files].concat())
    }

    /// Returns the path as the user specified it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Locks an existing directory for writing. Fails if another command is writing to it.
    pub fn lock(path: &Path) -> anyhow::Result<BackupDir> {
        let handle = DirHandle::new(path).with_context(|| path.display().to_string())?;
        // Other errors mean that the file system has no locks.
        if let Err(TryLockError::WouldBlock) = handle.as_file().try_lock() {
            let process = handle.lock_holder().map(|id| format!(" (process {id})")).unwrap_or_default();
            bail!("another command is writing to {}{process}; wait for it, or stop it", path.display());
        }
        Ok(BackupDir { path: path.to_owned(), handle })
    }

    /// Fails unless the path refers to the open directory.
    pub fn ensure_in_place(&self) -> anyhow::Result<()> {
        let display_path = self.path.display();
        ensure!(
            self.handle.is_at(&self.path).with_context(|| display_path.to_string())?,
            "{display_path} was moved or deleted while in use; any other backup at that path is unaffected"
        );
        Ok(())
    }

    /// Applies `action` to a file of the backup. The error names a lost directory or file as the cause.
    fn access<T>(
        &self,
        file: &str,
        action: impl FnOnce(&DirHandle, &str) -> io::Result<T>,
    ) -> anyhow::Result<T> {
        action(&self.handle, file).or_else(|error| {
            self.ensure_in_place()?;
            let path = self.path.join(file);
            ensure!(
                error.kind() != io::ErrorKind::NotFound,
                "{} is missing: part of the backup was deleted, moved or not copied",
                path.display()
            );
            Err(error).with_context(|| path.display().to_string())
        })
    }

    /// Returns whether a backup was started here and not finished.
    pub fn is_unfinished(&self) -> bool {
        SUBDIRECTORIES.iter().all(|part| self.handle.contains(&format!("{part}/")))
            && !self.handle.contains(MANIFEST)
    }

    /// Removes the empty subdirectories that [`BackupDir::create`] made, so that the path can be used again.
    pub fn discard(self) {
        for part in SUBDIRECTORIES {
            let _ = self.handle.remove_dir(part);
        }
    }

    /// Opens a backup and returns its manifest and the manifest's digest, which identifies the backup. Fails
    /// if the backup is incomplete or has a newer format.
    pub fn open(path: &Path) -> anyhow::Result<(BackupDir, BackupManifest, Digest)> {
        ensure!(
            path.is_dir(),
            "{} is not a readable directory; specify a directory written by `shardloom backup`",
            path.display()
        );
        let handle = DirHandle::new(path).with_context(|| path.display().to_string())?;
        let manifest = path.join(MANIFEST);
        let mut bytes = Vec::new();
        match handle.open(MANIFEST) {
            // There is no size limit: every backup that was written must be readable.
            Ok(mut file) => file.read_to_end(&mut bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => bail!(
                "{} has no {MANIFEST}: it is not the directory of a backup, the backup was interrupted, or \
                 the file was deleted",
                path.display()
            ),
            Err(error) => return Err(error).with_context(|| manifest.display().to_string()),
        };
        let read_error = || format!("cannot read {}", manifest.display());
        check_format(&bytes, POOLS_FORMAT).map_err(|error| anyhow!("{}: {error}", read_error()))?;
        let parsed_manifest: BackupManifest = serde_json::from_slice(&bytes).with_context(read_error)?;
        checksum::verify(&bytes, &parsed_manifest.written_by).with_context(read_error)?;
        parsed_manifest.validate().with_context(read_error)?;
        Ok((
            BackupDir { path: path.to_owned(), handle },
            parsed_manifest,
            Digest(Sha256::digest(&bytes).into()),
        ))
    }

    /// Returns the relative path of a shard's file.
    pub fn shard_file(shard: u32) -> String {
        format!("shards/{shard:05}.state")
    }

    /// Returns the relative path of a component's file.
    pub fn component_file(component: &Digest) -> String {
        format!("components/{component}.wasm")
    }

    /// Opens a file of the backup. Rejects paths outside the directory.
    fn read(&self, file: &str) -> anyhow::Result<File> {
        let is_inside =
            Path::new(file).components().all(|part| matches!(part, std::path::Component::Normal(_)));
        ensure!(is_inside, "invalid path {file:?}: files must be inside the backup directory");
        self.access(file, DirHandle::open)
    }

    /// Writes a file with `fill` and syncs it. Replaces any file left by an earlier attempt.
    pub fn write<T>(
        &self,
        file: String,
        fill: impl FnOnce(&mut HashingWriter<File>) -> anyhow::Result<T>,
    ) -> anyhow::Result<(FileEntry, T)> {
        self.ensure_in_place()?;
        let mut writer = HashingWriter::new(self.access(&file, DirHandle::create)?);
        let fill_output = fill(&mut writer)?;
        writer.inner.sync_all().with_context(|| file.clone())?;
        let (bytes, sha256) = writer.finalize();
        Ok((FileEntry { file, bytes, sha256 }, fill_output))
    }

    /// Replaces the file `to` with the file `from`.
    pub fn rename(&self, from: &str, to: &str) -> anyhow::Result<()> {
        self.access(from, |handle, from| handle.rename(from, to))
    }

    /// Removes a partially written file, if it exists.
    pub fn remove(&self, file: &str) -> anyhow::Result<()> {
        match self.handle.remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(error).with_context(|| file.to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Fails if the directory, or a file that `manifest` lists, was moved or deleted.
    pub fn ensure_present(&self, manifest: &BackupManifest) -> anyhow::Result<()> {
        self.ensure_in_place()?;
        for entry in manifest.shards.iter().map(|shard| &shard.file).chain(&manifest.components) {
            self.read(&entry.file)?;
        }
        Ok(())
    }

    /// Writes the manifest, which completes the backup.
    pub fn write_manifest(&self, manifest: &BackupManifest) -> anyhow::Result<()> {
        self.ensure_present(manifest)?;
        for part in SUBDIRECTORIES {
            self.read(part)?.sync_all()?;
        }
        let mut file = self.access(MANIFEST_UNFINISHED, DirHandle::create)?;
        file.write_all(&checksum::add(&serde_json::to_vec_pretty(manifest)?))?;
        file.sync_all()?;
        self.rename(MANIFEST_UNFINISHED, MANIFEST)?;
        self.handle.as_file().sync_all()?;
        // The command reports the path as the location of this backup.
        self.ensure_in_place()
    }

    /// Verifies a file's size and checksum.
    pub fn check(&self, entry: &FileEntry) -> anyhow::Result<()> {
        let mut writer = HashingWriter::new(io::sink());
        io::copy(&mut self.read(&entry.file)?, &mut writer).with_context(|| entry.file.clone())?;
        let is_intact = writer.finalize() == (entry.bytes, entry.sha256);
        ensure!(
            is_intact,
            "{} is corrupt or truncated: its size or checksum does not match the manifest",
            entry.file
        );
        Ok(())
    }
}

impl BackupFiles for BackupDir {
    fn rows(&self, entry: &ShardEntry, sink: &mut RowSink<'_>) -> anyhow::Result<()> {
        let file = self.read(&entry.file.file)?;
        let (header, rows) = ShardReader::read_file(file, sink).with_context(|| entry.file.file.clone())?;
        let actual = (header.shard.0, header.tail.stamp.0, header.tail.position.0, rows);
        let is_intact = actual == (entry.shard, entry.stamp, entry.position, entry.rows);
        ensure!(is_intact, "the header or row count of {} does not match the manifest", entry.file.file);
        Ok(())
    }

    fn check_shard(&self, entry: &ShardEntry) -> anyhow::Result<()> {
        self.check(&entry.file)
    }

    fn component(&self, entry: &FileEntry) -> anyhow::Result<Vec<u8>> {
        self.check(entry)?;
        let mut bytes = Vec::new();
        self.read(&entry.file)?.read_to_end(&mut bytes).with_context(|| entry.file.clone())?;
        Ok(bytes)
    }
}

impl Drop for BackupDir {
    fn drop(&mut self) {
        // A starting child process shares the descriptor, so closing it may not release the lock.
        let _ = self.handle.as_file().unlock();
    }
}

/// An incremental parser for a shard's state.
#[derive(Default)]
pub struct ShardReader {
    decoder: ShardFileDecoder,
    header: Option<ShardFileHeader>,
    rows: u64,
}

impl ShardReader {
    /// Parses a whole file and passes its rows to `on_row`. Returns the header and the row count.
    pub fn read_file(
        mut file: impl Read,
        mut on_row: impl FnMut(StateRow) -> anyhow::Result<()>,
    ) -> anyhow::Result<(ShardFileHeader, u64)> {
        let (mut reader, mut buffer) = (ShardReader::default(), vec![0; READ_BYTES]);
        loop {
            match file.read(&mut buffer)? {
                0 => return reader.finish(),
                count => reader.feed(&buffer[..count], &mut on_row)?,
            }
        }
    }

    /// Parses the next chunk and passes its rows to `on_row`.
    pub fn feed(
        &mut self,
        bytes: &[u8],
        mut on_row: impl FnMut(StateRow) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.decoder.feed(bytes);
        while let Some(part) = self.decoder.next_part()? {
            match part {
                ShardFilePart::Header(header) => self.header = Some(header),
                ShardFilePart::Row(row) => on_row(row)?,
                ShardFilePart::End(rows) => self.rows = rows,
            }
        }
        Ok(())
    }

    /// Returns the header and the row count. Fails if the data is truncated.
    pub fn finish(self) -> anyhow::Result<(ShardFileHeader, u64)> {
        match self.header {
            Some(header) if self.decoder.is_complete() => Ok((header, self.rows)),
            _ => bail!("the shard data is truncated"),
        }
    }
}

/// A writer that computes the size and SHA-256 digest of its output.
pub struct HashingWriter<W> {
    inner: W,
    bytes: u64,
    hash: Sha256,
}

impl<W: Write> HashingWriter<W> {
    fn new(inner: W) -> HashingWriter<W> {
        HashingWriter { inner, bytes: 0, hash: Sha256::new() }
    }

    fn finalize(self) -> (u64, Digest) {
        (self.bytes, Digest(self.hash.finalize().into()))
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.hash.update(&bytes[..count]);
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::dir_handle::FILE_MODE;

    #[test]
    fn manifest_completes_backup_and_prevents_reuse() {
        let temp_dir = tempfile::tempdir().unwrap();
        let path = temp_dir.path().join("backup");
        let open_error = BackupDir::open(&path).unwrap_err().to_string();
        assert!(open_error.contains("not a readable directory"), "{open_error}");
        let directory = BackupDir::create(&path).unwrap();
        let error = BackupDir::open(&path).unwrap_err().to_string();
        assert!(error.contains("interrupted"), "{error}");
        directory.write_manifest(&BackupManifest::new("c".into(), 0, 1)).unwrap();
        let (_, manifest, name) = BackupDir::open(&path).unwrap();
        assert_eq!((manifest.cluster.as_str(), manifest.shard_count), ("c", 0));
        assert_eq!(BackupDir::open(&path).unwrap().2, name);
        let error = BackupDir::create(&path).unwrap_err().to_string();
        assert!(error.contains("another command is writing"), "{error}");
        assert!(error.contains(&format!("(process {})", std::process::id())), "{error}");
        drop(directory);
        let error = BackupDir::create(&path).unwrap_err().to_string();
        assert!(error.contains("is not empty"), "{error}");
    }

    #[test]
    fn directory_is_reused_only_without_data() {
        let entries = ["shards/", "components/", "plan", "shards/a", "components/a", "other", "others/"];
        for subset in 0..1 << entries.len() {
            let root = tempfile::tempdir().unwrap();
            for (_, entry) in entries.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1) {
                let (parent, file) = entry.split_once('/').unwrap_or(("", entry));
                fs::create_dir_all(root.path().join(parent)).unwrap();
                if !file.is_empty() {
                    fs::write(root.path().join(entry), "").unwrap();
                }
            }
            assert_eq!(BackupDir::create(root.path()).is_ok(), subset <= 0b11, "{subset:b}");
            assert_eq!(
                BackupDir::create_beside(root.path(), &["plan"]).is_ok(),
                subset <= 0b111,
                "{subset:b}"
            );
        }
    }

    /// Replaces the directory before each step of a backup, and runs all remaining steps.
    #[test]
    fn backup_at_reused_path_is_never_changed() {
        type Step<'a> = &'a dyn Fn(&BackupDir) -> anyhow::Result<()>;
        let write = |directory: &BackupDir, file: &str, text: &str| {
            directory.write(file.to_owned(), |file| Ok(file.write_all(text.as_bytes())?)).map(drop)
        };
        let finish = |directory: &BackupDir, cluster: &str| {
            directory.write_manifest(&BackupManifest::new(cluster.into(), 0, 1))
        };
        let steps: [Step<'_>; 5] = [
            &|directory| write(directory, "shards/a", "old"),
            &|directory| directory.rename("shards/a", "shards/b"),
            &|directory| write(directory, "shards/a", "old"),
            &|directory| directory.remove("shards/b"),
            &|directory| finish(directory, "old"),
        ];
        for (done, is_deleted) in (0..steps.len()).flat_map(|done| [(done, false), (done, true)]) {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("backup");
            let old = BackupDir::create(&path).unwrap();
            steps[..done].iter().for_each(|step| step(&old).unwrap());
            match is_deleted {
                true => fs::remove_dir_all(&path).unwrap(),
                false => fs::rename(&path, root.path().join("moved")).unwrap(),
            }
            let new = BackupDir::create(&path).unwrap();
            write(&new, "shards/a", "new a").unwrap();
            write(&new, "shards/b", "new b").unwrap();
            finish(&new, "new").unwrap();

            let mut results: Vec<_> = steps[done..].iter().map(|step| step(&old)).collect();
            let error = results.pop().unwrap().unwrap_err().to_string();
            assert!(error.contains("was moved or deleted"), "{error}");
            old.discard();
            let read = |file| fs::read_to_string(path.join(file)).unwrap();
            assert_eq!(["shards/a", "shards/b"].map(read), ["new a", "new b"]);
            assert!(path.join("components").exists());
            assert_eq!(BackupDir::open(&path).unwrap().1.cluster, "new");
        }
    }

    #[test]
    fn reader_keeps_the_backup_that_it_opened() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("backup");
        let save = |text: &str| {
            let directory = BackupDir::create(&path).unwrap();
            let fill = |file: &mut HashingWriter<File>| Ok(file.write_all(text.as_bytes())?);
            let (entry, ()) = directory.write(BackupDir::shard_file(0), fill).unwrap();
            directory.write_manifest(&BackupManifest::new("c".into(), 0, 1)).unwrap();
            entry
        };
        let entry = save("monday");
        let (reader, ..) = BackupDir::open(&path).unwrap();
        fs::rename(&path, root.path().join("moved")).unwrap();
        save("tuesday");
        reader.check(&entry).unwrap();
        fs::remove_dir_all(root.path().join("moved")).unwrap();
        let error = reader.check(&entry).unwrap_err().to_string();
        assert!(error.contains("was moved or deleted"), "{error}");
    }

    #[test]
    fn backup_with_deleted_file_is_not_completed() {
        let root = tempfile::tempdir().unwrap();
        let directory = BackupDir::create(root.path()).unwrap();
        let write = |file: String| directory.write(file, |_| Ok(())).unwrap().0;
        let mut manifest = BackupManifest::new("c".into(), 1, 1);
        let (shard, component) = (BackupDir::shard_file(0), BackupDir::component_file(&Digest([1; 32])));
        let file = write(shard.clone());
        manifest.shards.push(ShardEntry { shard: 0, file, rows: 0, stamp: 0, position: 0, etag: None });
        manifest.components.push(write(component.clone()));
        for file in [shard, component] {
            directory.remove(&file).unwrap();
            let error = directory.write_manifest(&manifest).unwrap_err().to_string();
            assert!(error.contains(&format!("{file} is missing")) && directory.is_unfinished(), "{error}");
            write(file);
        }
        directory.write_manifest(&manifest).unwrap();
    }

    #[test]
    fn every_access_explains_lost_files() {
        for (deleted, cause) in [("shards", "part of the backup was deleted"), ("", "was moved or deleted")] {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("backup");
            let directory = BackupDir::create(&path).unwrap();
            let (entry, ()) = directory.write(BackupDir::shard_file(0), |_| Ok(())).unwrap();
            fs::remove_dir_all(path.join(deleted)).unwrap();
            let results = [
                directory.write(BackupDir::shard_file(1), |_| Ok(())).map(drop),
                directory.check(&entry),
                directory.rename(&entry.file, "shards/other"),
                directory.write_manifest(&BackupManifest::new("c".into(), 0, 1)),
            ];
            for result in results {
                let error = result.unwrap_err().to_string();
                assert!(error.contains(cause) && error.contains(path.to_str().unwrap()), "{error}");
            }
        }
    }

    #[test]
    fn detects_modified_file() {
        let temp_dir = tempfile::tempdir().unwrap();
        let directory = BackupDir::create(temp_dir.path()).unwrap();
        let fill = |file: &mut HashingWriter<File>| Ok(file.write_all(b"state")?);
        let (entry, ()) = directory.write(BackupDir::shard_file(7), fill).unwrap();
        assert_eq!((entry.file.as_str(), entry.bytes), ("shards/00007.state", 5));
        directory.check(&entry).unwrap();
        fs::write(temp_dir.path().join(&entry.file), b"stale").unwrap();
        assert!(directory.check(&entry).is_err());
        assert!(directory.read("../secret").is_err());
    }

    #[test]
    fn restricts_permissions_of_existing_directory() {
        let temp_dir = tempfile::tempdir().unwrap();
        fs::set_permissions(temp_dir.path(), Permissions::from_mode(0o755)).unwrap();
        let directory = BackupDir::create(temp_dir.path()).unwrap();
        directory.write(BackupDir::shard_file(0), |_| Ok(())).unwrap();
        directory.write_manifest(&BackupManifest::new("c".into(), 0, 1)).unwrap();
        let mode =
            |path: &str| fs::metadata(temp_dir.path().join(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!(["", "shards", "components"].map(mode), [DIRECTORY_MODE; 3]);
        assert_eq!(["shards/00000.state", MANIFEST].map(mode), [FILE_MODE; 2]);
    }

    #[test]
    fn rejects_newer_format() {
        let temp_dir = tempfile::tempdir().unwrap();
        let directory = BackupDir::create(temp_dir.path()).unwrap();
        let manifest = BackupManifest { format: POOLS_FORMAT + 1, ..BackupManifest::new("c".into(), 0, 1) };
        directory.write_manifest(&manifest).unwrap();
        let error = BackupDir::open(temp_dir.path()).unwrap_err().to_string();
        assert!(error.contains("newer"), "{error}");
    }
}
