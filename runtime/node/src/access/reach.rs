//! How far a token reaches that is for some workloads: to no others, neither by an operation nor by what a
//! deploy asks for.

use std::collections::BTreeSet;
use std::fmt;

use shardloom_control::{AccessToken, Labels, TokenLimits};
use shardloom_protocol::grant::Grant;
use shardloom_protocol::workload::WorkloadSpec;

use super::{Act, Allowed, Refusal, Who};

/// What an operation of the API is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// This workload.
    Workload(String),
    /// The whole cluster.
    Cluster,
    /// Nothing that a token could be kept from which is for some workloads.
    Shared,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Workload(name) => write!(f, "the workload {name}"),
            Target::Cluster | Target::Shared => f.write_str("the whole cluster"),
        }
    }
}

/// Checks that a token is for that.
///
/// # Errors
/// It is for other workloads.
pub(super) fn is_for((name, token): (&str, &AccessToken), target: &Target) -> Result<(), Refusal> {
    match target {
        Target::Workload(workload) => is_for_workload((name, token), workload),
        Target::Cluster if !token.limits.has_cluster() => {
            Err(elsewhere(name, &token.limits, Target::Cluster))
        }
        Target::Cluster | Target::Shared => Ok(()),
    }
}

/// The same for a workload.
pub(super) fn is_for_workload((name, token): (&str, &AccessToken), workload: &str) -> Result<(), Refusal> {
    if token.limits.has(workload) {
        return Ok(());
    }
    Err(elsewhere(name, &token.limits, Target::Workload(workload.to_owned())))
}

fn elsewhere(name: &str, limits: &TokenLimits, asked: Target) -> Refusal {
    Refusal::Elsewhere { name: name.to_owned(), workloads: limits.named(), asked }
}

/// What a version is deployed with: its specification, and what its name asks of the owners of shards.
pub(super) type Deployed<'a> = (&'a WorkloadSpec, &'a Labels);

impl Allowed<Act> {
    /// Whether whoever does it may do the same with this workload.
    pub fn has(&self, workload: &str) -> bool {
        self.limits().is_none_or(|limits| limits.has(workload))
    }

    /// What bounds whoever does it beside a role; nothing for nodes.
    pub fn limits(&self) -> Option<&TokenLimits> {
        match &self.who {
            Who::Token { limits, .. } => Some(limits),
            Who::Nobody | Who::Subject(_) | Who::Vouched(_) | Who::Node(_) => None,
        }
    }

    /// Checks that a version asks for nothing beyond the workloads that its deployer's token is for. What is
    /// deployed `before` has was asked for by somebody who could.
    ///
    /// # Errors
    /// It does.
    pub fn may_ask(&self, before: Option<Deployed<'_>>, after: Deployed<'_>) -> Result<(), Refusal> {
        let Who::Token { name, limits, .. } = &self.who else { return Ok(()) };
        if limits.has_cluster() {
            return Ok(());
        }
        let had = before.map(|before| beyond(limits, before)).unwrap_or_default();
        let asks = beyond(limits, after).into_iter().filter(|asked| !had.contains(asked));
        match asks.collect::<Vec<String>>() {
            asks if asks.is_empty() => Ok(()),
            asks => {
                Err(Refusal::Beyond { name: name.clone(), workloads: limits.named(), asks: asks.join(" ") })
            }
        }
    }
}

/// What of a deploy others notice than these workloads, by its flags.
fn beyond(limits: &TokenLimits, (spec, labels): Deployed<'_>) -> BTreeSet<String> {
    let others = spec.grants.iter().filter(|grant| match grant {
        Grant::Call { workload } | Grant::Ask { workload } => !limits.has(workload),
        Grant::Http { .. } => false,
    });
    let grants = others.map(|grant| format!("--grant {grant}"));
    let hosts = spec.hosts.iter().map(|host| format!("--host {host}"));
    let labels = labels.iter().map(|(key, value)| format!("--require-label {key}={value}"));
    grants.chain(hosts).chain(labels).collect()
}
