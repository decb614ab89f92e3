//! `cargo xtask bench storage`: the cost of a node's state, as it grows beyond the node's memory.

mod files;
mod join;
mod reads;
mod rows;

use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Context, Result, ensure};
use clap::Args;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::{ClusterOptions, until};

use super::state::usage::ResourceUsage;
use super::{prepare, process_stats};
use rows::{OBJECT_BYTES, ROWS_PER_OBJECT};

const SHARDS: u32 = 256;
/// The time allowed for a restart, or for background work to finish.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// The node is idle once it has written less than `IDLE_BYTES` in this period, which is longer than the
/// flush interval.
const IDLE_PERIOD: Duration = Duration::from_secs(12);
const IDLE_BYTES: u64 = 256 << 10;

/// Grow one node with rows of 200 bytes, and measure its disk, memory, restart, cold reads and copy rate.
#[derive(Args)]
pub(crate) struct StorageBench {
    /// The total sizes of the rows at which to measure. The temporary directory needs about 1.5 times the
    /// largest size, plus 2 GB for the joining node.
    #[arg(long, value_delimiter = ',', default_value = "200MB,2GB,20GB", value_parser = parse_size)]
    sizes: Vec<u64>,
    /// Seconds that a joining node copies data before it is removed. 0 skips the join.
    #[arg(long, default_value_t = 60)]
    join_seconds: u64,
    /// A node setting, such as `limits.state_cache_bytes=134217728`.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// The figures at one size.
#[derive(Default)]
struct Column(Vec<(&'static str, String)>);

impl Column {
    /// Adds a figure. It is also printed at once, because a run can take an hour.
    fn add(&mut self, name: &'static str, value: fmt::Arguments) {
        eprintln!("    {name}: {value}");
        self.0.push((name, value.to_string()));
    }

    fn add_memory(&mut self, name: &'static str, kib: u64) {
        self.add(name, format_args!("{} MiB", kib >> 10));
    }
}

impl StorageBench {
    pub(crate) fn run(mut self) -> Result<()> {
        self.sizes.sort_unstable();
        self.sizes.dedup();
        prepare()?;
        let flags = self.set.iter().map(|setting| format!("--set={setting}")).collect();
        // With two replicas, a joining node copies every shard.
        let options = ClusterOptions { shards: SHARDS, replicas: 2, flags, ..ClusterOptions::new(1)? };
        let mut cluster = Cluster::start_with(options)?;
        rows::deploy(&cluster)?;
        let (mut stored_objects, mut columns) = (0, Vec::new());
        for size in &self.sizes {
            eprintln!("{}:", format_size(*size));
            let objects = size / OBJECT_BYTES;
            let column = self.measure(&mut cluster, stored_objects, objects);
            columns.push(column.with_context(|| cluster.logs())?);
            stored_objects = objects;
        }
        let sizes: Vec<String> = self.sizes.iter().map(|size| format_size(*size)).collect();
        println!("| Rows | {} |\n|---|{}", sizes.join(" | "), "---:|".repeat(sizes.len()));
        for (row, (name, _)) in columns[0].0.iter().enumerate() {
            let cells: Vec<&str> = columns.iter().map(|column| column.0[row].1.as_str()).collect();
            println!("| {name} | {} |", cells.join(" | "));
        }
        Ok(())
    }

    fn measure(&self, cluster: &mut Cluster, stored_objects: u64, objects: u64) -> Result<Column> {
        let mut column = Column::default();
        grow(cluster, stored_objects, objects, &mut column)?;
        restart(cluster, &mut column)?;
        reads::measure(cluster, objects, &mut column)?;
        column.add_memory("Peak memory while reading", process_stats::peak_resident_kib(pid(cluster, 0)?)?);
        if self.join_seconds > 0 {
            join::measure(cluster, Duration::from_secs(self.join_seconds), &mut column)?;
        }
        Ok(column)
    }
}

fn pid(cluster: &Cluster, node: usize) -> Result<u32> {
    cluster.node(node).pid().context("the node is not running")
}

fn cpu_seconds(pid: u32) -> Result<f64> {
    Ok(ResourceUsage::from_pids([pid])?.cpu_s)
}

/// Adds objects, and measures the cost of the new rows, including the flushes and compactions that follow.
fn grow(cluster: &Cluster, stored_objects: u64, objects: u64, column: &mut Column) -> Result<()> {
    let pid = pid(cluster, 0)?;
    let (cpu_before, written_before) = (cpu_seconds(pid)?, process_stats::written_bytes(pid)?);
    rows::fill(cluster, stored_objects..objects)?;
    until("the node to finish writing", TIMEOUT, || {
        let before = process_stats::written_bytes(pid)?;
        thread::sleep(IDLE_PERIOD);
        let written = process_stats::written_bytes(pid)? - before;
        ensure!(written < IDLE_BYTES, "it wrote {written} bytes in {IDLE_PERIOD:?}");
        Ok(())
    })?;
    let data = cluster.node(0).data_directory();
    let state_bytes = files::disk_bytes(&files::state_directory(&data))?;
    let ratio = state_bytes as f64 / (objects * OBJECT_BYTES) as f64;
    column.add("State on disk", format_args!("{} MB ({ratio:.2}×)", state_bytes / 1_000_000));
    column.add("Whole data directory", format_args!("{} MB", files::disk_bytes(&data)? / 1_000_000));
    let new_objects = objects - stored_objects;
    let written = (process_stats::written_bytes(pid)? - written_before) as f64;
    let amplification = written / (new_objects * OBJECT_BYTES) as f64;
    column.add("Bytes written per byte, with the log", format_args!("{amplification:.1}"));
    let cpu_us = (cpu_seconds(pid)? - cpu_before) * 1e6 / (new_objects * ROWS_PER_OBJECT) as f64;
    column.add("CPU per row, in bulk", format_args!("{cpu_us:.1} µs"));
    column.add_memory("Peak memory while writing", process_stats::peak_resident_kib(pid)?);
    Ok(())
}

/// Restarts the node with an empty page cache, and measures until all shards are served and a read succeeds.
fn restart(cluster: &mut Cluster, column: &mut Column) -> Result<()> {
    cluster.terminate(0)?;
    files::evict(&cluster.node(0).data_directory())?;
    let started = Instant::now();
    cluster.restart(0)?;
    // Until its first call, the node may report the shard map from before the restart.
    until("the first read", TIMEOUT, || {
        cluster.node_mut(0).check_alive()?;
        rows::Reader::connect(cluster)?.read(0, 0)
    })?;
    cluster.wait_until_served(TIMEOUT)?;
    let (seconds, pid) = (started.elapsed().as_secs_f64(), pid(cluster, 0)?);
    column.add("Restart: time until serving", format_args!("{seconds:.1} s"));
    let (cpu, megabytes) = (cpu_seconds(pid)?, process_stats::read_bytes(pid)? / 1_000_000);
    column.add("Restart: CPU, bytes read", format_args!("{cpu:.1} s, {megabytes} MB"));
    column.add_memory("Memory after a restart", process_stats::resident_kib(pid)?);
    Ok(())
}

/// Parses a size such as `200MB` or `1.5 GiB`, and rounds it down to whole objects.
fn parse_size(text: &str) -> Result<u64, String> {
    let usage = || format!("{text:?} is not a size: use a number and a unit, such as 200MB or 2GB");
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).ok_or_else(usage)?);
    let unit_bytes: u64 = match unit.trim().to_lowercase().as_str() {
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "t" | "tb" => 1_000_000_000_000,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        _ => return Err(usage()),
    };
    let bytes = (number.trim().parse::<f64>().map_err(|_| usage())? * unit_bytes as f64).round() as u64;
    if bytes < 1_000_000 {
        return Err("the smallest size is 1MB".to_owned());
    }
    Ok(bytes - bytes % OBJECT_BYTES)
}

fn format_size(bytes: u64) -> String {
    match bytes as f64 / 1e6 {
        megabytes if megabytes < 1000.0 => format!("{megabytes} MB"),
        _ => format!("{} GB", bytes as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes() {
        for (text, formatted) in [("200MB", "200 MB"), (" 1.5 gb", "1.5 GB"), ("2MiB", "2 MB")] {
            assert_eq!(parse_size(text).map(format_size).as_deref(), Ok(formatted));
        }
        for text in ["", "200", "GB", "-2GB", "0MB", "2 apples"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
