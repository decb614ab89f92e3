//! `cargo xtask bench backup`: the bytes that full and incremental backups send to a bucket.

use std::fs;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::bulk_rows::{self, GROUP_ROWS, ROW_BYTES};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::s3::{BUCKET, S3Server};

use super::prepare;

/// The interval between readings of a command's peak memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const MEGABYTE: f64 = 1e6;

/// Back up a cluster to an S3 server, change 1% of its rows, back it up again, and restore it.
#[derive(Args)]
pub(crate) struct BackupBench {
    /// Size of the rows, in MB. At least 20, and at most 50 per shard.
    #[arg(long, default_value_t = 2_000)]
    megabytes: usize,
    /// Number of shards.
    #[arg(long, default_value_t = 256)]
    shards: u32,
    /// Number of nodes in each of the two clusters.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
}

impl BackupBench {
    pub(crate) fn run(self) -> Result<()> {
        ensure!(
            (20..=50 * self.shards as usize).contains(&self.megabytes),
            "--megabytes must be at least 20, and at most 50 per shard"
        );
        prepare()?;
        let (server, url) = (S3Server::start()?, format!("s3://{BUCKET}/bench"));
        let start = || {
            Cluster::start_with(ClusterOptions { shards: self.shards, ..ClusterOptions::new(self.nodes)? })
        };
        let groups = Vec::from_iter(0..self.megabytes * 1_000_000 / (GROUP_ROWS * ROW_BYTES));
        let source = start()?;
        bulk_rows::deploy(&source)?;
        bulk_rows::write(&source, &groups, 100, 0)?;
        println!("{} MB in rows of {ROW_BYTES} bytes, {} shards\n", self.megabytes, self.shards);
        println!("| Step | MB sent | MB received | Shards not read | Seconds | CLI memory, MiB |");
        println!("|---|---|---|---|---|---|");
        let back_up = |step: &str| measure(step, &source, &server, &["backup", &url]);
        back_up("First backup")?;
        back_up("No change")?;
        bulk_rows::write(&source, &groups[..groups.len() / 100], 100, 1)?;
        back_up("1% changed, in runs of 1,000 rows")?;
        bulk_rows::write(&source, &groups, 1, 2)?;
        back_up("A further 1% changed, at random")?;
        let expected = bulk_rows::digest(&source)?;
        drop(source);

        let target = start()?;
        measure("Restore into a new cluster", &target, &server, &["restore", &url])?;
        ensure!(bulk_rows::digest(&target)? == expected, "the restored cluster has other contents");
        println!("\nThe restored cluster has the same contents as the original.");
        Ok(())
    }
}

/// Runs a command, and prints its row of the table.
fn measure(step: &str, cluster: &Cluster, server: &S3Server, args: &[&str]) -> Result<()> {
    let mut command = cluster.cli_command(args)?;
    server.configure(command.arg("--json").stdout(Stdio::piped()));
    let (started, mut child, mut peak_kib) = (Instant::now(), command.spawn()?, 0);
    while child.try_wait()?.is_none() {
        peak_kib = peak_memory_kib(child.id()).unwrap_or(peak_kib);
        thread::sleep(SAMPLE_INTERVAL);
    }
    let (seconds, output) = (started.elapsed().as_secs_f64(), child.wait_with_output()?);
    ensure!(output.status.success(), "{args:?} failed");
    let reply: Value = serde_json::from_slice(&output.stdout).context("the command printed no JSON")?;
    let [sent, received] = ["bytes_sent", "bytes_received"].map(|field| {
        reply[field].as_f64().map(|bytes| format!("{:.2}", bytes / MEGABYTE)).unwrap_or_default()
    });
    let reused = reply["shards_reused"].as_u64().map(|shards| shards.to_string()).unwrap_or_default();
    println!("| {step} | {sent} | {received} | {reused} | {seconds:.1} | {} |", peak_kib / 1024);
    Ok(())
}

fn peak_memory_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?.parse().ok()
}
