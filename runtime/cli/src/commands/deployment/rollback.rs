//! `shardloom rollback`: switches back to an earlier version immediately.

use clap::Args;
use shardloom_api::workloads::{ROLL_BACK, RollBackQuery, VersionChange};

use super::consent::with_consent;
use super::differences;
use super::gateway_links::GatewayLinks;
use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::output;

/// Cancel a canary or return to an earlier version.
///
/// If the workload has a canary, the canary is removed. Otherwise, all nodes switch to the earlier version
/// together. It keeps the current access rules, in addition to its own.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom rollback shop
  shardloom rollback shop --to 3")]
pub struct Rollback {
    /// Workload name.
    name: String,
    /// Version to return to, as listed by `shardloom workloads NAME`. Defaults to the previous version.
    #[arg(long, value_name = "VERSION")]
    to: Option<u64>,
    /// Fail unless this is the canary's version or, without a canary, the current version.
    #[arg(long, value_name = "VERSION")]
    expect: Option<u64>,
    /// Do not ask for confirmation if the earlier version lacks a gateway's hostname or a Durable Object
    /// class.
    #[arg(long, short)]
    yes: bool,
}

impl Rollback {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let response = with_consent(self.yes, |force| {
            let query = RollBackQuery { to: self.to, expect: self.expect, force };
            client.request(&ROLL_BACK, &self.name, &query, &(), LONG_TIMEOUT)
        })?;
        let VersionChange { name, version, before, canary, .. } = &response.value;
        global.output().print(&response.json, || match canary {
            Some(canary) => {
                format!("cancelled canary version {canary} of {name}; version {version} is on all shards")
            }
            None => format!("rolled back {name} to version {version} (was {before})"),
        })?;
        response.value.notes.iter().for_each(output::print_stderr);
        if let Some(message) = differences::format_rollback(&response.value) {
            output::print_stderr(message);
        }
        GatewayLinks::read(&client, name).note_unchanged_targets();
        Ok(())
    }
}
