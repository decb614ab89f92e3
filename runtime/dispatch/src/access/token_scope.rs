//! Confines a workload-scoped token to its workloads, both in API operations and in deploy options.

use std::collections::BTreeSet;
use std::fmt;

use shardloom_control::{AccessToken, Labels, TokenLimits};
use shardloom_protocol::grant::Grant;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::pools::DEFAULT_POOL;

use super::{AccessError, ClusterAction, Permitted, Principal};

/// The target of an API operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationTarget {
    Workload(String),
    Cluster,
    /// A resource that workload-scoped tokens may also use.
    Shared,
}

impl fmt::Display for OperationTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OperationTarget::Workload(name) => write!(f, "the workload {name}"),
            OperationTarget::Cluster | OperationTarget::Shared => f.write_str("the whole cluster"),
        }
    }
}

/// Checks that the token covers `target`.
pub(super) fn check_scope(
    name: &str,
    token: &AccessToken,
    target: &OperationTarget,
) -> Result<(), AccessError> {
    match target {
        OperationTarget::Workload(workload) => check_workload_scope(name, token, workload),
        OperationTarget::Cluster if !token.limits.is_cluster_wide() => {
            Err(out_of_scope(name, &token.limits, OperationTarget::Cluster))
        }
        OperationTarget::Cluster | OperationTarget::Shared => Ok(()),
    }
}

/// Checks that the token covers `workload`.
pub(super) fn check_workload_scope(
    name: &str,
    token: &AccessToken,
    workload: &str,
) -> Result<(), AccessError> {
    if token.limits.covers(workload) {
        return Ok(());
    }
    Err(out_of_scope(name, &token.limits, OperationTarget::Workload(workload.to_owned())))
}

fn out_of_scope(name: &str, limits: &TokenLimits, target: OperationTarget) -> AccessError {
    AccessError::OutOfScope { name: name.to_owned(), workloads: limits.format_workloads(), target }
}

/// A version's spec, and the labels that its workload requires of shard owners.
pub(super) type DeployOptions<'a> = (&'a WorkloadSpec, &'a Labels);

impl Permitted<ClusterAction> {
    /// Returns whether the authorization also covers `workload`.
    pub fn covers(&self, workload: &str) -> bool {
        self.limits().is_none_or(|limits| limits.covers(workload))
    }

    /// Like [`Permitted::covers`], but returns the error for a workload that is not covered.
    pub fn check_covers(&self, workload: &str) -> Result<(), AccessError> {
        match &self.principal {
            Principal::Token { name, limits, .. } if !limits.covers(workload) => {
                Err(out_of_scope(name, limits, OperationTarget::Workload(workload.to_owned())))
            }
            _ => Ok(()),
        }
    }

    /// Returns the token's limits, or `None` for a node.
    pub fn limits(&self) -> Option<&TokenLimits> {
        match &self.principal {
            Principal::Token { limits, .. } => Some(limits),
            Principal::Anonymous | Principal::Subject(_) | Principal::GatewayUser(_) | Principal::Node(_) => {
                None
            }
        }
    }

    /// Checks that a deploy's options stay within the scope of the deployer's token. Options in `before` are
    /// accepted, because they were authorized by an earlier deploy.
    pub fn check_deploy_options(
        &self,
        before: Option<DeployOptions<'_>>,
        after: DeployOptions<'_>,
    ) -> Result<(), AccessError> {
        let Principal::Token { name, limits, .. } = &self.principal else { return Ok(()) };
        if limits.is_cluster_wide() {
            return Ok(());
        }
        let existing_flags =
            before.map(|(spec, labels)| out_of_scope_flags(limits, spec, labels)).unwrap_or_default();
        let (spec, labels) = after;
        let flags = out_of_scope_flags(limits, spec, labels)
            .into_iter()
            .filter(|flag| !existing_flags.contains(flag));
        match flags.collect::<Vec<String>>() {
            flags if flags.is_empty() => Ok(()),
            flags => Err(AccessError::OptionsOutOfScope {
                name: name.clone(),
                workloads: limits.format_workloads(),
                flags: flags.join(" "),
            }),
        }
    }
}

/// Returns the deploy flags that have an effect outside the token's workloads.
fn out_of_scope_flags(limits: &TokenLimits, spec: &WorkloadSpec, labels: &Labels) -> BTreeSet<String> {
    let out_of_scope_grants = spec.grants.iter().filter(|grant| match grant {
        Grant::Call { workload } | Grant::Ask { workload } | Grant::Invoke { workload } => {
            !limits.covers(workload)
        }
        Grant::Http { .. } => false,
    });
    let grants = out_of_scope_grants.map(|grant| format!("--grant {grant}"));
    let hosts = spec.hosts.iter().map(|host| format!("--host {host}"));
    let labels = labels.iter().map(|(key, value)| format!("--require-label {key}={value}"));
    let pools = spec.pools.named_pools().into_iter().filter(|pool| *pool != DEFAULT_POOL);
    let function = spec.pools.function.map(|function| format!("--pool-function {function}"));
    grants
        .chain(hosts)
        .chain(labels)
        .chain(pools.map(|pool| format!("--pool {pool}")))
        .chain(function)
        .collect()
}
