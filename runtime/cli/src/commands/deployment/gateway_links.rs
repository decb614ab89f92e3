//! The links between gateways and their workloads, for commands that change only one part of an application.

use shardloom_api::workloads::LIST;

use crate::client::Client;
use crate::output;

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
