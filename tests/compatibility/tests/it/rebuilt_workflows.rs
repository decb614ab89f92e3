//! Recorded runs continue on components that are built with the current SDKs.

use std::process::Command;

use anyhow::{Result, ensure};
use shardloom_compatibility::{
    PYTHON_WORKFLOW, STRICT_WORKFLOW, TYPESCRIPT_WORKFLOW, restore_directory, single_node,
    verify_rebuilt_workflow,
};
use shardloom_harness::artefacts;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::compilers::{has_tool, with_compilers};

use crate::recorded;

fn check(part: &str, [program, script]: [&str; 2], source: &str) -> Result<()> {
    for recording in recorded(part)? {
        with_cluster(single_node(), |cluster| {
            let (component, mut build) = (cluster.directory().join("orders.wasm"), Command::new(program));
            build.args([script, &format!("tests/compatibility/handlers/{source}"), "--out"]).arg(&component);
            let output = with_compilers(&mut build, &artefacts::workspace())?;
            ensure!(output.status.success(), "{output:?}");
            restore_directory(cluster, &recording)?;
            verify_rebuilt_workflow(cluster, &component)
        });
    }
    Ok(())
}

#[test]
fn typescript() -> Result<()> {
    check(TYPESCRIPT_WORKFLOW, ["node", "sdk/javascript/bin/componentize.js"], "order.ts")
}

#[test]
fn strict() -> Result<()> {
    check(STRICT_WORKFLOW, ["node", "sdk/javascript/bin/componentize.js"], "order-strict.ts")
}

#[test]
fn python() -> Result<()> {
    if !has_tool("componentize-py") {
        return Ok(());
    }
    check(PYTHON_WORKFLOW, ["python3", "sdk/python/shardloom_componentize.py"], "order.py")
}
