//! Seeded substitutes for the kernel's statistics, by which a node sizes its caches and moves calls between
//! threads.

use std::io;
use std::path::Path;

use libc::c_int;

use crate::system::{check, fail};
use crate::world::world;

/// Identifies a substitute for `schedstat`, which a node opens once and reads repeatedly.
const SCHEDSTAT_BYTES: usize = 61;

/// Opens the substitute for a file, if it has one.
pub(super) fn open(path: &Path) -> Option<io::Result<c_int>> {
    let text = match path.strip_prefix("/proc").ok()?.file_name()?.to_str()? {
        "schedstat" => schedstat(),
        "io" => format!("read_bytes: {}\n", world().random.up_to(1)),
        "statm" => "65536 16384 4096 4096 0 32768 0\n".to_owned(),
        "meminfo" => "MemTotal: 8388608 kB\n".to_owned(),
        "hostname" => "simulator\n".to_owned(),
        "cgroup" => return Some(fail(libc::ENOENT)),
        _ => return None,
    };
    // SAFETY: the name is a C string.
    let fd = check(unsafe { libc::memfd_create(c"statistics".as_ptr(), libc::MFD_CLOEXEC) });
    Some(fd.and_then(|fd| overwrite(fd, &text).map(|()| fd)))
}

/// Updates an open file before a read, if it is a substitute for `schedstat`.
pub(super) fn refresh(fd: c_int, status: &libc::stat) -> io::Result<()> {
    if status.st_nlink == 0 && status.st_size as usize == SCHEDSTAT_BYTES {
        overwrite(fd, &schedstat())
    } else {
        Ok(())
    }
}

fn schedstat() -> String {
    let cpu_wait = world().now.get() / 100 * world().timing.get().cpu_wait_percent;
    format!("{:SCHEDSTAT_BYTES$}", format!("0 {cpu_wait} 0"))
}

fn overwrite(fd: c_int, text: &str) -> io::Result<()> {
    // SAFETY: the buffer has the given length.
    check(unsafe { libc::pwrite64(fd, text.as_ptr().cast(), text.len(), 0) }).map(drop)
}
