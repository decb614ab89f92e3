//! Reads files that may have unreadable sectors. Such a sector is damage like a bad checksum, and says
//! nothing about the rest of the disk.

use std::fs::File;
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
    /// The offset of the first unreadable sector.
    pub(crate) first_unreadable: Option<u64>,
}

/// Returns whether a read failed because of the medium, or because the file system found corruption.
pub fn is_unreadable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN | Errno::NODATA))
}

pub(crate) fn read_path(path: &Path) -> io::Result<FileContents> {
    read(&open_with_retry(|| File::open(path))?)
}

pub(crate) fn read(file: &File) -> io::Result<FileContents> {
    let mut contents =
        FileContents { bytes: vec![0; file.metadata()?.len() as usize], first_unreadable: None };
    match file.read_exact_at(&mut contents.bytes, 0) {
        Err(error) if is_unreadable(&error) => {}
        result => return result.map(|()| contents),
    }
    for (offset, sector) in (0..).step_by(SECTOR_BYTES).zip(contents.bytes.chunks_mut(SECTOR_BYTES)) {
        match file.read_exact_at(sector, offset) {
            Err(error) if is_unreadable(&error) => {
                sector.fill(0);
                contents.first_unreadable.get_or_insert(offset);
            }
            result => result?,
        }
    }
    Ok(contents)
}
