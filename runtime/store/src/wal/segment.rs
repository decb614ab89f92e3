//! Segment files: zero-filled in advance, activated under a number, and read at arbitrary offsets.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use shardloom_sharding::ids::DiskId;

use super::entries::DiskLocation;
use super::error::WalError;
use super::format::{
    FRAME_HEADER_BYTES, FRAMES_START, FrameHeader, FrameLocation, HEADER_BYTES, SegmentHeader,
};
use super::record::{DiskRecord, LogId};
use crate::data_dir::sync_dir;
use crate::descriptors::open_with_retry;
use crate::sectors;

/// The file name of the next segment, which is zero-filled but not yet part of the log.
const SPARE: &str = "spare";
/// The size of each write when zero-filling. Linux caches each write as one unit, and processes the whole
/// unit when a few bytes of it are written or synced.
const ZEROS_BYTES: usize = 16 << 10;
/// The suffix of segment file names.
const SUFFIX: &str = ".wal";

#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) header: SegmentHeader,
    pub(crate) path: PathBuf,
    pub(crate) file: File,
}

pub(crate) fn segment_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:08x}{SUFFIX}"))
}

/// Returns the numbers of the segment files in `dir`, in order. Ignores other files.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let digits =
            name.to_str().and_then(|name| name.strip_suffix(SUFFIX)).filter(|digits| digits.len() == 8);
        numbers.extend(digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Creates the zero-filled file for a future segment. Blocks until it is written.
pub(crate) fn prepare(dir: &Path, bytes: u64) -> io::Result<File> {
    let path = dir.join(SPARE);
    remove_if_exists(&path)?;
    let mut options = OpenOptions::new();
    options.create_new(true).read(true).write(true).mode(0o600);
    let file = open_with_retry(|| options.open(&path))?;
    let fill_result = zero_fill(&file, bytes);
    if fill_result.is_err() {
        // A partially filled file is useless.
        remove_if_exists(&path)?;
    }
    fill_result.map(|()| file)
}

fn zero_fill(mut file: &File, bytes: u64) -> io::Result<()> {
    // Reports a full disk at once, while the previous segment still has space.
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
        Err(error) => return Err(error.into()),
    }
    let zeros = vec![0; ZEROS_BYTES];
    let mut remaining = bytes;
    while remaining > 0 {
        let chunk = remaining.min(ZEROS_BYTES as u64);
        file.write_all(&zeros[..chunk as usize])?;
        remaining -= chunk;
    }
    file.sync_all()
}

/// Removes a prepared file that never became a segment.
pub(crate) fn discard_prepared(dir: &Path) -> io::Result<()> {
    remove_if_exists(&dir.join(SPARE))
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

impl Segment {
    /// Durably turns a prepared file into the next segment.
    pub(crate) fn activate(
        dir: &Path,
        prepared_file: File,
        header: SegmentHeader,
    ) -> Result<Segment, WalError> {
        let path = segment_path(dir, header.number);
        let fail = |step| WalError::failed(step, &path);
        prepared_file.write_all_at(&header.encode(), 0).map_err(fail("writing the header of"))?;
        prepared_file.sync_data().map_err(fail("fdatasync of"))?;
        fs::rename(dir.join(SPARE), &path).map_err(fail("renaming the spare segment to"))?;
        sync_dir(dir).map_err(fail("fsync of the directory of"))?;
        Ok(Segment { header, path, file: prepared_file })
    }

    /// Reads a whole segment, with zeros in place of unreadable and missing bytes. Also returns the offset of
    /// the first such byte after the header.
    pub(crate) fn load(&self) -> Result<(Bytes, Option<u64>), WalError> {
        let mut contents = sectors::read(&self.file).map_err(read_error(&self.path, 0))?;
        let cut = Some(contents.bytes.len() as u64).filter(|length| *length < self.header.file_bytes);
        contents.bytes.resize(self.header.file_bytes as usize, 0);
        Ok((
            contents.bytes.into(),
            contents.unreadable.into_iter().find(|offset| *offset >= FRAMES_START).or(cut),
        ))
    }

    /// Returns the location of the frame at `offset`.
    pub(crate) fn frame_location(&self, offset: u64) -> FrameLocation {
        FrameLocation { disk: self.header.disk, segment: self.header.number, offset }
    }

    /// Reads the payload of an entry, and verifies its log and index.
    pub(crate) fn read(&self, location: DiskLocation, log: LogId, index: u64) -> Result<Bytes, WalError> {
        let mut bytes = vec![0; location.bytes as usize];
        self.file
            .read_exact_at(&mut bytes, u64::from(location.offset))
            .map_err(read_error(&self.path, location.offset.into()))?;
        match DiskRecord::decode(&mut Bytes::from(bytes)) {
            Some(record) if record.key == log.0 && record.index == index => Ok(record.payload),
            _ => {
                Err(self.damaged(u64::from(location.offset), format!("expected entry {index} of log {log}")))
            }
        }
    }

    pub(crate) fn damaged(&self, offset: u64, detail: impl Into<String>) -> WalError {
        WalError::Damaged { file: self.path.clone(), offset, detail: detail.into() }
    }
}

/// Returns an error mapper for reads, which reports unreadable and missing bytes as damage.
fn read_error(file: &Path, offset: u64) -> impl Fn(io::Error) -> WalError {
    move |error| {
        if sectors::is_unreadable(&error) || error.kind() == io::ErrorKind::UnexpectedEof {
            WalError::Damaged {
                file: file.to_owned(),
                offset,
                detail: format!("unreadable or truncated: {error}"),
            }
        } else {
            WalError::failed("reading", file)(error)
        }
    }
}

/// The fields of a segment's header that are also known from elsewhere.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpectedHeader {
    pub(crate) disk: DiskId,
    pub(crate) file_bytes: u64,
}

impl ExpectedHeader {
    /// Derives a damaged header from the first frame, whose checksum confirms the disk and the segment.
    fn complete(self, file: &File, number: u32) -> Option<SegmentHeader> {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        file.read_exact_at(&mut bytes, FRAMES_START).ok()?;
        let frame = FrameHeader::decode(
            FrameLocation { disk: self.disk, segment: number, offset: FRAMES_START },
            &bytes,
        )?;
        Some(SegmentHeader {
            number,
            disk: self.disk,
            file_bytes: self.file_bytes,
            first_sequence: frame.next_batch(),
        })
    }
}

pub(crate) fn read_header(file: &File, path: &Path) -> Result<SegmentHeader, WalError> {
    let mut bytes = [0; HEADER_BYTES];
    file.read_exact_at(&mut bytes, 0).map_err(read_error(path, 0))?;
    SegmentHeader::decode(&bytes).map_err(|error| WalError::header(path, error))
}

/// Opens a segment file and checks its header.
pub(crate) fn open(dir: &Path, number: u32, expected: Option<ExpectedHeader>) -> Result<Segment, WalError> {
    let path = segment_path(dir, number);
    let file = OpenOptions::new().read(true).write(true).open(&path).map_err(WalError::io("open", &path))?;
    let file_bytes = file.metadata().map_err(WalError::io("get the size of", &path))?.len();
    let header = match read_header(&file, &path) {
        Err(damage @ WalError::Damaged { .. }) => {
            tracing::error!(%damage, "the header of a log segment is damaged");
            expected.and_then(|expected| expected.complete(&file, number)).ok_or(damage)?
        }
        result => result?,
    };
    let segment = Segment { header, path, file };
    if header.number != number {
        return Err(segment.damaged(16, format!("the file contains segment {:08x}", header.number)));
    }
    if file_bytes > header.file_bytes {
        let detail = format!("expected a file size of {} bytes, found {file_bytes}", header.file_bytes);
        return Err(segment.damaged(header.file_bytes, detail));
    }
    Ok(segment)
}

/// A background thread that prepares the next segment.
#[derive(Debug)]
pub(crate) struct SegmentPreparation {
    thread: std::thread::JoinHandle<io::Result<File>>,
}

impl SegmentPreparation {
    pub(crate) fn start(dir: Arc<Path>, bytes: u64) -> io::Result<SegmentPreparation> {
        let builder = std::thread::Builder::new().name("wal-prepare".to_owned());
        Ok(SegmentPreparation { thread: builder.spawn(move || prepare(&dir, bytes))? })
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    pub(crate) fn finish(self) -> io::Result<File> {
        self.thread
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the thread that prepares segments panicked")))
    }
}
