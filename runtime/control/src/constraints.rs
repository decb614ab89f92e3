//! The nodes that may store and own each pool's shards.

use shardloom_protocol::layout::PoolLayout;
use shardloom_sharding::change::Change;
use shardloom_sharding::plan::{Constraints, Groups};

use crate::exclusions::{Exclusions, Labels, LabelsError, RequiredLabel, check_label_limits};
use crate::member::{Member, MembershipState};
use crate::outcome::ControlRejection;
use crate::state::ControlState;

impl ControlState {
    /// Returns the labels that the workloads in a pool require of its owners.
    pub fn required_in<'a>(&'a self, pool: &'a str) -> impl Iterator<Item = RequiredLabel<'a>> {
        self.required_among(&self.exclusions, pool)
    }

    /// A workload that is about to be restored counts in every pool.
    fn required_among<'a>(
        &'a self,
        exclusions: &'a Exclusions,
        pool: &'a str,
    ) -> impl Iterator<Item = RequiredLabel<'a>> {
        exclusions.required().filter(move |label| {
            self.workloads
                .get(label.workload)
                .is_none_or(|workload| workload.current.spec.pools.may_use(pool))
        })
    }

    /// Returns the required labels that keep a member from owning shards in a pool that it belongs to.
    pub fn missing_labels<'a>(&'a self, member: &'a Member) -> Vec<RequiredLabel<'a>> {
        let is_relevant = |label: &RequiredLabel<'_>| {
            let Some(workload) = self.workloads.get(label.workload) else { return false };
            let layout = &workload.current.spec.pools;
            self.pools.iter().any(|(name, pool)| layout.may_use(name) && pool.admits(&member.labels))
        };
        self.exclusions
            .required()
            .filter(|label| !label.is_among(&member.labels))
            .filter(is_relevant)
            .collect()
    }

    /// Returns the planner's constraints.
    pub fn groups(&self) -> Groups {
        let nodes = |lacks: &dyn Fn(&Labels) -> bool| {
            self.members.values().filter(|member| lacks(&member.labels)).map(|member| member.node).collect()
        };
        Groups::new(self.pools.iter().flat_map(|(name, pool)| {
            let required = Vec::from_iter(self.required_in(name));
            let constraints = Constraints {
                outside: nodes(&|labels| !pool.admits(labels)),
                ineligible: nodes(&|labels| {
                    pool.admits(labels) && !required.iter().all(|label| label.is_among(labels))
                }),
                replicas: pool.replicas.filter(|replicas| *replicas != self.settings.replicas()),
            };
            pool.ranges().iter().map(move |range| (range.clone(), constraints.clone()))
        }))
    }

    /// Returns whether a change gives ownership and replicas only to nodes with the labels of the shard's
    /// pool. Every proposal and repair passes this check when it is applied.
    pub(crate) fn stays_in_pool(&self, change: &Change) -> bool {
        let Some((_, pool)) = self.pools.of_shard(change.shard).filter(|(_, pool)| !pool.labels.is_empty())
        else {
            return true;
        };
        let mut additions = change.additions(self.shards.committed());
        additions.all(|node| self.members.get(&node).is_some_and(|member| pool.admits(&member.labels)))
    }

    /// Checks that each pool of `workload` would still have an active member with every required label, if
    /// it required `labels` in addition to the others' `exclusions`.
    pub(crate) fn check_required_labels(
        &self,
        exclusions: &Exclusions,
        workload: &str,
        layout: &PoolLayout,
        labels: &Labels,
    ) -> Result<(), ControlRejection> {
        check_label_limits(labels)?;
        for (name, pool) in self.pools.iter().filter(|(name, _)| layout.may_use(name)) {
            let others = self.required_among(exclusions, name).filter(|label| label.workload != workload);
            let own = labels.iter().map(|(key, value)| RequiredLabel { workload, key, value });
            let required = Vec::from_iter(others.chain(own));
            let is_eligible = |member: &Member| {
                member.standing == MembershipState::Active
                    && pool.admits(&member.labels)
                    && required.iter().all(|label| label.is_among(&member.labels))
            };
            if !self.members.values().any(is_eligible) {
                let labels = Vec::from_iter(required.iter().map(ToString::to_string)).join(", ");
                return Err(LabelsError::Nobody { labels: format!("{labels}, in pool {name}") }.into());
            }
        }
        Ok(())
    }
}
