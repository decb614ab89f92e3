//! Gateways: HTTP components without a key, which run on the receiving node and call objects.

use serde::{Deserialize, Serialize};

use crate::environment::relative_name;
use crate::grant::Grant;
use crate::workload::{WorkloadKind, WorkloadLimits, WorkloadSpec};

/// The start of the caller name of a gateway's user.
pub const CALLER_PREFIX: &str = "gateway:";

/// The credentials of a gateway's inner call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayCaller {
    /// The gateway's workload name.
    pub gateway: String,
    /// The gateway's activation. The owner applies the control log up to there before it checks the grant.
    pub activation: u64,
    /// The user for whom the gateway acts, or empty for an anonymous visitor.
    pub subject: String,
}

impl GatewayCaller {
    /// Returns the caller name that the components of `workload` see. A visitor has none, because classes
    /// take a name as proof of a login. Handlers store the name, so a change of links must not affect it.
    pub fn name(&self, workload: &str) -> Option<String> {
        (!self.subject.is_empty())
            .then(|| format!("{CALLER_PREFIX}{}/{}", relative_name(workload, &self.gateway), self.subject))
    }
}

impl WorkloadSpec {
    pub fn is_gateway(&self) -> bool {
        self.kind() == WorkloadKind::Gateway
    }

    /// Returns the targets of the `invoke:` grants.
    pub fn invoked_workloads(&self) -> impl Iterator<Item = &str> {
        self.grants.iter().filter_map(|grant| match grant {
            Grant::Invoke { workload } => Some(workload.as_str()),
            _ => None,
        })
    }

    /// Rejects options of a gateway that need a key or state, and `invoke:` grants of any other workload.
    pub fn check_gateway_options(&self, name: &str) -> Result<(), String> {
        if !self.is_gateway() {
            let Some(target) = self.invoked_workloads().next() else { return Ok(()) };
            return Err(format!(
                "only a gateway (--key-from none) can have --grant invoke:{target}. {name} can send \
                 messages with call:{target}, and queries with ask:{target}"
            ));
        }
        for grant in &self.grants {
            if let Grant::Call { workload } | Grant::Ask { workload } = grant {
                return Err(format!("{name} is a gateway: replace --grant {grant} with invoke:{workload}"));
            }
        }
        let state_limits = WorkloadLimits {
            deadline_ms: None,
            memory_bytes: None,
            table_elements: None,
            reply_bytes: None,
            log_bytes_per_s: None,
            ..self.limits
        };
        let options = [
            (self.shard_function.is_some(), "--shard-function"),
            (!self.state_scope.is_default(), "--state-scope"),
            (!self.read_only.is_empty(), "--read-only"),
            (!self.key_limits.is_empty(), "--key-limit"),
            (self.resident, "--resident"),
            (!self.interrupting.is_empty(), "--interrupting"),
            (self.history_seconds.is_some_and(|seconds| seconds > 0), "--history"),
            (state_limits != WorkloadLimits::default(), "a limit on state, events or subscribers"),
        ];
        match options.into_iter().find(|(is_set, _)| *is_set) {
            Some((_, option)) => Err(format!(
                "{name} is a gateway, which has no keys or state: {option} belongs on the workloads that it calls"
            )),
            None => Ok(()),
        }
    }
}
