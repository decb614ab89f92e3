//! `shardloom rollback`: switches back to an earlier version immediately.

use clap::Args;
use shardloom_api::workloads::{ROLL_BACK, RollBackQuery, SHOW, VersionChange, WorkloadDetails};
use shardloom_protocol::admission::AuthMode;

use super::differences;
use crate::client::{LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::global::Global;
use crate::output;
use crate::prompt::{self, PromptMode};

/// Cancel a canary or return to an earlier version.
///
/// If the workload has a canary, the canary is removed. Otherwise, all nodes switch to the earlier version
/// together.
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
    /// Do not prompt for confirmation, even if the earlier version has weaker access restrictions. When not
    /// run in a terminal, the command proceeds without prompting.
    #[arg(long, short)]
    yes: bool,
}

impl Rollback {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        if PromptMode::detect(self.yes) == PromptMode::Interactive {
            let details = client.request(&SHOW, &self.name, &(), &(), SHORT_TIMEOUT)?.value;
            if let Some(warning) = access_warning(&details, self.to) {
                prompt::confirm(&warning)?;
            }
        }
        let query = RollBackQuery { to: self.to };
        let response = client.request(&ROLL_BACK, &self.name, &query, &(), LONG_TIMEOUT)?;
        let VersionChange { name, version, before, canary, .. } = &response.value;
        global.output().print(&response.json, || match canary {
            Some(canary) => {
                format!("cancelled canary version {canary} of {name}; version {version} is on all shards")
            }
            None => format!("rolled back {name} to version {version} (was {before})"),
        })?;
        if let Some(message) = differences::format_rollback(&response.value) {
            output::print_stderr(message);
        }
        Ok(())
    }
}

/// Returns a warning if the rollback target has weaker access restrictions than the current version.
fn access_warning(details: &WorkloadDetails, to: Option<u64>) -> Option<String> {
    let find_version = |number: u64| details.versions.iter().find(|version| version.version == number);
    let current = find_version(details.workload.version)?;
    let target = find_version(to.or(current.before)?)?;
    if details.workload.canary.is_some() {
        return None;
    }
    let (name, to, from) = (&details.workload.name, target.version, current.version);
    let is_open = |callers: &AuthMode| *callers == AuthMode::Open;
    if is_open(&target.spec.callers) && !is_open(&current.spec.callers) {
        return Some(format!(
            "Anyone can call version {to} of {name}, whereas version {from} requires a token."
        ));
    }
    let exposed_methods: Vec<&str> =
        current.spec.host_only.difference(&target.spec.host_only).map(String::as_str).collect();
    (!exposed_methods.is_empty()).then(|| {
        format!(
            "Clients can call {} in version {to} of {name}, but not in version {from} (--host-only).",
            exposed_methods.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use shardloom_api::workloads::{Version, Workload};
    use shardloom_protocol::workload::WorkloadSpec;

    use super::*;

    #[test]
    fn warns_about_weaker_access() {
        let version = |version, callers: &str, host_only: &[&str]| Version {
            version,
            before: Some(version - 1),
            spec: WorkloadSpec {
                callers: callers.parse().unwrap(),
                host_only: host_only.iter().map(ToString::to_string).collect(),
                ..WorkloadSpec::default()
            },
            ..Version::default()
        };
        let details = WorkloadDetails {
            workload: Workload { name: "seats".into(), version: 4, ..Workload::default() },
            versions: vec![
                version(1, "open", &["release"]),
                version(2, "token", &["release", "sweep"]),
                version(3, "token", &["sweep"]),
                version(4, "token", &["release", "sweep"]),
            ],
            ..WorkloadDetails::default()
        };
        let warning = |to| access_warning(&details, to).unwrap_or_default();
        assert!(warning(Some(1)).contains("Anyone can call version 1"));
        assert_eq!(warning(Some(2)), "");
        assert!(warning(None).contains("Clients can call release in version 3"));
    }
}
