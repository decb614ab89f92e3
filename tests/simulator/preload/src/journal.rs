//! Records the unsynced changes to a data directory, and undoes some of them in a power cut.
//!
//! Each file and each directory has its own list of changes, which only its own sync clears. After a power
//! cut, a directory has a prefix of its changes. So does each sector of a file, and the file's length.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::random::Generator;
use crate::world::SECTOR_BYTES;

/// A write or a truncation.
#[derive(Serialize, Deserialize)]
pub(crate) struct FileChange {
    pub(crate) offset: u64,
    /// The replaced bytes, with zeros beyond the old end of the file.
    pub(crate) old_bytes: Vec<u8>,
    pub(crate) old_length: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum DirectoryChange {
    Create { name: OsString },
    Remove { name: OsString, file: RemovedFile },
    Rename { from: OsString, to: OsString, replaced: Option<RemovedFile> },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RemovedFile {
    inode: u64,
    mode: u32,
    bytes: Vec<u8>,
}

impl RemovedFile {
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(path)?;
        Ok(Self { inode: metadata.ino(), mode: metadata.mode(), bytes: fs::read(path)? })
    }
}

/// The unsynced changes of one data directory. They are stored beside it, in one file per inode.
pub struct Journal {
    data: PathBuf,
    lists: PathBuf,
}

impl Journal {
    pub fn open(data: &Path) -> io::Result<Self> {
        let lists = data.with_extension("unsynced");
        fs::create_dir_all(&lists)?;
        Ok(Self { data: data.to_owned(), lists })
    }

    pub(crate) fn covers(&self, path: &Path) -> bool {
        path.starts_with(&self.data)
    }

    pub(crate) fn record(&self, inode: u64, time: u64, change: &impl Serialize) -> io::Result<()> {
        let change = postcard::to_vec(change).map_err(io::Error::other)?;
        let record = [&time.to_le_bytes()[..], &(change.len() as u64).to_le_bytes(), &change].concat();
        File::options().create(true).append(true).open(self.list(inode))?.write_all(&record)
    }

    /// Makes the changes up to `time` durable.
    pub(crate) fn sync(&self, inode: u64, time: u64) -> io::Result<()> {
        let Ok(list) = fs::read(self.list(inode)) else { return Ok(()) };
        let mut remaining = list.as_slice();
        while let Some((_, _, rest)) =
            split_record(remaining).filter(|(recorded_at, ..)| *recorded_at <= time)
        {
            remaining = rest;
        }
        fs::write(self.list(inode), remaining)
    }

    /// Makes all changes durable, as the kernel does after a while.
    pub fn write_back(&self) -> io::Result<()> {
        fs::remove_dir_all(&self.lists)?;
        fs::create_dir(&self.lists)
    }

    /// Undoes a random part of the unsynced changes, and describes that part. The node must be stopped.
    pub fn cut_power(&self, random: &Generator) -> io::Result<Vec<String>> {
        let mut cut = PowerCut { journal: self, random, losses: Vec::new() };
        cut.revert_directory(&self.data)?;
        self.write_back()?;
        Ok(cut.losses)
    }

    fn list(&self, inode: u64) -> PathBuf {
        self.lists.join(inode.to_string())
    }

    fn changes<T: DeserializeOwned>(&self, inode: u64) -> io::Result<Vec<T>> {
        let list = fs::read(self.list(inode)).unwrap_or_default();
        let records = std::iter::successors(split_record(&list), |(_, _, rest)| split_record(rest));
        records.map(|(_, change, _)| postcard::from_bytes(change).map_err(io::Error::other)).collect()
    }
}

/// Returns the time and the change of a list's first record, and the rest of the list.
fn split_record(list: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (time, rest) = list.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (change, rest) = rest.split_at(u64::from_le_bytes(*length) as usize);
    Some((u64::from_le_bytes(*time), change, rest))
}

struct PowerCut<'a> {
    journal: &'a Journal,
    random: &'a Generator,
    losses: Vec<String>,
}

impl PowerCut<'_> {
    /// Chooses how many of `count` changes have reached the disk.
    fn survivors(&self, count: usize) -> usize {
        if self.random.one_in(2) { 0 } else { self.random.up_to(count as u64) as usize }
    }

    fn report(&mut self, loss: &str, path: &Path) {
        let path = path.strip_prefix(&self.journal.data).unwrap_or(path);
        self.losses.push(format!("{loss} {}", path.display()));
    }

    fn revert_directory(&mut self, directory: &Path) -> io::Result<()> {
        let changes: Vec<DirectoryChange> = self.journal.changes(fs::metadata(directory)?.ino())?;
        for change in changes[self.survivors(changes.len())..].iter().rev() {
            match self.undo(directory, change) {
                // A change that bypasses the hooks is durable at once, and may have removed the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
        let mut paths =
            fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        for path in paths {
            let metadata = fs::metadata(&path)?;
            if metadata.is_dir() {
                self.revert_directory(&path)?;
            } else {
                self.revert_file(&path, metadata.ino())?;
            }
        }
        Ok(())
    }

    fn undo(&mut self, directory: &Path, change: &DirectoryChange) -> io::Result<()> {
        match change {
            DirectoryChange::Create { name } => {
                let path = directory.join(name);
                fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path))?;
                self.report("the creation of", &path);
                Ok(())
            }
            DirectoryChange::Remove { name, file } => self.restore(&directory.join(name), file),
            DirectoryChange::Rename { from, to, replaced } => {
                fs::rename(directory.join(to), directory.join(from))?;
                self.report("the rename to", &directory.join(to));
                replaced.iter().try_for_each(|file| self.restore(&directory.join(to), file))
            }
        }
    }

    fn restore(&mut self, path: &Path, file: &RemovedFile) -> io::Result<()> {
        File::options()
            .create(true)
            .truncate(true)
            .write(true)
            .mode(file.mode)
            .open(path)?
            .write_all(&file.bytes)?;
        self.report("the removal of", path);
        self.revert_file(path, file.inode)
    }

    fn revert_file(&mut self, path: &Path, inode: u64) -> io::Result<()> {
        let changes: Vec<FileChange> = self.journal.changes(inode)?;
        let survivors = self.survivors(changes.len());
        let Some(first_lost) = changes.get(survivors) else { return Ok(()) };
        let file = File::options().write(true).open(path)?;
        let (is_torn, seed) = (self.random.one_in(2), self.random.next_u64());
        let keeps_length = is_torn && self.random.one_in(2);
        let length = if keeps_length { file.metadata()?.len() } else { first_lost.old_length };
        let survivors_in = |sector: u64| match is_torn {
            true => Generator::new(seed ^ sector).up_to(changes.len() as u64) as usize,
            false => survivors,
        };
        for (index, change) in changes.iter().enumerate().rev() {
            let (mut offset, mut remaining) = (change.offset, change.old_bytes.as_slice());
            while !remaining.is_empty() {
                let (part, rest) =
                    remaining.split_at(remaining.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize));
                if index >= survivors_in(offset / SECTOR_BYTES) {
                    file.write_all_at(part, offset)?;
                }
                (offset, remaining) = (offset + part.len() as u64, rest);
            }
        }
        self.report(if is_torn { "sectors of" } else { "writes to" }, path);
        file.set_len(length)
    }
}
