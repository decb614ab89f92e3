//! Reads, writes, locks and syncs, which depend on the kind of descriptor.

use std::{io, slice};

use libc::{c_int, c_void, iovec};

use super::disk::DiskFile;
use super::machine::LocalMachine;
use super::polling::wait_if_blocking;
use super::statistics;
use crate::scheduler::unsimulated;
use crate::system::{LOG_FD, check, status};
use crate::world::{MICROSECOND, MILLISECOND, SECOND, world};

hooks! {
    fn read(turn, fd: c_int, buffer: *mut c_void, length: usize) -> isize {
        let (status, mut length) = (status(fd)?, length);
        if let Some(file) = DiskFile::new(fd, status) {
            length = file.prepare_read(&turn, file.position()?, length)?;
        } else if is_stream(&status) {
            wait_if_blocking(&turn, fd, libc::POLLIN)?;
        }
        check(libc::read(fd, buffer, length))
    }

    fn pread64(turn, fd: c_int, buffer: *mut c_void, length: usize, offset: i64) -> isize {
        let (status, mut length) = (status(fd)?, length);
        match DiskFile::new(fd, status) {
            Some(file) => length = file.prepare_read(&turn, offset as u64, length)?,
            None => statistics::refresh(fd, &status)?,
        }
        check(libc::pread64(fd, buffer, length, offset))
    }

    fn write(turn, fd: c_int, buffer: *const c_void, length: usize) -> isize {
        let (status, mut bytes) = (status(fd)?, slice::from_raw_parts(buffer.cast::<u8>(), length));
        if let Some(file) = DiskFile::new(fd, status) {
            file.prepare_write(file.write_position()?, bytes)?;
        } else if is_stream(&status) && wait_if_blocking(&turn, fd, libc::POLLOUT)? {
            // A longer write could still block.
            bytes = &bytes[..length.min(libc::PIPE_BUF)];
        }
        if let Some(machine) = LocalMachine::get().filter(|_| fd <= libc::STDERR_FILENO) {
            log(&format!("node-{}", machine.index + 1), &String::from_utf8_lossy(bytes));
        }
        check(libc::write(fd, buffer, bytes.len()))
    }

    fn writev(_turn, fd: c_int, buffers: *const iovec, count: c_int) -> isize {
        if let Some(file) = DiskFile::new(fd, status(fd)?) {
            let bytes = |buffer: &iovec| slice::from_raw_parts(buffer.iov_base.cast::<u8>(), buffer.iov_len);
            let parts = Vec::from_iter(slice::from_raw_parts(buffers, count as usize).iter().map(bytes));
            file.prepare_write(file.write_position()?, &parts.concat())?;
        }
        check(libc::writev(fd, buffers, count))
    }

    fn pwrite64(_turn, fd: c_int, buffer: *const c_void, length: usize, offset: i64) -> isize {
        if let Some(file) = DiskFile::new(fd, status(fd)?) {
            file.prepare_write(offset as u64, slice::from_raw_parts(buffer.cast(), length))?;
        }
        check(libc::pwrite64(fd, buffer, length, offset))
    }

    fn ftruncate64(_turn, fd: c_int, length: i64) -> c_int {
        if let Some(file) = DiskFile::new(fd, status(fd)?) {
            file.prepare_truncation(length as u64)?;
        }
        check(libc::ftruncate64(fd, length))
    }

    fn flock(turn, fd: c_int, operation: c_int) -> c_int {
        loop {
            match check(libc::flock(fd, operation | libc::LOCK_NB)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && operation & libc::LOCK_NB == 0 => {
                    turn.sleep(MILLISECOND);
                }
                result => return result,
            }
        }
    }

    fn fsync(turn, fd: c_int) -> c_int {
        DiskFile::new(fd, status(fd)?).map_or(Ok(()), |file| file.sync(&turn)).map(|()| 0)
    }

    fn fdatasync(turn, fd: c_int) -> c_int {
        DiskFile::new(fd, status(fd)?).map_or(Ok(()), |file| file.sync(&turn)).map(|()| 0)
    }
}

fn is_stream(status: &libc::stat) -> bool {
    matches!(status.st_mode & libc::S_IFMT, libc::S_IFIFO | libc::S_IFSOCK)
}

/// Appends lines to the merged log, with the time of the run in seconds.
pub fn log(source: &str, text: &str) {
    let now = world().now.get();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let line = format!("{:3}.{:06} {source:8} {line}\n", now / SECOND, now % SECOND / MICROSECOND);
        world().hashes.logs.add_bytes(line.as_bytes());
        // SAFETY: the buffer has the given length.
        unsimulated(|| unsafe { libc::write(LOG_FD, line.as_ptr().cast(), line.len()) });
    }
}
