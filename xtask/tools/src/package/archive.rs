//! Reproducible archives. Entries are sorted, share one timestamp, and are owned by root.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Context, Result};
use flate2::{Compression, GzBuilder};
use tar::{Builder, EntryType, Header};

/// Files by their path in the archive, without a leading slash.
#[derive(Clone, Default)]
pub(super) struct FileTree {
    files: BTreeMap<String, ArchiveEntry>,
}

#[derive(Clone)]
struct ArchiveEntry {
    bytes: Vec<u8>,
    mode: u32,
    owner: u64,
    kind: EntryType,
}

impl FileTree {
    /// Adds a world-readable file.
    pub(super) fn add_file(&mut self, path: &str, text: impl Into<Vec<u8>>) {
        self.put(path, text.into(), 0o644, EntryType::Regular);
    }

    /// Adds an executable file.
    pub(super) fn add_executable(&mut self, path: &str, bytes: impl Into<Vec<u8>>) {
        self.put(path, bytes.into(), 0o755, EntryType::Regular);
    }

    /// Adds an empty directory with `owner` as its user and group.
    pub(super) fn add_directory(&mut self, path: &str, mode: u32, owner: u64) {
        let kind = EntryType::Directory;
        self.files.insert(path.to_owned(), ArchiveEntry { bytes: Vec::new(), mode, owner, kind });
    }

    fn put(&mut self, path: &str, bytes: Vec<u8>, mode: u32, kind: EntryType) {
        self.files.insert(path.to_owned(), ArchiveEntry { bytes, mode, owner: 0, kind });
    }

    /// Returns the same files under `directory`.
    pub(super) fn with_prefix(&self, directory: &str) -> Self {
        let add_prefix =
            |(path, file): (&String, &ArchiveEntry)| (format!("{directory}/{path}"), file.clone());
        Self { files: self.files.iter().map(add_prefix).collect() }
    }

    /// Returns the paths and contents of the regular files.
    pub(super) fn regular(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let regular = self.files.iter().filter(|(_, file)| file.kind == EntryType::Regular);
        regular.map(|(path, file)| (path.as_str(), file.bytes.as_slice()))
    }

    /// Returns a tar archive of the files and their parent directories. Fails if a path does not fit in a
    /// header.
    pub(super) fn tar(&self, time: u64) -> Result<Vec<u8>> {
        let mut entries = self.files.clone();
        for path in self.files.keys() {
            for (end, _) in path.match_indices('/') {
                let parent =
                    ArchiveEntry { bytes: Vec::new(), mode: 0o755, owner: 0, kind: EntryType::Directory };
                entries.entry(path[..end].to_owned()).or_insert(parent);
            }
        }
        let mut archive = Builder::new(Vec::new());
        for (path, file) in &entries {
            let mut header = Header::new_gnu();
            header.set_entry_type(file.kind);
            header.set_size(file.bytes.len() as u64);
            header.set_mode(file.mode);
            header.set_uid(file.owner);
            header.set_gid(file.owner);
            header.set_mtime(time);
            let slash = if file.kind == EntryType::Directory { "/" } else { "" };
            let path = format!("{path}{slash}");
            archive.append_data(&mut header, &path, file.bytes.as_slice()).context(path)?;
        }
        Ok(archive.into_inner()?)
    }
}

/// Compresses bytes without recording a timestamp or an operating system.
pub(super) fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    // The value 255 means "unknown".
    let mut encoder = GzBuilder::new().operating_system(255).write(Vec::new(), Compression::new(9));
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_is_reproducible_with_parents() {
        let mut files = FileTree::default();
        files.add_file("usr/share/a", "one");
        files.add_executable("usr/bin/b", "two");
        let bytes = files.tar(7).unwrap();
        assert_eq!(bytes, files.tar(7).unwrap());
        let mut archive = tar::Archive::new(bytes.as_slice());
        let entries: Vec<(String, u32, u64)> = archive
            .entries()
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                let path = entry.path().unwrap().display().to_string();
                (path, entry.header().mode().unwrap(), entry.header().mtime().unwrap())
            })
            .collect();
        let expected_entry = |path: &str, mode| (path.to_owned(), mode, 7);
        let directories = ["usr/", "usr/bin/"].map(|path| expected_entry(path, 0o755));
        let rest = [
            expected_entry("usr/bin/b", 0o755),
            expected_entry("usr/share/", 0o755),
            expected_entry("usr/share/a", 0o644),
        ];
        assert_eq!(entries, [directories.to_vec(), rest.to_vec()].concat());
        assert_eq!(gzip(&bytes).unwrap(), gzip(&bytes).unwrap());
    }
}
