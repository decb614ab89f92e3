//! `shardloom releases`: lists applications, or the releases of one.

use std::fmt::Write;

use clap::Args;
use jiff::Timestamp;
use shardloom_api::applications::{Application, LIST, Release, ReleaseChange, SHOW};
use shardloom_api::workloads::VersionChange;

use super::differences;
use crate::client::{Client, ClientError};
use crate::global::Global;
use crate::output;
use crate::table::{Align, Table};

/// List applications, or the releases of one application.
///
/// An application is a gateway with the workloads that it lists, and each deploy of it is a release. A
/// release is `expired` once one of its versions is no longer retained, and a rollback cannot return to it.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom releases
  shardloom releases tracker
  shardloom releases tracker@staging")]
pub struct Releases {
    /// Show the releases of this application.
    name: Option<String>,
}

impl Releases {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        match &self.name {
            None => {
                let applications = client.read(&LIST)?;
                global.output().print(&applications.json, || format_list(applications.value))
            }
            Some(name) => {
                let application = client.read_resource(&SHOW, name)?;
                global.output().print(&application.json, || format_details(application.value))
            }
        }
    }
}

/// Returns the application `name`, if there is one. Any doubt is an error, so that a command never changes
/// one workload where the user meant the whole application.
pub(super) fn find_application(client: &Client, name: &str) -> Result<Option<Application>, ClientError> {
    match client.read_resource(&SHOW, name) {
        Ok(response) => Ok(Some(response.value)),
        // A node of an earlier release also answers with 404. A token that cannot read the application cannot
        // change its gateway either, and that request explains the denial better.
        Err(ClientError::Rejected { problem, .. }) if matches!(problem.status, 403 | 404) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Formats a line for each workload that a promotion or rollback has changed. Each starts with a line break.
pub(super) fn format_versions(change: &ReleaseChange) -> String {
    let mut text = String::new();
    for VersionChange { name, version, before, canary, .. } in &change.workloads {
        let before = if version == before { canary.unwrap_or(*before) } else { *before };
        let _ = write!(text, "\n  {name}: version {version} (was {before})");
    }
    text
}

/// Prints the notes and changed settings of a promotion or rollback to standard error.
pub(super) fn print_notes(change: &ReleaseChange) {
    for workload in &change.workloads {
        workload.notes.iter().for_each(output::print_stderr);
        if let Some(message) = differences::format_rollback(workload) {
            output::print_stderr(format!("{}: {message}", workload.name));
        }
    }
    change.notes.iter().for_each(output::print_stderr);
}

fn format_list(applications: Vec<Application>) -> String {
    let mut table = Table::new(&[
        ("APPLICATION", Align::Left),
        ("RELEASE", Align::Right),
        ("CANARY", Align::Right),
        ("DEPLOYED", Align::Left),
        ("AUTHOR", Align::Left),
        ("COMMIT", Align::Left),
        ("MODIFIED", Align::Left),
    ]);
    for Application { name, release, canary, modified, releases, .. } in applications {
        let current = releases.into_iter().find(|other| other.release == release).unwrap_or_default();
        let [time, author, commit] = format_origin(&current);
        let canary = canary.map(|canary| canary.to_string()).unwrap_or_default();
        table.row([name, release.to_string(), canary, time, author, commit, modified.join(" ")]);
    }
    table.to_string()
}

fn format_details(application: Application) -> String {
    let Application { name, release, canary, former_workloads, modified, releases, .. } = application;
    let mut text = format!("{name}: release {release}\n");
    if let Some(canary) = canary {
        let _ = writeln!(
            text,
            "release {canary} is a canary; run `shardloom promote {name}` or `shardloom rollback {name}`"
        );
    }
    if !modified.is_empty() {
        let _ = writeln!(
            text,
            "not running this release, after a separate deploy, rollback, restore or undeploy: {}",
            modified.join(", ")
        );
    }
    if !former_workloads.is_empty() {
        let _ = writeln!(text, "still deployed, but not in this release: {}", former_workloads.join(", "));
    }
    let mut table = Table::new(&[
        ("RELEASE", Align::Right),
        ("STATE", Align::Left),
        ("DEPLOYED", Align::Left),
        ("AUTHOR", Align::Left),
        ("COMMIT", Align::Left),
        ("VERSIONS", Align::Left),
    ]);
    for release in releases {
        let [time, author, commit] = format_origin(&release);
        let state = if release.available { release.state.name() } else { "expired" };
        let versions = release.versions.iter().map(|(workload, version)| format!("{workload}={version}"));
        let versions = Vec::from_iter(versions).join(" ");
        table.row([release.release.to_string(), state.to_owned(), time, author, commit, versions]);
    }
    format!("{text}\n{table}")
}

/// Formats a release's time, author and commit.
fn format_origin(release: &Release) -> [String; 3] {
    let seconds = release.deployed_unix_ms.and_then(|ms| i64::try_from(ms / 1000).ok());
    let time = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()).map(|time| time.to_string());
    [time, release.author.clone(), release.commit.clone()].map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}
