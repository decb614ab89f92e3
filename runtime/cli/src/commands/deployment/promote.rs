//! `shardloom promote`: rolls out a canary to all shards.

use clap::Args;
use shardloom_api::workloads::{PROMOTE, VersionChange};

use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::output;

/// Roll out a workload's canary to all shards.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom promote shop")]
pub struct Promote {
    /// Workload name.
    name: String,
}

impl Promote {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let response = global.client()?.request(&PROMOTE, &self.name, &(), &(), LONG_TIMEOUT)?;
        let VersionChange { name, version, before, notes, .. } = response.value;
        notes.iter().for_each(output::print_stderr);
        global.output().print(&response.json, || {
            format!(
                "promoted {name} version {version} to all shards; run `shardloom rollback {name}` to \
                 return to version {before}"
            )
        })
    }
}
