//! Stops a deploy that may break an application, because a name is mistyped or is only partly changed.

use std::collections::BTreeMap;

use anyhow::bail;
use shardloom_protocol::environment::{Names, qualify, split};
use shardloom_protocol::workload::WorkloadSpec;

use super::application::BuiltWorkload;
use crate::client::Client;
use crate::gateway_links::list_workloads;
use crate::prompt::require_consent;

pub(super) const COPY_ADVICE: &str =
    "For a separate copy, add [env.NAME] to the application's shardloom.toml, and deploy with --env NAME.";

/// Compares the workloads of a deploy with the deployed ones.
struct ApplicationGuard {
    deployed: BTreeMap<String, WorkloadSpec>,
    risks: Vec<String>,
}

/// Checks the workloads of one deploy, of which only the last can be a gateway. Returns whether the user has
/// accepted consequences that the node reports.
pub(super) fn guard_application(
    client: &Client,
    workloads: &[BuiltWorkload],
    yes: bool,
) -> anyhow::Result<bool> {
    let Some((last, listed)) = workloads.split_last() else { return Ok(false) };
    let deployed =
        list_workloads(client).into_iter().map(|workload| (workload.name, workload.spec)).collect();
    let mut guard = ApplicationGuard { deployed, risks: Vec::new() };
    let last_spec = last.spec()?;
    if last_spec.is_gateway() {
        guard.check_hosts(&last.name, &last_spec)?;
        guard.check_references(&last.name, &last_spec, &last_spec);
    } else {
        guard.check_component_name(last);
    }
    for workload in listed {
        let spec = workload.spec()?;
        guard.check_new_target(&workload.name, &last.name, &last_spec);
        guard.check_references(&workload.name, &spec, &last_spec);
    }
    let own_risks = guard.risks.len();
    for workload in workloads {
        guard.risks.extend(workload.consequences(client)?);
    }
    let needs_force = guard.risks.len() > own_risks;
    let is_application = guard.gateway_of(&last.name).is_some()
        || guard.deployed.get(&last.name).is_some_and(WorkloadSpec::is_gateway);
    if !guard.risks.is_empty() {
        if is_application && !last_spec.is_gateway() {
            guard
                .risks
                .insert(0, "To update an application, deploy its directory instead of one file.".to_owned());
        }
        require_consent(yes, &guard.risks.join("\n"))?;
    }
    Ok(needs_force)
}

impl ApplicationGuard {
    fn check_hosts(&self, gateway: &str, spec: &WorkloadSpec) -> anyhow::Result<()> {
        for (name, old) in &self.deployed {
            if let Some(host) = old.hosts.intersection(&spec.hosts).find(|_| name != gateway) {
                bail!("the hostname {host} is in use by {name}, so nothing was deployed");
            }
        }
        Ok(())
    }

    /// Detects a component that is deployed under the name of another part of its application.
    fn check_component_name(&mut self, BuiltWorkload { name, component, .. }: &BuiltWorkload) {
        let origin = qualify(&component.file_stem().unwrap_or_default().to_string_lossy(), split(name).1);
        if origin != *name && self.deployed.values().any(|spec| invokes(spec, name) && invokes(spec, &origin))
        {
            self.risks
                .push(format!("The code of {origin} would replace that of {name}, and run on its data."));
        }
    }

    /// Detects a newly listed workload that belongs to another gateway, or that replaces one of this gateway.
    fn check_new_target(&mut self, name: &str, gateway: &str, gateway_spec: &WorkloadSpec) {
        let current = self.deployed.get(gateway);
        if current.is_some_and(|current| invokes(current, name)) {
            return;
        }
        if let Some(other) = self.gateway_of(name) {
            self.risks.push(format!(
                "{name} is in use by {other}. {gateway} would replace its code and share its data. {COPY_ADVICE}"
            ));
        }
        let old_targets = current.into_iter().flat_map(WorkloadSpec::invoked_workloads);
        let dropped = Vec::from_iter(old_targets.filter(|old| !invokes(gateway_spec, old))).join(", ");
        if !dropped.is_empty() {
            self.risks.push(format!("{name} replaces {dropped}, whose objects do not move to it."));
        }
    }

    /// Detects a new grant or configuration value that names a workload of another application.
    fn check_references(&mut self, name: &str, spec: &WorkloadSpec, gateway_spec: &WorkloadSpec) {
        for target in self.deployed.keys().filter(|target| !invokes(gateway_spec, target)) {
            let is_known = self.deployed.get(name).is_some_and(|old| mentions(name, old, target));
            if !is_known
                && mentions(name, spec, target)
                && let Some(other) = self.gateway_of(target)
            {
                self.risks
                    .push(format!("{name} refers to {target}, which belongs to {other}. {COPY_ADVICE}"));
            }
        }
    }

    fn gateway_of(&self, target: &str) -> Option<&String> {
        self.deployed.iter().find(|(_, spec)| invokes(spec, target)).map(|(name, _)| name)
    }
}

fn invokes(gateway: &WorkloadSpec, target: &str) -> bool {
    gateway.invoked_workloads().any(|name| name == target)
}

/// Returns whether a grant of the workload `name`, or a configuration value that it may use as a name, leads
/// to `target`.
fn mentions(name: &str, spec: &WorkloadSpec, target: &str) -> bool {
    let names = Names::new(name, &spec.links);
    spec.config.values().any(|value| names.resolve(value).is_ok_and(|resolved| resolved == target))
        || spec.grants.iter().any(|grant| grant.allows_messages(target) || grant.allows_queries(target))
}
