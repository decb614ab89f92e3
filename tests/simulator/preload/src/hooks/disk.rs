//! The latency, the faults and the journal entries of a node's open files.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use libc::c_int;

use super::machine::LocalMachine;
use super::processes::send_signal;
use crate::journal::FileChange;
use crate::scheduler::Turn;
use crate::system::{self, check, fail};
use crate::world::{Effect, MILLISECOND, SECTOR_BYTES, Sector, SyncTarget, world};

/// The longest read that misses the page cache.
const COLD_READ_MAX: u64 = MILLISECOND;
/// The interval at which a hanging sync checks whether the disk has recovered.
const HANG_INTERVAL: u64 = 20 * MILLISECOND;

/// An open file or directory on this machine's disk.
pub(super) struct DiskFile {
    machine: &'static LocalMachine,
    fd: c_int,
    inode: u64,
    length: u64,
}

impl DiskFile {
    pub(super) fn new(fd: c_int, status: libc::stat) -> Option<Self> {
        let machine = LocalMachine::get().filter(|machine| machine.device == status.st_dev)?;
        (fd > libc::STDERR_FILENO).then_some(Self {
            machine,
            fd,
            inode: status.st_ino,
            length: status.st_size as u64,
        })
    }

    pub(super) fn position(&self) -> io::Result<u64> {
        // SAFETY: this call takes no pointers.
        check(unsafe { libc::lseek(self.fd, 0, libc::SEEK_CUR) }).map(|position| position as u64)
    }

    pub(super) fn write_position(&self) -> io::Result<u64> {
        if system::has_flag(self.fd, libc::O_APPEND) { Ok(self.length) } else { self.position() }
    }

    /// Returns how many bytes may be read. A read ends before an unreadable sector.
    pub(super) fn prepare_read(&self, turn: &Turn, offset: u64, length: usize) -> io::Result<usize> {
        let (world, state) = (world(), self.machine.state());
        if world.random.one_in(world.timing.get().cold_read_one_in) {
            turn.sleep(world.random.up_to(COLD_READ_MAX));
        }
        let range = offset..self.length.min(offset + length as u64);
        if self.overlap(state.corrupt_sector.get(), &range).is_some() {
            world.count(Effect::CorruptionRead);
        }
        match self.overlap(state.unreadable_sector.get(), &range) {
            None => Ok(length),
            Some(start) if start > offset => Ok((start - offset) as usize),
            Some(_) => {
                world.count(Effect::ReadFailed);
                fail(libc::EIO)
            }
        }
    }

    pub(super) fn prepare_write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let range = offset..offset + bytes.len() as u64;
        let old_bytes = self.prepare_replacement(&range)?;
        if old_bytes == bytes && range.end <= self.length {
            return Ok(());
        }
        self.record(offset, old_bytes)
    }

    pub(super) fn prepare_truncation(&self, length: u64) -> io::Result<()> {
        let mut old_bytes = self.prepare_replacement(&(length..self.length.max(length)))?;
        // Restoring the length restores trailing zeros, of which reserved space consists.
        old_bytes.truncate(old_bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        self.record(length, old_bytes)
    }

    pub(super) fn sync(&self, turn: &Turn) -> io::Result<()> {
        let (world, state) = (world(), self.machine.state());
        let (started_at, ignored) = (world.now.get(), world.ignored_syncs.get());
        if ignored != SyncTarget::Nothing && ignored == self.sync_target()? {
            return Ok(());
        }
        if state.syncs_until_pause.get() > 0 && self.sync_target()? != SyncTarget::Log {
            state.syncs_until_pause.update(|count| count - 1);
            if state.syncs_until_pause.get() == 0 {
                send_signal(turn.process(), libc::SIGSTOP);
            }
        }
        if state.sync_delay.get() > 0 {
            world.count(Effect::SyncDelayed);
        }
        turn.sleep(world.random.up_to(world.timing.get().sync_latency + state.sync_delay.get()));
        if state.syncs_hang.get() {
            world.count(Effect::SyncHung);
        }
        while state.syncs_hang.get() {
            turn.sleep(HANG_INTERVAL);
        }
        if state.syncs_fail.get() {
            world.count(Effect::SyncFailed);
            return fail(libc::EIO);
        }
        self.machine.journal.sync(self.inode, started_at)
    }

    fn sync_target(&self) -> io::Result<SyncTarget> {
        let path = fs::read_link(self.link())?;
        Ok(match path.file_name().and_then(|name| name.to_str()).unwrap_or_default() {
            "state" => SyncTarget::StateDirectory,
            name if name.ends_with(".wal") => SyncTarget::Log,
            name if name.ends_with(".table") => SyncTarget::Table,
            name if name.starts_with("manifest") => SyncTarget::Manifest,
            _ => SyncTarget::Other,
        })
    }

    /// Returns the offset of a sector, if it is in this range of the file.
    fn overlap(&self, sector: Sector, range: &Range<u64>) -> Option<u64> {
        let start = sector.index * SECTOR_BYTES;
        (sector.inode == self.inode && range.start.max(start) < range.end.min(start + SECTOR_BYTES))
            .then_some(start)
    }

    /// Returns the contents of a range that is about to be replaced, which repairs its sectors.
    fn prepare_replacement(&self, range: &Range<u64>) -> io::Result<Vec<u8>> {
        let state = self.machine.state();
        for sector in [&state.unreadable_sector, &state.corrupt_sector] {
            if self.overlap(sector.get(), range).is_some() {
                sector.take();
            }
        }
        let mut bytes = vec![0; (range.end - range.start) as usize];
        // SAFETY: the buffer has the given length.
        let result =
            unsafe { libc::pread64(self.fd, bytes.as_mut_ptr().cast(), bytes.len(), range.start as _) };
        // The descriptor may be open only for writing.
        if result < 0 && range.start < self.length {
            File::open(self.link())?.read_at(&mut bytes, range.start)?;
        }
        Ok(bytes)
    }

    fn record(&self, offset: u64, old_bytes: Vec<u8>) -> io::Result<()> {
        let change = FileChange { offset, old_bytes, old_length: self.length };
        self.machine.journal.record(self.inode, world().advance(1), &change)
    }

    fn link(&self) -> String {
        format!("/proc/self/fd/{}", self.fd)
    }
}
