//! `shardloom promote`: rolls out a canary to all shards.

use clap::Args;
use shardloom_api::applications::{self, ReleaseChange};
use shardloom_api::workloads::{PROMOTE, PromoteQuery, VersionChange};

use super::consent::with_consent;
use super::releases::{find_application, format_versions, print_notes};
use crate::client::{Client, LONG_TIMEOUT};
use crate::global::Global;
use crate::output;

/// Roll out a canary to all shards.
///
/// The name of an application promotes its canary release, which also switches the gateway.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom promote shop")]
pub struct Promote {
    /// Application or workload name.
    name: String,
    /// Fail unless this is the application's canary release.
    #[arg(long, value_name = "RELEASE", conflicts_with = "expect")]
    release: Option<u64>,
    /// Fail unless this is the version of the workload's canary.
    #[arg(long, value_name = "VERSION")]
    expect: Option<u64>,
    /// Do not ask for confirmation if the canary lacks a Durable Object class.
    #[arg(long, short)]
    yes: bool,
}

impl Promote {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        if self.expect.is_none() {
            let application = find_application(&client, &self.name)?;
            if application.is_some() || self.release.is_some() {
                let canary = application.and_then(|application| application.canary);
                return self.promote_release(global, &client, self.release.or(canary));
            }
        }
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

    fn promote_release(&self, global: &Global, client: &Client, expect: Option<u64>) -> anyhow::Result<()> {
        let response = with_consent(self.yes, |force| {
            let query = applications::PromoteQuery { expect, force };
            client.request(&applications::PROMOTE, &self.name, &query, &(), LONG_TIMEOUT)
        })?;
        let ReleaseChange { name, release, before, .. } = &response.value;
        global.output().print(&response.json, || {
            format!(
                "promoted {name} release {release} to all shards; run `shardloom rollback {name}` to return \
                 to release {before}{}",
                format_versions(&response.value)
            )
        })?;
        print_notes(&response.value);
        Ok(())
    }
}
