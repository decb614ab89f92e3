//! Reads files that may have unreadable sectors. Such a sector is damage like a bad checksum, and says
//! nothing about the rest of the disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::io::Errno;

use crate::descriptors::open_with_retry;

/// The unit in which the kernel reports read errors.
const SECTOR_BYTES: usize = 4 << 10;

/// The contents of a file, with zeros in place of unreadable sectors.
pub(crate) struct FileContents {
    pub(crate) bytes: Vec<u8>,
    /// The offsets of the unreadable sectors.
    pub(crate) unreadable: Vec<u64>,
}

/// Returns whether a read failed because of the medium, or because the file system found corruption.
pub fn is_unreadable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN | Errno::NODATA))
}

/// Reads a file, with zeros in place of unreadable sectors. Returns `None` if it does not exist.
pub fn read_if_exists(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match read_path(path) {
        Ok(contents) => Ok(Some(contents.bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if is_unreadable(&error) => Ok(Some(Vec::new())),
        Err(error) => Err(error),
    }
}

/// Copies the readable bytes of a file or a directory, if it exists.
pub fn copy_readable(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return read_if_exists(from)?.map_or(Ok(()), |bytes| fs::write(to, bytes));
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_readable(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

pub(crate) fn read_path(path: &Path) -> io::Result<FileContents> {
    read(&open_with_retry(|| File::open(path))?)
}

pub(crate) fn read(file: &File) -> io::Result<FileContents> {
    let mut contents =
        FileContents { bytes: vec![0; file.metadata()?.len() as usize], unreadable: Vec::new() };
    match file.read_exact_at(&mut contents.bytes, 0) {
        Err(error) if is_unreadable(&error) => {}
        result => return result.map(|()| contents),
    }
    for (offset, sector) in (0..).step_by(SECTOR_BYTES).zip(contents.bytes.chunks_mut(SECTOR_BYTES)) {
        match file.read_exact_at(sector, offset) {
            Err(error) if is_unreadable(&error) => {
                sector.fill(0);
                contents.unreadable.push(offset);
            }
            result => result?,
        }
    }
    Ok(contents)
}
