//! `shardloom secrets` with `--app`. Each workload stores its own copy of a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{bail, ensure};
use serde::Serialize;
use serde_json::json;
use shardloom_api::secrets::{CHANGE, LIST, Secret, SecretsChange};
use shardloom_protocol::environment::split;

use super::{format_update, read_value};
use crate::application_members::{Member, Members, change_including_shared, format_names};
use crate::client::{Client, LONG_TIMEOUT};
use crate::global::Global;
use crate::output::print_stderr;
use crate::project::{Project, has_manifest};
use crate::table::{Align, Table};

/// The members of an application, and the secrets of each.
struct ApplicationSecrets {
    members: Members,
    by_workload: BTreeMap<String, Vec<Secret>>,
}

#[derive(Serialize)]
struct ListedSecret<'a> {
    workload: &'a str,
    #[serde(flatten)]
    secret: &'a Secret,
}

impl ApplicationSecrets {
    fn read(client: &Client, application: &str) -> anyhow::Result<ApplicationSecrets> {
        // A mistake in the manifest must not block the rotation of a deployed application's secret.
        let planned = planned_workloads(application);
        let members = Members::find(client, application, planned.as_deref().unwrap_or_default())?;
        let Some(members) = members else {
            planned?;
            bail!(
                "{application} is not deployed. Before the first deploy, run this command in the directory of \
                 its shardloom.toml, or name one workload instead of --app"
            );
        };
        let mut by_workload = BTreeMap::new();
        for Member { name, .. } in &members.list {
            by_workload.insert(name.clone(), client.read_resource(&LIST, name)?.value);
        }
        Ok(ApplicationSecrets { members, by_workload })
    }

    fn has(&self, member: &Member, name: &str) -> bool {
        self.by_workload[&member.name].iter().any(|secret| secret.name == name)
    }

    /// Returns whether a member gets new secrets. Durable Objects read those of their Worker.
    fn gets_new(&self, member: &Member) -> bool {
        let has_durable_objects =
            member.deployment.as_ref().is_some_and(|workload| workload.spec.has_durable_objects());
        let inherits = has_durable_objects && self.members.is_worker_objects(member);
        !member.is_former && !inherits
    }
}

/// Returns the workloads that the project in the current directory would deploy as this application, if any.
fn planned_workloads(application: &str) -> anyhow::Result<Vec<String>> {
    let (directory, (name, environment)) = (Path::new("."), split(application));
    let project = has_manifest(directory).then(|| Project::open(directory)).transpose()?;
    let Some(project) = project.filter(|project| project.name == name && project.is_gateway()) else {
        return Ok(Vec::new());
    };
    Ok(project
        .with_listed(directory, environment)?
        .iter()
        .map(|(_, project)| project.workload_name())
        .collect())
}

pub(super) fn set(
    global: &Global,
    client: &Client,
    application: &str,
    name: &str,
    file: Option<&Path>,
) -> anyhow::Result<()> {
    let secrets = ApplicationSecrets::read(client, application)?;
    // No copy may keep the old value.
    let is_target = |member: &&Member| secrets.gets_new(member) || secrets.has(member, name);
    let targets = Vec::from_iter(secrets.members.list.iter().filter(is_target));
    let set = BTreeMap::from([(name.to_owned(), read_value(file, name)?)]);
    let change = SecretsChange { set, ..SecretsChange::default() };
    change_including_shared(&targets, |member| {
        client.request(&CHANGE, &member.name, &(), &change, LONG_TIMEOUT)
    })?;
    let overridden = format_names(targets.iter().copied().filter(|member| {
        member.deployment.as_ref().is_some_and(|workload| workload.spec.config.contains_key(name))
    }));
    if !overridden.is_empty() {
        print_stderr(format!(
            "shardloom: warning: the secret overrides the configuration value {name} of {overridden}"
        ));
    }
    let workloads = Vec::from_iter(targets.iter().map(|member| &member.name));
    let reply = json!({ "set": [name], "removed": [], "workloads": workloads });
    global.output().print(&reply, || format!("set secret {name} for {}\n", format_names(targets)))
}

pub(super) fn list(global: &Global, client: &Client, application: &str) -> anyhow::Result<()> {
    let secrets = ApplicationSecrets::read(client, application)?;
    let mut rows = Vec::new();
    for (workload, list) in &secrets.by_workload {
        rows.extend(list.iter().map(|secret| ListedSecret { workload, secret }));
    }
    rows.sort_by(|left, right| left.secret.name.cmp(&right.secret.name));
    global.output().print(&json!(rows), || {
        if rows.is_empty() {
            return format!("{application} has no secrets\n");
        }
        let mut table = Table::new(&["NAME", "WORKLOAD", "UPDATED"].map(|name| (name, Align::Left)));
        for ListedSecret { workload, secret } in &rows {
            table.row([secret.name.clone(), (*workload).to_owned(), format_update(secret)]);
        }
        let mut text = table.to_string();
        // A workload that was added later lacks the application's earlier secrets.
        for name in BTreeSet::from_iter(rows.iter().map(|row| &row.secret.name)) {
            let is_lacking = |member: &&Member| secrets.gets_new(member) && !secrets.has(member, name);
            let lacking = format_names(secrets.members.list.iter().filter(is_lacking));
            if !lacking.is_empty() {
                text += &format!("{name} is not set for {lacking}\n");
            }
        }
        text
    })
}

pub(super) fn remove(
    global: &Global,
    client: &Client,
    application: &str,
    names: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let secrets = ApplicationSecrets::read(client, application)?;
    let held_by =
        |member: &Member| BTreeSet::from_iter(names.iter().filter(|name| secrets.has(member, name)).cloned());
    let targets = Vec::from_iter(secrets.members.list.iter().filter(|member| !held_by(member).is_empty()));
    for name in names {
        ensure!(
            targets.iter().any(|member| secrets.has(member, name)),
            "{application} has no secret {name:?}: list its secrets with `shardloom secrets list --app \
             {application}`"
        );
    }
    change_including_shared(&targets, |member| {
        let change = SecretsChange { remove: held_by(member), ..SecretsChange::default() };
        client.request(&CHANGE, &member.name, &(), &change, LONG_TIMEOUT)
    })?;
    let workloads = Vec::from_iter(targets.iter().map(|member| &member.name));
    global.output().print(&json!({ "set": [], "removed": names, "workloads": workloads }), || {
        let names = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
        format!("removed secret(s) {names} from {}\n", format_names(targets))
    })
}
