//! The links between gateways and their workloads, for commands that change only one part of an application.

use shardloom_api::workloads::{LIST, Workload};

use crate::client::Client;
use crate::output;

pub(crate) struct GatewayLinks {
    pub(crate) is_gateway: bool,
    /// The workloads that it calls, if it is a gateway.
    pub(crate) targets: Vec<String>,
}

impl GatewayLinks {
    /// Reads the links of the workload `name`, as far as the token can list them.
    pub(crate) fn read(client: &Client, name: &str) -> GatewayLinks {
        let workload = list_workloads(client).into_iter().find(|workload| workload.name == name);
        let spec = workload.map(|workload| workload.spec).unwrap_or_default();
        let targets = spec.invoked_workloads().map(str::to_owned).collect();
        GatewayLinks { is_gateway: spec.is_gateway(), targets }
    }

    /// Like [`GatewayLinks::note_unchanged_targets`], for a command that has `--app`.
    pub(crate) fn suggest_application(&self, name: &str) {
        if !self.targets.is_empty() {
            output::print_stderr(format!(
                "the gateway's workloads were not changed: {}. To include them, use --app {name}",
                self.targets.join(", ")
            ));
        }
    }

    /// Points from a gateway's own `subject`, such as its logs, to that of its application.
    pub(crate) fn suggest_showing_application(&self, name: &str, subject: &str) {
        if !self.targets.is_empty() {
            output::print_stderr(format!(
                "{name} is a gateway. To include the {subject} of its workloads, use --app {name}"
            ));
        }
    }

    pub(crate) fn note_unchanged_targets(&self) {
        if !self.targets.is_empty() {
            output::print_stderr(format!(
                "the gateway's workloads were not changed: {}",
                self.targets.join(", ")
            ));
        }
    }
}

/// Returns the deployed workloads, as far as the token can list them.
pub(crate) fn list_workloads(client: &Client) -> Vec<Workload> {
    client.read(&LIST).map(|list| list.value).unwrap_or_default()
}
