//! Tracks shards that were recently rebalanced. Until `cool_down` has passed, they move only to restore
//! owners and replicas.
//!
//! While members and weights stay the same, no shard moves back and forth, because every move lowers the same
//! cost. A cooldown therefore takes effect only when the weights change after the move, which lets
//! rebalancing in progress finish. It ends early when a member joins, leaves, becomes unreachable or returns,
//! because the load then has to be rebalanced, and when an operator changes the weigher. A new leader starts
//! without cooldowns, so it can finish its predecessor's work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ids::{Replica, ShardId};
use crate::plan::{Member, MemberStatus, Zone};

use super::super::timing::Time;

/// The properties of a member that the balance depends on.
type MemberKey = (Replica, u32, Zone, MemberStatus);

/// The time at which each shard was last rebalanced.
#[derive(Clone, Debug, Default)]
pub(super) struct Cooldowns {
    /// Shards moved under the current weights. They may move again, so that rebalancing can finish.
    moved_at: BTreeMap<ShardId, Time>,
    /// Shards moved under earlier weights.
    cooling_down: BTreeMap<ShardId, Time>,
    member_keys: Vec<MemberKey>,
}

impl Cooldowns {
    /// Updates the members. Any change ends all cooldowns.
    pub(super) fn update_members(&mut self, members: &[Member]) {
        let to_key = |member: &Member| (member.replica, member.capacity, member.zone, member.status);
        let mut keys: Vec<MemberKey> = members.iter().map(to_key).collect();
        keys.sort_unstable_by_key(|(replica, ..)| *replica);
        if keys != self.member_keys {
            self.member_keys = keys;
            self.end_all();
        }
    }

    pub(super) fn end_all(&mut self) {
        self.moved_at.clear();
        self.cooling_down.clear();
    }

    /// Records that a shard has been rebalanced.
    pub(super) fn record_move(&mut self, shard: ShardId, now: Time) {
        self.moved_at.insert(shard, now);
    }

    /// Starts the cooldown of all moved shards, because the weights or the sizes have changed.
    pub(super) fn handle_new_weights(&mut self) {
        self.cooling_down.append(&mut self.moved_at);
    }

    /// Returns the shards that are cooling down, and drops expired entries.
    pub(super) fn active(&mut self, now: Time, cool_down: Duration) -> BTreeSet<ShardId> {
        self.moved_at.retain(|_, moved_at| now.since(*moved_at) < cool_down);
        self.cooling_down.retain(|_, moved_at| now.since(*moved_at) < cool_down);
        self.cooling_down.keys().copied().collect()
    }

    #[cfg(test)]
    fn count(&self) -> usize {
        self.cooling_down.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DiskId, NodeId};

    fn member(node: u64, status: MemberStatus) -> Member {
        let replica = Replica { node: NodeId(node), disk: DiskId(node + 100) };
        Member { replica, capacity: 100, zone: Zone(0), status }
    }

    #[test]
    fn cooldown_expires_on_time() {
        let mut cooldowns = Cooldowns::default();
        let cool_down = Duration::from_secs(300);
        cooldowns.record_move(ShardId(7), Time(0));
        cooldowns.record_move(ShardId(8), Time(0) + Duration::from_secs(10));
        assert!(
            cooldowns.active(Time(1), cool_down).is_empty(),
            "a rebalance continues while the weights are unchanged"
        );
        cooldowns.handle_new_weights();
        let active_after = |cooldowns: &mut Cooldowns, seconds| {
            let cooling_down = cooldowns.active(Time(0) + Duration::from_secs(seconds), cool_down);
            cooling_down.into_iter().map(|shard| shard.0).collect::<Vec<_>>()
        };
        assert_eq!(active_after(&mut cooldowns, 299), [7, 8]);
        assert_eq!(active_after(&mut cooldowns, 300), [8]);
        assert_eq!(active_after(&mut cooldowns, 310), [0; 0]);
    }

    #[test]
    fn only_member_changes_end_cooldowns() {
        let mut cooldowns = Cooldowns::default();
        let (first_member, second_member) = (member(1, MemberStatus::Live), member(2, MemberStatus::Live));
        cooldowns.update_members(&[first_member, second_member]);
        cooldowns.record_move(ShardId(7), Time(0));
        cooldowns.handle_new_weights();
        cooldowns.update_members(&[second_member, first_member]);
        assert_eq!(cooldowns.count(), 1);
        cooldowns.update_members(&[first_member, member(2, MemberStatus::Unreachable)]);
        assert_eq!(cooldowns.count(), 0);
    }
}
