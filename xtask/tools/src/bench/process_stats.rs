//! A process's memory and I/O counters, from `/proc`.

use std::fs;

use anyhow::{Context, Result};
use shardloom_harness::Cluster;

/// Returns each node's resident memory, in MiB.
pub(super) fn resident_mib(cluster: &Cluster) -> Result<Vec<u64>> {
    cluster
        .running()
        .map(|node| Ok(resident_kib(node.pid().context("a node is not running")?)? / 1024))
        .collect()
}

/// Returns the resident memory, in KiB.
pub(super) fn resident_kib(pid: u32) -> Result<u64> {
    field(pid, "status", "VmRSS:")
}

/// Returns the resident memory that no file backs, in KiB.
pub(super) fn anonymous_kib(pid: u32) -> Result<u64> {
    field(pid, "status", "RssAnon:")
}

/// Returns the proportional set size in KiB, which divides shared pages among their processes.
pub(super) fn proportional_kib(pid: u32) -> Result<u64> {
    field(pid, "smaps_rollup", "Pss:")
}

/// Returns the highest resident memory since the process started, in KiB.
pub(super) fn peak_resident_kib(pid: u32) -> Result<u64> {
    field(pid, "status", "VmHWM:")
}

/// Returns the bytes read by system calls, including those served from the page cache.
pub(super) fn read_bytes(pid: u32) -> Result<u64> {
    field(pid, "io", "rchar:")
}

/// Returns the bytes written by system calls.
pub(super) fn written_bytes(pid: u32) -> Result<u64> {
    field(pid, "io", "wchar:")
}

fn field(pid: u32, file: &str, name: &str) -> Result<u64> {
    let path = format!("/proc/{pid}/{file}");
    let text = fs::read_to_string(&path).with_context(|| path.clone())?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.with_context(|| format!("{path} has no {name}"))?.parse()?)
}
