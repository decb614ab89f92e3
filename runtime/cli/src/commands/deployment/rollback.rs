//! `shardloom rollback`: switches back to an earlier version immediately.

use clap::Args;
use shardloom_api::workloads::{ROLL_BACK, RollBackQuery, SHOW, VersionChange, WorkloadDetails};

use super::differences;
use super::gateway_links::GatewayLinks;
use crate::client::{LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::commands::durable_objects::lost_classes;
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::{access_changes, output};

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
    /// run in a terminal, the command prints a warning and proceeds.
    #[arg(long, short)]
    yes: bool,
}

impl Rollback {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        // If the workload cannot be read, the rollback itself reports the problem.
        if let Ok(details) = client.request(&SHOW, &self.name, &(), &(), SHORT_TIMEOUT)
            && let Some(warning) = access_warning(&details.value, self.to)
        {
            PromptMode::detect(self.yes).guard(&warning)?;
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
        response.value.notes.iter().for_each(output::print_stderr);
        if let Some(message) = differences::format_rollback(&response.value) {
            output::print_stderr(message);
        }
        GatewayLinks::read(&client, name).note_unchanged_targets();
        Ok(())
    }
}

/// Returns a warning if the rollback target has weaker access restrictions than the current version, or
/// lacks one of a gateway's hostnames or a Durable Object class.
fn access_warning(details: &WorkloadDetails, to: Option<u64>) -> Option<String> {
    let find_version = |number: u64| details.versions.iter().find(|version| version.version == number);
    let current = find_version(details.workload.version)?;
    let target = find_version(to.or(current.before)?)?;
    if details.workload.canary.is_some() {
        return None;
    }
    let action = format!("the rollback to version {}", target.version);
    let mut changes = access_changes::describe(&action, &details.workload.name, &current.spec, &target.spec);
    if current.spec.is_gateway() {
        let removed = current.spec.hosts.difference(&target.spec.hosts);
        changes.extend(removed.map(|host| format!("{action} stops serving {host}")));
    }
    changes.extend(lost_classes(&current.spec, &target.spec).map(|class| {
        format!("{action} removes the class {class}: its objects keep their data, but cannot be called")
    }));
    (!changes.is_empty()).then(|| changes.join("\n"))
}

#[cfg(test)]
mod tests {
    use shardloom_api::workloads::{Version, Workload};
    use shardloom_protocol::workload::WorkloadSpec;

    use super::*;

    #[test]
    fn warns_about_lost_classes() {
        let version = |version, classes: &str| {
            let config = [("SHARDLOOM_CLASSES".into(), classes.into())].into();
            Version {
                version,
                spec: WorkloadSpec { config, ..WorkloadSpec::default() },
                ..Version::default()
            }
        };
        let details = WorkloadDetails {
            workload: Workload { version: 3, ..Workload::default() },
            versions: vec![version(1, "Room"), version(2, "Cart,Room,User"), version(3, "Cart,Room")],
            ..WorkloadDetails::default()
        };
        assert!(access_warning(&details, Some(1)).unwrap().contains("removes the class Cart"));
        assert_eq!(access_warning(&details, Some(2)), None);
    }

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
        assert!(warning(Some(1)).contains("version 1 removes --callers"));
        assert_eq!(warning(Some(2)), "");
        assert!(warning(None).contains("version 3 removes --host-only release"));
    }
}
