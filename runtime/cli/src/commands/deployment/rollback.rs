//! `shardloom rollback`: switches back to an earlier release or version immediately.

use clap::Args;
use shardloom_api::applications::{self, ReleaseChange};
use shardloom_api::workloads::{ROLL_BACK, RollBackQuery, VersionChange};

use super::consent::with_consent;
use super::differences;
use super::releases::{find_application, format_versions, print_notes};
use crate::client::{Client, LONG_TIMEOUT};
use crate::gateway_links::GatewayLinks;
use crate::global::Global;
use crate::output;

/// Cancel a canary, or return to an earlier release or version.
///
/// If there is a canary, it is removed. Otherwise, all nodes switch to the earlier version together. It keeps
/// the current access rules, in addition to its own. No state is deleted.
///
/// The name of an application rolls back all of its workloads at once. With `--to` or `--expect`, it refers
/// only to the gateway.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom rollback shop
  shardloom rollback shop --to 3
  shardloom rollback tracker@staging --release 41")]
pub struct Rollback {
    /// Application or workload name.
    name: String,
    /// Release to return to, as listed by `shardloom releases NAME`. Defaults to the previous release.
    #[arg(long, value_name = "RELEASE", conflicts_with_all = ["to", "expect"])]
    release: Option<u64>,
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
        if self.to.is_none() && self.expect.is_none() {
            let application = find_application(&client, &self.name)?;
            if application.is_some() || self.release.is_some() {
                let running =
                    application.map(|application| application.canary.unwrap_or(application.release));
                return self.roll_back_release(global, &client, running);
            }
        }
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

    /// `expect` keeps a release that is deployed during the prompt from being rolled back instead.
    fn roll_back_release(&self, global: &Global, client: &Client, expect: Option<u64>) -> anyhow::Result<()> {
        let response = with_consent(self.yes, |force| {
            let query = applications::RollBackQuery { release: self.release, expect, force };
            client.request(&applications::ROLL_BACK, &self.name, &query, &(), LONG_TIMEOUT)
        })?;
        let ReleaseChange { name, release, before, canary, .. } = &response.value;
        let summary = match canary {
            Some(canary) => {
                format!("cancelled canary release {canary} of {name}; release {release} is on all shards")
            }
            None => format!("rolled back {name} to release {release} (was {before})"),
        };
        global.output().print(&response.json, || summary + &format_versions(&response.value))?;
        print_notes(&response.value);
        Ok(())
    }
}
