//! Members that must not own shards: quarantined nodes, and nodes that lack labels which workloads require.
//!
//! One workload's required labels apply to all shards of the pools that it uses. The requirement
//! belongs to the workload, not to a version, and the latest deploy sets it.
//!
//! A quarantined node keeps its replicas and its vote, and still acknowledges writes. Only an operator can
//! release it. The cause of its repeated crashes remains until someone investigates, and a node that is
//! stable while idle proves nothing.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::leader::may_be_quarantined;

use crate::member::{Member, MembershipState};

/// Maximum length of a quarantine reason: enough for a sentence or two.
pub const QUARANTINE_REASON_BYTES_MAX: usize = 512;

/// The record of a node's quarantine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineRecord {
    /// The index of the entry that quarantined the node.
    pub since: u64,
    /// A human-readable reason.
    pub reason: String,
}

/// The reason why a node could not be quarantined or released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum QuarantineError {
    #[error("node {0} is already quarantined")]
    Already(NodeId),
    #[error("node {0} is not quarantined: check its status with `shardloom nodes`")]
    NotThere(NodeId),
    /// Too few other nodes would remain.
    #[error(
        "cannot quarantine node {node}: {quarantined} of {active} active nodes would be quarantined, but \
         fewer than half are allowed. Release another node with `shardloom node release`, or add nodes"
    )]
    TooMany {
        node: NodeId,
        /// The number of nodes that would be quarantined.
        quarantined: usize,
        /// The number of active nodes.
        active: usize,
    },
    #[error("the quarantine reason must be at most {QUARANTINE_REASON_BYTES_MAX} bytes")]
    LongReason,
}

/// The reason why a workload may not require a set of labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LabelsError {
    /// No node would be eligible to own shards.
    #[error(
        "no active node has all required labels: {labels}. A shard owner needs the labels of every \
         workload in its pool. Start nodes with `--label KEY=VALUE` first"
    )]
    Nobody {
        /// All labels that would be required.
        labels: String,
    },
    /// The labels are too many or too long.
    #[error(
        "a workload or pool can require at most {REQUIRED_LABELS_MAX} labels of up to {REQUIRED_LABEL_BYTES_MAX} \
         bytes each"
    )]
    TooMuch,
}

/// Label values by key.
pub type Labels = BTreeMap<String, String>;

/// Maximum number of labels that one workload may require.
pub const REQUIRED_LABELS_MAX: usize = 16;
/// Maximum combined length of the key and value of a required label.
pub const REQUIRED_LABEL_BYTES_MAX: usize = 256;

/// The conditions that exclude members from owning shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exclusions {
    quarantined: BTreeMap<NodeId, QuarantineRecord>,
    /// The labels that each workload requires of shard owners, by workload name.
    required: BTreeMap<String, Labels>,
}

/// A label that a workload requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequiredLabel<'a> {
    pub workload: &'a str,
    pub key: &'a str,
    pub value: &'a str,
}

impl RequiredLabel<'_> {
    pub fn is_among(self, labels: &Labels) -> bool {
        labels.get(self.key).is_some_and(|value| value == self.value)
    }
}

pub(crate) fn check_label_limits(labels: &Labels) -> Result<(), LabelsError> {
    let is_within_limit =
        |(key, value): (&String, &String)| key.len() + value.len() <= REQUIRED_LABEL_BYTES_MAX;
    if labels.len() > REQUIRED_LABELS_MAX || !labels.iter().all(is_within_limit) {
        return Err(LabelsError::TooMuch);
    }
    Ok(())
}

impl fmt::Display for RequiredLabel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={} (required by {})", self.key, self.value, self.workload)
    }
}

impl Exclusions {
    /// Returns the node's quarantine record, if it is quarantined.
    pub fn quarantine(&self, node: NodeId) -> Option<&QuarantineRecord> {
        self.quarantined.get(&node)
    }

    /// Quarantines a member.
    pub(crate) fn start_quarantine(
        &mut self,
        index: u64,
        node: NodeId,
        reason: String,
        members: &BTreeMap<NodeId, Member>,
    ) -> Result<(), QuarantineError> {
        if self.quarantined.contains_key(&node) {
            return Err(QuarantineError::Already(node));
        }
        if reason.len() > QUARANTINE_REASON_BYTES_MAX {
            return Err(QuarantineError::LongReason);
        }
        let active = members.values().filter(|member| member.standing == MembershipState::Active);
        let quarantined_members = active.clone().filter(|member| self.quarantined.contains_key(&member.node));
        let (quarantined_count, active) = (quarantined_members.count() + 1, active.count());
        if !may_be_quarantined(quarantined_count, active) {
            return Err(QuarantineError::TooMany { node, quarantined: quarantined_count, active });
        }
        self.quarantined.insert(node, QuarantineRecord { since: index, reason });
        Ok(())
    }

    /// Releases a member from quarantine.
    pub(crate) fn release(&mut self, node: NodeId) -> Result<(), QuarantineError> {
        self.quarantined.remove(&node).map(drop).ok_or(QuarantineError::NotThere(node))
    }

    /// Returns the labels that a workload requires of shard owners.
    pub fn required_by(&self, workload: &str) -> Option<&Labels> {
        self.required.get(workload)
    }

    /// Returns the required labels of all workloads.
    pub fn required(&self) -> impl Iterator<Item = RequiredLabel<'_>> {
        self.required.iter().flat_map(|(workload, labels)| {
            labels.iter().map(move |(key, value)| RequiredLabel { workload, key, value })
        })
    }

    /// Sets a workload's required labels. Pass an empty set when the workload is undeployed.
    pub(crate) fn set_required_labels(&mut self, workload: &str, labels: Labels) {
        match labels.is_empty() {
            true => drop(self.required.remove(workload)),
            false => drop(self.required.insert(workload.to_owned(), labels)),
        }
    }

    /// Drops the record of a removed member.
    pub(crate) fn remove_member(&mut self, node: NodeId) {
        self.quarantined.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_protocol::workload::WorkloadSpec;
    use shardloom_sharding::ids::Term;

    use super::*;
    use crate::operations::{
        self, BootstrapConfig, DeployOnLabels, DeployWorkload, Release, RemoveMember, RemoveWorkload,
    };
    use crate::{Author, ControlCommand, ControlOutcome, ControlRejection, ControlState, Event};

    /// Returns a cluster of `nodes` members, numbered from 1.
    fn cluster(nodes: u64) -> Option<ControlState> {
        let mut state = None;
        let bootstrap = ControlCommand::Found(Box::new(BootstrapConfig::example()));
        ControlState::apply(&mut state, 1, Term(1), bootstrap).0.unwrap();
        let cluster = state.as_mut().unwrap();
        for node in 2..=nodes {
            let member = Member { node: NodeId(node), ..cluster.founding.founder.clone() };
            cluster.members.insert(member.node, member);
        }
        if let Some(state) = &mut state {
            state.level = crate::level::LEVEL;
        }
        state
    }

    fn apply(
        state: &mut Option<ControlState>,
        index: u64,
        command: ControlCommand,
    ) -> Result<ControlOutcome, ControlRejection> {
        ControlState::apply(state, index, Term(1), command.by(Author::Token("ci".into()))).0
    }

    fn quarantine(node: u64) -> ControlCommand {
        ControlCommand::Quarantine(operations::Quarantine {
            node: NodeId(node),
            reason: "it ends again and again".into(),
        })
    }

    #[test]
    fn quarantine_lasts_until_release_or_removal() {
        let mut state = cluster(5);
        apply(&mut state, 2, quarantine(3)).unwrap();
        apply(&mut state, 3, quarantine(4)).unwrap();
        let record = |state: &Option<ControlState>, node| {
            let quarantine = state.as_ref().unwrap().exclusions.quarantine(NodeId(node)).cloned();
            quarantine.map(|quarantine| (quarantine.since, quarantine.reason))
        };
        assert_eq!(record(&state, 3), Some((2, "it ends again and again".into())));
        apply(&mut state, 4, ControlCommand::Release(Release { node: NodeId(3) })).unwrap();
        apply(&mut state, 5, ControlCommand::RemoveMember(RemoveMember { node: NodeId(4), force: false }))
            .unwrap();
        assert_eq!((record(&state, 3), record(&state, 4)), (None, None));
        let state = state.unwrap();
        let events = state.events.after(1, usize::MAX).events;
        let reason = "it ends again and again".to_owned();
        assert_eq!(events[0], (2, Event::NodeQuarantined { node: NodeId(3), reason }));
        assert_eq!(events[2], (4, Event::NodeReleased { node: NodeId(3) }));
        let audit: Vec<_> = state.audit.after(1).map(|entry| entry.what.clone()).collect();
        assert_eq!(audit[0], "quarantine node 0000000000000003: it ends again and again");
        assert_eq!(audit[2], "release node 0000000000000003 from quarantine");
    }

    #[test]
    fn only_minority_can_be_quarantined() {
        let rejection = |outcome: Result<ControlOutcome, ControlRejection>| outcome.unwrap_err().to_string();
        let mut state = cluster(2);
        assert!(rejection(apply(&mut state, 2, quarantine(1))).contains("1 of 2 active nodes"));
        let mut state = cluster(3);
        apply(&mut state, 2, quarantine(1)).unwrap();
        assert!(rejection(apply(&mut state, 3, quarantine(2))).contains("2 of 3 active nodes"));
        assert!(rejection(apply(&mut state, 4, quarantine(1))).contains("already"));
        assert!(rejection(apply(&mut state, 5, quarantine(9))).contains("no node"));
        let release = |node| ControlCommand::Release(Release { node: NodeId(node) });
        assert!(rejection(apply(&mut state, 6, release(2))).contains("not quarantined"));
        let long_reason_command =
            ControlCommand::Quarantine(operations::Quarantine { node: NodeId(2), reason: "x".repeat(513) });
        apply(&mut state, 7, release(1)).unwrap();
        assert!(rejection(apply(&mut state, 8, long_reason_command)).contains("512 bytes"));
    }

    #[test]
    fn latest_deploy_sets_required_labels() {
        let mut state = cluster(3);
        let label = |key: &str, value: &str| Labels::from([(key.to_owned(), value.to_owned())]);
        state.as_mut().unwrap().members.get_mut(&NodeId(2)).unwrap().labels = label("disk", "nvme");
        let spec = WorkloadSpec::new(Digest([1; 32]));
        let deploy = |name: &str, replaces, labels| {
            ControlCommand::DeployOnLabels(DeployOnLabels {
                name: name.into(),
                spec: Box::new(spec.clone()),
                replaces,
                labels,
            })
        };
        let ineligible = |state: &Option<ControlState>| {
            let state = state.as_ref().unwrap();
            let lacks_labels = |member: &&Member| !state.missing_labels(member).is_empty();
            state.members.values().filter(lacks_labels).map(|member| member.node.0).collect::<Vec<_>>()
        };
        let rejection = apply(&mut state, 2, deploy("w", 0, label("disk", "tape"))).unwrap_err().to_string();
        assert!(
            rejection.contains("disk=tape (required by w)") && ineligible(&state).is_empty(),
            "{rejection}"
        );
        assert!(!state.as_ref().unwrap().workloads.contains_key("w"), "it is not deployed either");
        apply(&mut state, 3, deploy("w", 0, label("disk", "nvme"))).unwrap();
        assert_eq!(ineligible(&state), [1, 3]);
        // No node has the labels of both workloads.
        apply(&mut state, 4, deploy("x", 0, label("disk", "ssd"))).unwrap_err();
        let plain_deploy = |replaces| {
            ControlCommand::DeployWorkload(DeployWorkload { name: "w".into(), spec: spec.clone(), replaces })
        };
        apply(&mut state, 5, plain_deploy(9)).unwrap_err();
        assert_eq!(ineligible(&state), [1, 3], "that deploy was refused");
        apply(&mut state, 6, plain_deploy(3)).unwrap();
        assert!(ineligible(&state).is_empty(), "it asks for nothing any more");
        apply(&mut state, 7, deploy("w", 6, label("disk", "nvme"))).unwrap();
        apply(&mut state, 8, ControlCommand::RemoveWorkload(RemoveWorkload { name: "w".into() })).unwrap();
        assert!(ineligible(&state).is_empty(), "it is gone");
    }
}
