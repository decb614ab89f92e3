//! `cargo xtask sqllogictest`: starts a node for `compare.py`, which needs Python for its native SQLite.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};
use shardloom_harness::sql::{DEPLOY_FLAGS, GUEST};
use xtask::wasm_target::repository;

use crate::bench;

/// Run sqllogictest files through a node, and compare the results with native SQLite's.
#[derive(clap::Args)]
pub(crate) struct SqlLogicTest {
    /// Test files, or directories to search for `*.test`.
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// Run only this many files, evenly spaced in path order.
    #[arg(long)]
    sample: Option<usize>,
}

impl SqlLogicTest {
    pub(crate) fn run(self) -> Result<()> {
        bench::prepare()?;
        let cluster =
            Cluster::start_with(ClusterOptions { shards: 4, replicas: 1, ..ClusterOptions::new(1)? })?;
        // Some files join dozens of tables.
        let flags = [&DEPLOY_FLAGS[..], &["--limit=deadline_ms=60000", "--timeout=60s"]].concat();
        cluster.wait("the guest to deploy", READY_TIMEOUT, |cluster| cluster.deploy(GUEST, GUEST, &flags))?;
        let mut python = Command::new("python3");
        python.arg(repository().join("xtask/tools/src/sqllogictest/compare.py"));
        python.args(self.sample.map(|sample| format!("--sample={sample}")));
        python.arg(cluster.node(0).addresses.http.to_string()).arg("--").args(&self.paths);
        let status = python.status().context("cannot run python3")?;
        ensure!(status.success(), "the comparison failed, as printed above");
        Ok(())
    }
}
