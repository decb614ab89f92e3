//! `shardloom step-down`: makes the leader hand over to another node.

use clap::Args;
use shardloom_api::nodes::STEP_DOWN;

use crate::global::Global;

/// Make the leader step down, and wait for a new leader.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom step-down")]
pub struct StepDown {}

impl StepDown {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let response = global.client()?.read(&STEP_DOWN)?;
        let leader = response.value.leader.unwrap_or_else(|| "not elected yet".into());
        global.output().print(&response.json, || format!("the new leader is {leader}"))
    }
}
