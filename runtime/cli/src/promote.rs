//! `shardloom promote`: a canary becomes the version of all shards.

use clap::Args;
use shardloom_api::workloads::{PROMOTE, VersionChange};

use super::client::SLOW;
use super::global::Global;

/// Put the canary of a workload on all shards.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom promote shop")]
pub struct Promote {
    /// The workload's name.
    name: String,
}

impl Promote {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let changed = global.client()?.ask(&PROMOTE, &self.name, &(), &(), SLOW)?;
        let VersionChange { name, version, before, .. } = changed.value;
        global.output().print(&changed.json, || {
            format!("{name} version {version} is current on all shards; `shardloom rollback {name}` goes back to {before}")
        })
    }
}
