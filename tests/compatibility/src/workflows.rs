//! A recorded node with unfinished runs of a workflow from `handlers/`, one for each way of waiting.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::s3::S3Server;
use shardloom_harness::until;

use crate::backup::{pack_backup, pack_bucket};
use crate::nodes::{pack_nodes, single_node, start_cluster};

/// The subdirectory of a recording with the TypeScript runs, and the name of their component.
pub const TYPESCRIPT_WORKFLOW: &str = "workflow-typescript";
/// The same for TypeScript runs in strict mode. Builds before format level 11 have none.
pub const STRICT_WORKFLOW: &str = "workflow-strict";
/// The subdirectory of a recording with the Python runs, and the name of their component.
pub const PYTHON_WORKFLOW: &str = "workflow-python";
const WORKLOAD: &str = "orders";

struct WaitingRun {
    /// The run's key, which is also its input.
    key: &'static str,
    step: &'static str,
    step_status: &'static str,
}

/// The run that waits for its approval. The others have a pending approval, and wait for a timer.
const UNAPPROVED: &str = "signal";
const RUNS: [WaitingRun; 4] = [
    WaitingRun { key: UNAPPROVED, step: "approved", step_status: "waiting" },
    WaitingRun { key: "sleep", step: "pack", step_status: "sleeping" },
    WaitingRun { key: "timeout", step: "unsent", step_status: "waiting" },
    WaitingRun { key: "retry", step: "charge", step_status: "retrying" },
];

/// Starts the runs with the binary under test, and saves the node and its backups in `destination`.
pub(crate) fn record_workflow(component: &str, destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(single_node()?)?;
    cluster.deploy(component, WORKLOAD, &[])?;
    let cli = cluster.command_line();
    for WaitingRun { key, .. } in RUNS {
        cli.run(&["workflow", "start", WORKLOAD, key, key])?;
        if key != UNAPPROVED {
            approve(&cli, key)?;
        }
    }
    until("the runs to wait", READY_TIMEOUT, || check_waiting(&cli))?;
    cli.run(&["pause", WORKLOAD])?;
    pack_backup(&cluster, destination)?;
    // A bucket has its own compressed copy of each component, so only one workflow is stored there.
    if component == TYPESCRIPT_WORKFLOW {
        pack_bucket(&cluster, &S3Server::start()?, destination)?;
    }
    check_waiting(&cli)?;
    pack_nodes(&mut cluster, destination)
}

/// Resumes the runs, and checks that they finish with each step committed exactly once.
pub fn verify_workflow(cli: &CommandLine) -> Result<()> {
    check_waiting(cli)?;
    cli.run(&["resume", WORKLOAD])?;
    approve(cli, UNAPPROVED)?;
    RUNS.iter().try_for_each(|run| check_result(cli, run.key))
}

/// Replaces the recorded component with a new build, and finishes the runs. Then checks that the recorded
/// component finishes a run of the new build.
pub fn verify_rebuilt_workflow(cluster: &Cluster, component: &Path) -> Result<()> {
    cluster.deploy_file(component, WORKLOAD, &[])?;
    let (cli, key) = (cluster.command_line(), "new");
    verify_workflow(&cli)?;
    ensure!(show(&cli, UNAPPROVED)?["run"]["version"].is_u64(), "the recorded library has run");
    cli.run(&["workflow", "start", WORKLOAD, key, key])?;
    wait_for_status(&cli, key, "waiting")?;
    cli.run(&["rollback", WORKLOAD])?;
    approve(&cli, key)?;
    check_result(&cli, key)
}

fn check_result(cli: &CommandLine, key: &str) -> Result<()> {
    let details = wait_for_status(cli, key, "completed")?;
    ensure!(details["result"] == format!("{key} reserve ada reserve,charge,ship"), "{details}");
    Ok(())
}

fn wait_for_status(cli: &CommandLine, key: &str, status: &str) -> Result<Value> {
    until("the run's status", READY_TIMEOUT, || {
        let details = show(cli, key)?;
        ensure!(details["run"]["status"] == status, "{details}");
        Ok(details)
    })
}

fn check_waiting(cli: &CommandLine) -> Result<()> {
    for run in RUNS {
        let details = show(cli, run.key)?;
        let last_step = details["steps"].as_array().and_then(|steps| steps.last());
        ensure!(
            last_step.is_some_and(|step| step["name"] == run.step && step["status"] == run.step_status),
            "the run is not waiting in {}: {details}",
            run.step
        );
    }
    Ok(())
}

fn approve(cli: &CommandLine, key: &str) -> Result<()> {
    cli.run(&["workflow", "signal", WORKLOAD, key, "approved", "ada"]).map(drop)
}

fn show(cli: &CommandLine, key: &str) -> Result<Value> {
    Ok(serde_json::from_str(&cli.run(&["workflow", "show", WORKLOAD, key, "--json"])?)?)
}
