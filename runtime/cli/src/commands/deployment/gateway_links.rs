//! The links between gateways and their workloads, for commands that change only one part of an application.

use shardloom_api::workloads::{LIST, Workload};

use crate::client::Client;
use crate::output;

#[derive(Default)]
pub(crate) struct GatewayLinks {
    pub(crate) is_gateway: bool,
    /// The gateways that call the workload.
    pub(super) gateways: Vec<String>,
    /// The workloads that it calls, if it is a gateway.
    targets: Vec<String>,
}

impl GatewayLinks {
    /// Reads the links of the workload `name`, as far as the token can list them.
    pub(crate) fn read(client: &Client, name: &str) -> GatewayLinks {
        GatewayLinks::find(&list_workloads(client), name)
    }

    pub(super) fn find(deployed: &[Workload], name: &str) -> GatewayLinks {
        let mut links = GatewayLinks::default();
        for workload in deployed {
            if workload.name == name {
                links.is_gateway = workload.spec.is_gateway();
                links.targets.extend(workload.spec.invoked_workloads().map(str::to_owned));
            } else if workload.spec.invoked_workloads().any(|target| target == name) {
                links.gateways.push(workload.name.clone());
            }
        }
        links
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
pub(super) fn list_workloads(client: &Client) -> Vec<Workload> {
    client.read(&LIST).map(|list| list.value).unwrap_or_default()
}
