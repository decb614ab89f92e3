//! Records the creation, renaming and removal of a node's files.

use std::ffi::{CStr, OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use libc::{c_char, c_int, mode_t};

use super::disk::DiskFile;
use super::machine::LocalMachine;
use super::statistics;
use crate::journal::{DirectoryChange, Journal, RemovedFile};
use crate::system::{check, status};
use crate::world::world;

hooks! {
    fn open64(_turn, path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
        if let Some(substitute) = statistics::open(to_path(path)) {
            return substitute;
        }
        let open = || check(libc::open64(path, flags, mode));
        let Some(entry) = Entry::new(to_path(path)) else { return open() };
        if !entry.path.exists() {
            return entry.change(open, DirectoryChange::Create { name: entry.name() });
        }
        if flags & libc::O_TRUNC != 0 {
            let handle = File::open(entry.path)?;
            if let Some(file) = DiskFile::new(handle.as_raw_fd(), status(handle.as_raw_fd())?) {
                file.prepare_truncation(0)?;
            }
        }
        open()
    }

    fn mkdir(_turn, path: *const c_char, mode: mode_t) -> c_int {
        let create = || check(libc::mkdir(path, mode));
        let Some(entry) = Entry::new(to_path(path)) else { return create() };
        entry.change(create, DirectoryChange::Create { name: entry.name() })
    }

    fn unlink(_turn, path: *const c_char) -> c_int {
        let remove = || check(libc::unlink(path));
        let Some(entry) = Entry::new(to_path(path)) else { return remove() };
        let Ok(file) = RemovedFile::read(entry.path) else { return remove() };
        entry.change(remove, DirectoryChange::Remove { name: entry.name(), file })
    }

    fn rename(_turn, from: *const c_char, to: *const c_char) -> c_int {
        let rename = || check(libc::rename(from, to));
        match (Entry::new(to_path(from)), Entry::new(to_path(to))) {
            (Some(from), Some(to)) if from.directory == to.directory => {
                let replaced = RemovedFile::read(to.path).ok();
                to.change(rename, DirectoryChange::Rename { from: from.name(), to: to.name(), replaced })
            }
            _ => rename(),
        }
    }
}

unsafe fn to_path<'a>(path: *const c_char) -> &'a Path {
    // SAFETY: the caller passes a C string.
    OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()).as_ref()
}

/// A name inside this machine's data directory.
struct Entry<'a> {
    journal: &'static Journal,
    directory: &'a Path,
    path: &'a Path,
}

impl<'a> Entry<'a> {
    fn new(path: &'a Path) -> Option<Self> {
        let (journal, directory) = (&LocalMachine::get()?.journal, path.parent()?);
        journal.covers(directory).then_some(Self { journal, directory, path })
    }

    fn name(&self) -> OsString {
        self.path.file_name().unwrap_or_default().to_owned()
    }

    /// Runs an operation, and records its change if it succeeds.
    fn change(
        &self,
        operation: impl Fn() -> io::Result<c_int>,
        change: DirectoryChange,
    ) -> io::Result<c_int> {
        let result = operation()?;
        self.journal.record(self.directory.metadata()?.ino(), world().advance(1), &change)?;
        Ok(result)
    }
}
