//! Runs TypeScript classes, workflows and Durable Objects during a long sequence of faults, deploys and
//! rollbacks. The load and its checks are in `tests/classes`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, bail, ensure};
use shardloom_harness::cluster::Cluster;
use xtask::guest_build::BuildStatus;
use xtask::javascript_guest;
use xtask::wasm_target::repository;

use super::kinds::{FaultKind, wait_until_healthy};
use super::report::FaultReport;
use super::sequence::{FaultSequence, SERVED_TIMEOUT};

/// The node flags that let the classes reach their mock server.
pub(super) const NODE_FLAGS: [&str; 2] = ["--set", "http.loopback_grants=true"];

/// A workload of the test.
struct Class {
    workload: &'static str,
    component: PathBuf,
    grants: &'static [&'static str],
}

impl Class {
    fn build(module: &str, workload: &'static str, grants: &'static [&'static str]) -> Result<Class> {
        let component = repository().join("target").join(format!("class-faults-{module}.wasm"));
        let module = repository().join("tests/classes").join(format!("{module}.ts"));
        match javascript_guest::build(&module, &component)? {
            BuildStatus::Component => Ok(Class { workload, component, grants }),
            BuildStatus::Missing(reason) => bail!("cannot build {}: {reason}", module.display()),
        }
    }

    /// Deploys the class. Different values of `revision` give different versions.
    fn deploy(&self, cluster: &Cluster, revision: usize) -> Result<()> {
        let config = format!("revision={revision}");
        let grants = self.grants.iter().flat_map(|grant| ["--grant", grant]);
        let flags: Vec<&str> = grants.chain(["--config", &config]).collect();
        let deploy =
            |cluster: &Cluster| cluster.deploy_file(&self.component, self.workload, &flags).map(drop);
        cluster.wait("the class to deploy", SERVED_TIMEOUT, deploy)
    }
}

pub(super) fn run(cluster: &mut Cluster, faults: usize, seed: u64) -> Result<FaultReport> {
    let classes = [
        Class::build("ledger", "ledgers", &["http:127.0.0.1"])?,
        Class::build("order", "orders", &["http:127.0.0.1", "call:ledgers"])?,
    ];
    classes.iter().try_for_each(|class| class.deploy(cluster, 0))?;
    let shop = repository().join("tests/classes/shop");
    cluster.cli(&["deploy", &shop.to_string_lossy()])?;
    run_with_load(cluster, &classes, faults, seed)
}

fn run_with_load(cluster: &mut Cluster, classes: &[Class], faults: usize, seed: u64) -> Result<FaultReport> {
    let mut node = Command::new("node");
    node.arg(repository().join("tests/classes/main.js"));
    let mut load = node
        .args(cluster.urls())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run node")?;
    let lines = BufReader::new(load.stdout.take().context("the load has no output")?).lines();
    let completed = AtomicU64::new(0);
    let mut revision = 0;
    let change_version = |cluster: &Cluster| {
        revision += 1;
        classes.iter().try_for_each(|class| match revision % 2 {
            1 => class.deploy(cluster, revision),
            _ => cluster.wait("a rollback", SERVED_TIMEOUT, |cluster| {
                cluster.cli(&["rollback", class.workload]).map(drop)
            }),
        })
    };
    let (drains, counts) = thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut counts = BTreeMap::<String, u64>::new();
            for line in lines {
                counts = serde_json::from_str(&line?)?;
                completed.store(counts.values().sum(), Ordering::Relaxed);
            }
            anyhow::Ok(counts)
        });
        let sequence = FaultSequence { faults, seed, completed: &completed };
        let drains = sequence
            .run(cluster, change_version)
            .and_then(|drains| wait_until_healthy(cluster).map(|()| drains));
        if drains.is_err() {
            // The load may have exited already.
            let _ = load.kill();
        }
        // This closes the load's input, which makes it check the results.
        let status = load.wait()?;
        let counts = reader.join().map_err(|_| anyhow!("the reader panicked"))?;
        ensure!(status.code().is_none_or(|code| code == 0), "the load's checks failed, as printed above");
        let drains = drains?;
        ensure!(status.success(), "the load was stopped: {status}");
        Ok((drains, counts?))
    })?;
    let totals: Vec<String> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    eprintln!("classes: {faults} faults, {drains} drains; {}", totals.join(", "));
    let mut report = FaultReport::new(FaultKind::Classes);
    report.calls = completed.into_inner();
    report.writes = report.calls;
    Ok(report)
}
