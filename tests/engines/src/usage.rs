//! Measures this process's CPU time, I/O and memory, and the files of a directory.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};
use rustix::time::{ClockId, clock_gettime};

/// Background work has finished once the process uses less than `IDLE_CPU_SECONDS` in this period.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
const IDLE_CPU_SECONDS: f64 = 0.02;
/// The longest wait for background work, because an engine may never become idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Totals over all threads. Bytes are counted at the system calls.
#[derive(Clone, Copy)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub read_bytes: f64,
    pub written_bytes: f64,
}

impl Usage {
    pub fn now() -> Result<Usage> {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        Ok(Usage {
            cpu_seconds: cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
            read_bytes: proc_field("io", "rchar:")?,
            written_bytes: proc_field("io", "wchar:")?,
        })
    }

    /// Returns the usage during `work`.
    pub fn of(work: impl FnOnce() -> Result<()>) -> Result<Usage> {
        let before = Usage::now()?;
        work()?;
        let after = Usage::now()?;
        Ok(Usage {
            cpu_seconds: after.cpu_seconds - before.cpu_seconds,
            read_bytes: after.read_bytes - before.read_bytes,
            written_bytes: after.written_bytes - before.written_bytes,
        })
    }
}

pub fn peak_memory_mib() -> Result<f64> {
    Ok(proc_field("status", "VmHWM:")? / 1024.0)
}

fn proc_field(file: &str, name: &str) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/self/{file}"))?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.with_context(|| format!("/proc/self/{file} has no {name}"))?.parse()?)
}

/// Waits until the engine's background threads are idle.
pub fn wait_until_idle() -> Result<()> {
    let deadline = Instant::now() + IDLE_TIMEOUT;
    loop {
        let before = Usage::now()?;
        thread::sleep(IDLE_PERIOD);
        if Usage::now()?.cpu_seconds - before.cpu_seconds < IDLE_CPU_SECONDS || Instant::now() > deadline {
            return Ok(());
        }
    }
}

/// Lists the files below a directory, sorted by path.
pub fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            paths.extend(files(&path)?);
        } else {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

/// Returns the allocated size of the files below a directory, without the state store's fixed reserve.
pub fn disk_bytes(directory: &Path) -> Result<f64> {
    let paths = files(directory)?.into_iter().filter(|path| !path.ends_with("reserve"));
    let blocks: u64 = paths.filter_map(|path| Some(path.metadata().ok()?.blocks())).sum();
    Ok(blocks as f64 * 512.0)
}

/// Removes the files below a directory from the page cache.
pub fn evict(directory: &Path) -> Result<()> {
    for file in files(directory)?.iter().filter_map(|path| File::open(path).ok()) {
        file.sync_all()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}
