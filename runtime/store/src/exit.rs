//! Exit codes of a process that cannot continue because of its disk. The numbers are those of `sysexits.h`.

use std::io::{self, ErrorKind};

/// A write or fdatasync failed (`EX_IOERR`), so the contents of the disk are unknown.
pub const EXIT_DISK_FAILED: u8 = 74;
/// The disk is full, including the last reserve (`EX_CANTCREAT`).
pub const EXIT_DISK_FULL: u8 = 73;
/// Data on the disk is damaged, or lost beyond repair (`EX_DATAERR`).
pub const EXIT_DAMAGED: u8 = 65;
/// Data on the disk, or written by the cluster, is from a newer build (`EX_PROTOCOL`): start the newer
/// binary.
pub const EXIT_NEWER_BUILD: u8 = 76;

/// Returns the exit code for a failed file operation. Wrong permissions or a wrong path are not disk
/// failures.
pub(crate) fn io_exit_code(error: &io::Error) -> u8 {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => EXIT_DISK_FULL,
        ErrorKind::PermissionDenied
        | ErrorKind::AlreadyExists
        | ErrorKind::NotADirectory
        | ErrorKind::IsADirectory => 1,
        _ => EXIT_DISK_FAILED,
    }
}
