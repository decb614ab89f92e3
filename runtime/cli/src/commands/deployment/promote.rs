//! `shardloom promote`: rolls out a canary to all shards.

use clap::Args;
use shardloom_api::workloads::{PROMOTE, PromoteQuery, VersionChange};

use super::consent::with_consent;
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
    /// Fail unless this is the canary's version.
    #[arg(long, value_name = "VERSION")]
    expect: Option<u64>,
    /// Do not ask for confirmation if the canary lacks a Durable Object class.
    #[arg(long, short)]
    yes: bool,
}

impl Promote {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let response = with_consent(self.yes, |force| {
            client.request(
                &PROMOTE,
                &self.name,
                &PromoteQuery { expect: self.expect, force },
                &(),
                LONG_TIMEOUT,
            )
        })?;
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
