//! A cluster model for planner tests: members that join and leave, and the shard map that the plans produce.

use std::collections::BTreeSet;

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{DiskId, Epoch, NodeId, Replica, ShardId};
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Zone, plan_with_reasons};

pub(crate) struct PlannerFixture {
    pub(crate) map: ShardMap,
    pub(crate) members: Vec<Member>,
    pub(crate) weights: Vec<u32>,
    pub(crate) sizes_mib: Option<Vec<u32>>,
    pub(crate) settings: PlanSettings,
    epoch: u64,
    ids_issued: u64,
}

impl PlannerFixture {
    pub(crate) fn new(shard_count: u32, replicas: u8) -> PlannerFixture {
        PlannerFixture {
            map: ShardMap::new(shard_count),
            members: Vec::new(),
            weights: Vec::new(),
            sizes_mib: Some(Vec::new()),
            settings: PlanSettings { replicas, threshold_percent: 0, moves_max: None },
            epoch: 0,
            ids_issued: 0,
        }
    }

    /// Returns a unique, random-looking ID.
    fn next_id(&mut self) -> u64 {
        self.ids_issued += 1;
        self.ids_issued.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17)
    }

    pub(crate) fn join(&mut self, capacity: u32, zone: u32) {
        let replica = Replica { node: NodeId(self.next_id()), disk: DiskId(self.next_id()) };
        self.members.push(Member { replica, capacity, zone: Zone(zone), status: MemberStatus::Live });
    }

    pub(crate) fn join_many(&mut self, counters: usize) {
        (0..counters).for_each(|_| self.join(1, 0));
    }

    pub(crate) fn set_status(&mut self, member: usize, status: MemberStatus) {
        self.members[member].status = status;
    }

    /// Replaces the member's disk with an empty one.
    pub(crate) fn wipe(&mut self, member: usize) {
        self.members[member].replica.disk = DiskId(self.next_id());
    }

    pub(crate) fn plan(&self) -> Vec<Change> {
        let (sizes_mib, cooling_down) = (self.sizes_mib.as_deref(), BTreeSet::new());
        let planned = plan_with_reasons(
            &self.map,
            &self.members,
            &self.weights,
            sizes_mib,
            &self.settings,
            &cooling_down,
        );
        planned.into_iter().map(|planned| planned.change).collect()
    }

    pub(crate) fn apply(&mut self, changes: &[Change]) {
        self.epoch += 1;
        for change in changes {
            assert_eq!(change.base, self.map.epoch(change.shard), "a change builds on what is committed");
            let epoch = Epoch(self.epoch);
            self.map.assign(change.shard, epoch, Some(change.owner), &change.replicas).unwrap();
        }
    }

    /// Plans and applies until the plan is empty, and returns all changes. Panics if that takes more than
    /// `rounds_max` rounds.
    pub(crate) fn settle(&mut self, rounds_max: usize) -> Vec<Change> {
        let mut all_changes = Vec::new();
        for _ in 0..rounds_max {
            let changes = self.plan();
            self.apply(&changes);
            all_changes.extend(changes);
        }
        let remaining = self.plan();
        assert!(
            remaining.is_empty(),
            "{} changes after {rounds_max} rounds: {:?}",
            remaining.len(),
            remaining.first()
        );
        all_changes
    }

    /// Settles the cluster, and returns the number of replicas that were copied.
    pub(crate) fn settle_counting_copies(&mut self) -> usize {
        let mut copies = 0;
        for _ in 0..2 {
            let changes = self.plan();
            for change in &changes {
                let is_new = |new: &&Replica| self.map.replicas(change.shard).all(|old| old != **new);
                copies += change.replicas.iter().filter(is_new).count();
            }
            self.apply(&changes);
        }
        self.settle(0);
        copies
    }

    /// Returns the effective status of the member that stores `replica`. A replica without a member is
    /// considered lost.
    pub(crate) fn status(&self, replica: Replica) -> MemberStatus {
        let member = self.members.iter().find(|member| member.replica == replica);
        member.map_or(MemberStatus::Lost, |member| self.effective_status(member))
    }

    fn effective_status(&self, member: &Member) -> MemberStatus {
        let any_has = |status: MemberStatus| {
            self.members.iter().any(|member| member.status == status && member.capacity > 0)
        };
        match member.status {
            MemberStatus::Live | MemberStatus::Ineligible if member.capacity == 0 => MemberStatus::Draining,
            MemberStatus::Ineligible if !any_has(MemberStatus::Live) => MemberStatus::Live,
            MemberStatus::Quarantined
                if member.capacity > 0
                    && !any_has(MemberStatus::Live)
                    && !any_has(MemberStatus::Ineligible) =>
            {
                MemberStatus::Live
            }
            status => status,
        }
    }

    /// Returns the number of members that accept new replicas.
    pub(crate) fn eligible_count(&self) -> usize {
        let is_eligible = |status| matches!(status, MemberStatus::Live | MemberStatus::Ineligible);
        self.members.iter().filter(|member| is_eligible(self.status(member.replica))).count()
    }

    pub(crate) fn live_count(&self) -> usize {
        self.members.iter().filter(|member| self.status(member.replica) == MemberStatus::Live).count()
    }

    /// Returns whether enough of a shard's replicas are reachable to recover every acknowledged write.
    pub(crate) fn can_recover(&self, map: &ShardMap, shard: ShardId) -> bool {
        let is_reachable =
            |replica| !matches!(self.status(replica), MemberStatus::Unreachable | MemberStatus::Lost);
        let replicas = map.replicas(shard).len();
        map.replicas(shard).filter(|replica| is_reachable(*replica)).count() >= replicas - replicas / 2
    }

    pub(crate) fn weight(&self, shard: ShardId) -> u64 {
        u64::from(self.weights.get(shard.index()).copied().unwrap_or(1).max(1))
    }

    /// Returns, for each live member, the weight of the shards it owns and the weight of its replicas.
    pub(crate) fn loads(&self) -> Vec<(u64, u64)> {
        let live = self.members.iter().filter(|member| self.status(member.replica) == MemberStatus::Live);
        let load = |member: &Member| {
            let mut load = (0, 0);
            for shard in self.map.shards() {
                let weight = self.weight(shard);
                load.0 += if self.map.owner_replica(shard) == Some(member.replica) { weight } else { 0 };
                load.1 += if self.map.replicas(shard).any(|replica| replica == member.replica) {
                    weight
                } else {
                    0
                };
            }
            load
        };
        live.map(load).collect()
    }
}
