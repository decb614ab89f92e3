//! The resource usage of a system's processes, from the kernel and from Shardloom's metrics.
//!
//! Disk bytes are measured for the whole device that holds the temporary directory, because `/proc/PID/io`
//! counts whole folios however little of them was written. Nothing else should write during a measurement.
//! The idle systems do not.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result};
use serde_json::{Value, json};

/// Clock ticks per second in `/proc/PID/stat`, which the kernel ABI fixes.
const TICKS_PER_S: f64 = 100.0;
/// The index of "sectors written" in a block device's `stat`, and the sector size used there regardless of
/// the device's own.
const SECTORS_WRITTEN: usize = 6;
const SECTOR_BYTES: f64 = 512.0;

/// Resource usage: a total over processes, a difference of totals, or an average per call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResourceUsage {
    /// CPU time, in seconds.
    pub(crate) cpu_s: f64,
    /// Bytes written to the disk, or 0 if the kernel does not count them.
    pub(crate) disk_bytes: f64,
    /// Bytes sent between nodes, or 0 if the system does not report them.
    pub(crate) wire_bytes: f64,
    /// Group commits of the write-ahead logs, or 0 if the system does not report them.
    pub(crate) flushes: f64,
    /// The number of records in those commits.
    pub(crate) records: f64,
}

impl ResourceUsage {
    /// Reads the CPU time of these processes and the bytes written to the disk.
    pub(crate) fn from_pids(pids: impl IntoIterator<Item = u32>) -> Result<ResourceUsage> {
        let mut usage = ResourceUsage::default();
        for pid in pids {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
            // The process name may contain any character, but it ends at the last parenthesis.
            let fields: Vec<&str> =
                stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace().collect();
            let ticks = |field: usize| fields.get(field).and_then(|text| text.parse::<f64>().ok());
            usage.cpu_s += (ticks(11).context("utime")? + ticks(12).context("stime")?) / TICKS_PER_S;
        }
        usage.disk_bytes = device_bytes()?;
        Ok(usage)
    }

    /// Adds the counters from a node's metrics.
    pub(crate) fn add_metrics(&mut self, text: &str) {
        let sum = |name: &str| -> f64 {
            let lines = text.lines().filter_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
            lines.sum()
        };
        self.wire_bytes += sum("shardloom_peer_sent_bytes_total");
        self.flushes += sum("shardloom_wal_commits_total");
        self.records += sum("shardloom_wal_records_total");
    }

    fn zip_with(&self, other: &ResourceUsage, combine: impl Fn(f64, f64) -> f64) -> ResourceUsage {
        ResourceUsage {
            cpu_s: combine(self.cpu_s, other.cpu_s),
            disk_bytes: combine(self.disk_bytes, other.disk_bytes),
            wire_bytes: combine(self.wire_bytes, other.wire_bytes),
            flushes: combine(self.flushes, other.flushes),
            records: combine(self.records, other.records),
        }
    }

    /// Returns the usage since `earlier`.
    pub(crate) fn since(&self, earlier: &ResourceUsage) -> ResourceUsage {
        self.zip_with(earlier, |now, earlier| now - earlier)
    }

    /// Returns the average usage per call.
    pub(crate) fn per_call(&self, calls: f64) -> ResourceUsage {
        self.zip_with(self, |total, _| total / calls.max(1.0))
    }

    /// Returns the round with the median CPU time.
    pub(crate) fn median(rounds: &[ResourceUsage]) -> ResourceUsage {
        let mut rounds = rounds.to_vec();
        rounds.sort_by(|a, b| a.cpu_s.total_cmp(&b.cpu_s));
        rounds.get(rounds.len() / 2).copied().unwrap_or_default()
    }

    pub(crate) fn to_json(self) -> Value {
        json!({ "cpu_us": self.cpu_s * 1e6, "disk_bytes": self.disk_bytes, "wire_bytes": self.wire_bytes,
                "flushes": self.flushes, "records": self.records })
    }
}

/// Returns the bytes written since boot to the device that holds the temporary directory.
fn device_bytes() -> Result<f64> {
    let device = fs::metadata(std::env::temp_dir())?.dev();
    let (major, minor) = (device >> 8 & 0xfff, device & 0xff | device >> 12 & 0xfff_ff00);
    // A temporary directory in memory has no such device.
    let Ok(stat) = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")) else { return Ok(0.0) };
    let sectors = stat.split_ascii_whitespace().nth(SECTORS_WRITTEN).context("sectors written")?;
    Ok(sectors.parse::<f64>()? * SECTOR_BYTES)
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "each: {:.0} us of CPU, {:.0} B to disk", self.cpu_s * 1e6, self.disk_bytes)?;
        if self.wire_bytes > 0.0 {
            write!(f, ", {:.0} B between nodes", self.wire_bytes)?;
        }
        if self.flushes > 0.0 {
            write!(f, ", {:.2} flushes of {:.1} records", self.flushes, self.records / self.flushes)?;
        }
        Ok(())
    }
}
