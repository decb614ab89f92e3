//! The links between gateways and their workloads, for commands that change only one part of an application.

use shardloom_api::workloads::LIST;

use super::application::BuiltWorkload;
use crate::client::Client;
use crate::output;
use crate::prompt::require_consent;

pub(super) struct GatewayLinks {
    /// The gateways that call the workload.
    pub(super) gateways: Vec<String>,
    /// The workloads that it calls, if it is a gateway.
    targets: Vec<String>,
}

impl GatewayLinks {
    /// Reads the links of the workload `name`, as far as the token can list them.
    pub(super) fn read(client: &Client, name: &str) -> GatewayLinks {
        let mut links = GatewayLinks { gateways: Vec::new(), targets: Vec::new() };
        for workload in client.read(&LIST).map(|list| list.value).unwrap_or_default() {
            if workload.name == name {
                links.targets.extend(workload.spec.invoked_workloads().map(str::to_owned));
            } else if workload.spec.invoked_workloads().any(|target| target == name) {
                links.gateways.push(workload.name);
            }
        }
        links
    }

    pub(super) fn note_unchanged_targets(&self) {
        if !self.targets.is_empty() {
            output::print_stderr(format!(
                "the gateway's workloads were not changed: {}",
                self.targets.join(", ")
            ));
        }
    }
}

/// Stops the deploy of an application that looks like a half-renamed copy, or that has a renamed workload.
pub(super) fn guard_application(
    client: &Client,
    workloads: &[BuiltWorkload],
    yes: bool,
) -> anyhow::Result<()> {
    let Some((gateway, listed)) = workloads.split_last().filter(|(_, listed)| !listed.is_empty()) else {
        return Ok(());
    };
    let spec = gateway.spec()?;
    let current = GatewayLinks::read(client, &gateway.name).targets;
    let dropped = Vec::from_iter(
        current
            .iter()
            .map(String::as_str)
            .filter(|old| spec.invoked_workloads().all(|target| target != *old)),
    );
    let mut risks = Vec::new();
    for BuiltWorkload { name, .. } in listed.iter().filter(|workload| !current.contains(&workload.name)) {
        let others = GatewayLinks::read(client, name).gateways.join(", ");
        if !others.is_empty() {
            risks.push(format!(
                "{name} is in use by {others}. {} would replace its code and share its data. For a separate \
                 copy, change `name` in each project.",
                gateway.name
            ));
        }
        if !dropped.is_empty() {
            risks.push(format!("{name} replaces {}, whose objects do not move to it.", dropped.join(", ")));
        }
    }
    if risks.is_empty() { Ok(()) } else { require_consent(yes, &risks.join("\n")) }
}
