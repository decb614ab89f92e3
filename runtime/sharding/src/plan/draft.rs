//! The planner's working copy of the map: the committed map plus the edits made so far.

use std::collections::BTreeSet;

use super::load_table::LoadTable;
use super::peers::{NO_PEER, Peer, Peers};
use super::weights::Weights;
use crate::change::{Change, Replicas};
use crate::ids::ShardId;
use crate::map::{REPLICAS_MAX, ShardMap, Slot};

/// Identifies a set of peers, regardless of their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SetKey(u128);

/// One shard's owner and replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardPlacement {
    pub(super) owner: Peer,
    set: [Peer; REPLICAS_MAX],
    count: u8,
}

impl ShardPlacement {
    /// Creates a placement with an owner and no replicas yet.
    pub(super) fn with_owner(owner: Peer) -> ShardPlacement {
        ShardPlacement { owner, set: [NO_PEER; REPLICAS_MAX], count: 0 }
    }

    /// Returns the peers that have a replica, in no particular order.
    pub(super) fn replicas(&self) -> &[Peer] {
        &self.set[..usize::from(self.count)]
    }

    /// Returns the replicas in ascending order. Edits and the map order them differently, so a search that
    /// takes the first match would otherwise find moves in the next plan that it missed in this one.
    pub(super) fn sorted_replicas(&self) -> impl Iterator<Item = Peer> + use<> {
        let (mut set, count) = (self.set, usize::from(self.count));
        set[..count].sort_unstable();
        set.into_iter().take(count)
    }

    /// Adds a replica, unless the shard already has the maximum number.
    pub(super) fn add(&mut self, peer: Peer) {
        if let Some(slot) = self.set.get_mut(usize::from(self.count)) {
            *slot = peer;
            self.count += 1;
        }
    }

    pub(super) fn replace(&mut self, from: Peer, to: Peer) {
        if let Some(slot) = self.set.iter_mut().find(|peer| **peer == from) {
            *slot = to;
        }
    }

    /// Whether the peer has a replica. `peer` must not be `NO_PEER`, which fills the unused slots.
    #[inline]
    pub(super) fn has(&self, peer: Peer) -> bool {
        debug_assert_ne!(peer, NO_PEER);
        self.set.iter().fold(false, |has, other| has | (*other == peer))
    }

    /// Returns the placement without the replica on `peer`.
    pub(super) fn without(&self, peer: Peer) -> ShardPlacement {
        let mut placement = ShardPlacement::with_owner(self.owner);
        self.replicas().iter().filter(|other| **other != peer).for_each(|other| placement.add(*other));
        placement
    }

    /// Whether both have the same owner, and the same replicas in any order.
    pub(super) fn is_equivalent(&self, other: &ShardPlacement) -> bool {
        self.owner == other.owner && self.has_same_replicas(other)
    }

    #[inline]
    pub(super) fn has_same_replicas(&self, other: &ShardPlacement) -> bool {
        self.count == other.count && self.replicas().iter().all(|peer| other.has(*peer))
    }

    #[inline]
    pub(super) fn set_key(&self) -> SetKey {
        let mut set = self.set;
        set[..usize::from(self.count)].sort_unstable();
        SetKey(set.iter().fold(0, |key, peer| (key << Peer::BITS) | u128::from(*peer)))
    }
}

/// The steps of planning, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PlanStep {
    Repair,
    Spread,
    BalanceReplicas,
    BalanceOwners,
}

/// A shard's old and new placement, and the step that caused the change.
#[derive(Clone, Copy)]
pub(super) struct PlacementChange {
    /// The step that first changed the shard.
    pub(super) step: PlanStep,
    /// The committed placement.
    pub(super) before: ShardPlacement,
    /// The planned placement.
    pub(super) after: ShardPlacement,
}

#[derive(Clone, Copy)]
struct Edit {
    shard: u32,
    placement: ShardPlacement,
    /// The first step that changed the shard, which is the reason for the change.
    step: PlanStep,
    /// The previous owner is unreachable, so the next one must already have the log.
    owner_unreachable: bool,
}

pub(super) struct Draft<'a> {
    map: &'a ShardMap,
    pub(super) peers: &'a Peers,
    /// The weights by which ownership is balanced.
    pub(super) weights: &'a Weights<'a>,
    /// The weights by which replicas are balanced.
    pub(super) replica_weights: &'a Weights<'a>,
    /// The total weight of each peer's replicas.
    pub(super) held: LoadTable,
    /// The total weight of the shards that each peer owns.
    pub(super) owner_loads: LoadTable,
    /// For each shard, the index of its edit plus one, or 0 for none.
    edit_of: Vec<u32>,
    edits: Vec<Edit>,
    moves_left: u32,
    step: PlanStep,
    /// Shards that must not be rebalanced.
    cooling_down: Option<&'a BTreeSet<ShardId>>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        map: &'a ShardMap,
        peers: &'a Peers,
        weights: &'a Weights<'a>,
        replica_weights: &'a Weights<'a>,
    ) -> Draft<'a> {
        let mut replica_loads = vec![0; peers.len()];
        let mut owner_loads = vec![0; peers.len()];
        if weights.is_uniform() && replica_weights.is_uniform() {
            for (slot, row) in map.table().iter().enumerate() {
                let peer = usize::from(peers.slot_peer(Slot(slot as u16)));
                if row.uses.held > 0 && peer < peers.len() {
                    replica_loads[peer] = u64::from(row.uses.held);
                    owner_loads[peer] = u64::from(row.uses.owned);
                }
            }
        } else {
            for (shard, row) in map.rows().iter().enumerate() {
                let replica_weight = replica_weights.get(shard as u32);
                for slot in row.slots() {
                    replica_loads[usize::from(peers.slot_peer(*slot))] += replica_weight;
                }
                if let Some(owner) = owner_loads.get_mut(usize::from(peers.slot_peer(row.owner))) {
                    *owner += weights.get(shard as u32);
                }
            }
        }
        let (mut replica_loads, mut owner_loads) =
            (LoadTable::new(replica_loads.into_iter()), LoadTable::new(owner_loads.into_iter()));
        for peer in peers.live() {
            replica_loads.set_capacity(*peer, peers.capacity(*peer));
            owner_loads.set_capacity(*peer, peers.capacity(*peer));
        }
        let edit_of = vec![0; map.shard_count() as usize];
        Draft {
            map,
            peers,
            weights,
            replica_weights,
            held: replica_loads,
            owner_loads,
            edit_of,
            edits: Vec::new(),
            moves_left: u32::MAX,
            step: PlanStep::Repair,
            cooling_down: None,
        }
    }

    /// Excludes these shards from rebalancing.
    pub(super) fn set_cooling_down(&mut self, cooling_down: &'a BTreeSet<ShardId>) {
        self.cooling_down = Some(cooling_down).filter(|cooling_down| !cooling_down.is_empty());
    }

    /// Attributes the following changes to this step.
    pub(super) fn start_step(&mut self, step: PlanStep) {
        self.step = step;
    }

    /// Allows only this many more shards to change, in addition to those that have changed already.
    pub(super) fn limit_moves(&mut self, moves_max: Option<u32>) {
        self.moves_left = moves_max.unwrap_or(u32::MAX);
    }

    pub(super) fn shard_count(&self) -> u32 {
        self.map.shard_count()
    }

    /// Whether the shard has enough replicas, all of them are live, and one of them is an eligible owner that
    /// owns it. Reads the committed map, so it applies only to shards without edits.
    #[inline]
    pub(super) fn is_healthy(&self, shard: u32, replicas: usize) -> bool {
        let row = &self.map.rows()[shard as usize];
        usize::from(row.replica_count) == replicas
            && row.owner == row.replicas[0]
            && self.peers.may_own(self.peers.slot_peer(row.owner))
            && row.slots().iter().all(|slot| self.peers.slot_is_live(*slot))
    }

    /// Returns the shard's committed placement.
    #[inline]
    pub(super) fn committed(&self, shard: u32) -> ShardPlacement {
        let row = &self.map.rows()[shard as usize];
        // Unused slots are `Slot::NONE`, which has no peer.
        let set = row.replicas.map(|slot| self.peers.slot_peer(slot));
        ShardPlacement { owner: self.peers.slot_peer(row.owner), set, count: row.replica_count }
    }

    /// Returns the shard's placement, including edits.
    #[inline]
    pub(super) fn read(&self, shard: u32) -> ShardPlacement {
        match self.edit(shard) {
            Some(edit) => edit.placement,
            None => self.committed(shard),
        }
    }

    /// Returns the shard's owner, including edits.
    #[inline]
    pub(super) fn owner(&self, shard: u32) -> Peer {
        match self.edit(shard) {
            Some(edit) => edit.placement.owner,
            None => self.peers.slot_peer(self.map.rows()[shard as usize].owner),
        }
    }

    #[inline]
    fn edit(&self, shard: u32) -> Option<&Edit> {
        let index = self.edit_of[shard as usize].checked_sub(1)?;
        self.edits.get(index as usize)
    }

    pub(super) fn is_owner_unreachable(&self, shard: u32) -> bool {
        self.edit(shard).is_some_and(|edit| edit.owner_unreachable)
    }

    /// Whether all of these shards may be rebalanced.
    pub(super) fn may_move(&self, shards: &[u32]) -> bool {
        let unedited_shards = || shards.iter().filter(|shard| self.edit_of[**shard as usize] == 0);
        let is_cooling_down = |shard: &u32| {
            self.cooling_down.is_some_and(|cooling_down| cooling_down.contains(&ShardId(*shard)))
        };
        unedited_shards().count() <= self.moves_left as usize && !unedited_shards().any(is_cooling_down)
    }

    /// Whether the shard may be copied to another node to improve the placement.
    pub(super) fn may_copy(&self, shard: u32) -> bool {
        !self.is_owner_unreachable(shard) && self.may_move(&[shard]) && self.can_recover(shard)
    }

    /// Whether enough committed replicas are reachable to recover every acknowledged write, since any
    /// majority contains a replica that has it. Otherwise the missing replicas may hold the only copies, so
    /// none is replaced and no node can take over.
    pub(super) fn can_recover(&self, shard: u32) -> bool {
        let slots = self.map.rows()[shard as usize].slots();
        let is_reachable = |slot: &&Slot| {
            self.peers.slot_is_live(**slot) || self.peers.is_reachable(self.peers.slot_peer(**slot))
        };
        slots.iter().filter(is_reachable).count() >= slots.len() - slots.len() / 2
    }

    /// Returns the shards edited so far.
    pub(super) fn edited(&self) -> Vec<u32> {
        self.edits.iter().map(|edit| edit.shard).collect()
    }

    /// Records that the shard's owner is unreachable.
    pub(super) fn set_owner_unreachable(&mut self, shard: u32) {
        let index = self.edit_of[shard as usize];
        if let Some(edit) = index.checked_sub(1).and_then(|index| self.edits.get_mut(index as usize)) {
            edit.owner_unreachable = true;
        }
    }

    /// Changes a shard's placement, and updates the loads.
    pub(super) fn write(&mut self, shard: u32, before: ShardPlacement, placement: ShardPlacement) {
        let (weight, replica_weight) = (self.weights.get(shard), self.replica_weights.get(shard));
        for peer in before.replicas().iter().filter(|peer| !placement.has(**peer)) {
            self.held.remove(*peer, replica_weight);
        }
        for peer in placement.replicas().iter().filter(|peer| !before.has(**peer)) {
            self.held.add(*peer, replica_weight);
        }
        if before.owner != placement.owner {
            if before.owner != NO_PEER {
                self.owner_loads.remove(before.owner, weight);
            }
            if placement.owner != NO_PEER {
                self.owner_loads.add(placement.owner, weight);
            }
        }
        match self.edit_of[shard as usize].checked_sub(1) {
            Some(index) => self.edits[index as usize].placement = placement,
            None => {
                self.edits.push(Edit { shard, placement, step: self.step, owner_unreachable: false });
                self.edit_of[shard as usize] = self.edits.len() as u32;
                self.moves_left = self.moves_left.saturating_sub(1);
            }
        }
    }

    /// Moves a replica. If it is the owner's, ownership goes to the least loaded replica that may own the
    /// shard, or else moves with the replica.
    pub(super) fn move_replica(&mut self, shard: u32, from: Peer, to: Peer) {
        let before = self.read(shard);
        let mut after = before;
        after.replace(from, to);
        if before.owner == from {
            after.owner = self.least_loaded_owner(after.replicas().iter().copied()).unwrap_or(to);
        }
        self.write(shard, before, after);
    }

    /// Returns the eligible owner among `peers` that owns the least relative to its capacity.
    pub(super) fn least_loaded_owner(&self, peers: impl Iterator<Item = Peer>) -> Option<Peer> {
        let eligible = peers.filter(|peer| self.peers.may_own(*peer));
        let mut least_loaded_peer: Option<(f64, Peer)> = None;
        for peer in eligible {
            let entry = (self.owner_loads.ratio_with(peer, 1), peer);
            if least_loaded_peer.is_none_or(|least_loaded_peer| entry < least_loaded_peer) {
                least_loaded_peer = Some(entry);
            }
        }
        least_loaded_peer.map(|(_, peer)| peer)
    }

    /// Counts the shard's replicas that are not in the committed map.
    pub(super) fn new_replica_count(&self, shard: u32) -> usize {
        match self.edit(shard) {
            Some(edit) => {
                let committed = self.committed(shard);
                edit.placement.replicas().iter().filter(|peer| !committed.has(**peer)).count()
            }
            None => 0,
        }
    }

    /// Returns the edits that differ from the map, as changes in ascending order of shards, each with its
    /// cause.
    pub(super) fn into_changes(mut self) -> Vec<(Change, PlacementChange)> {
        if !self.edits.is_sorted_by_key(|edit| edit.shard) {
            self.edits.sort_unstable_by_key(|edit| edit.shard);
        }
        let mut changes = Vec::with_capacity(self.edits.len());
        for edit in &self.edits {
            let committed = self.committed(edit.shard);
            let mut placement = edit.placement;
            if placement.owner == NO_PEER || placement.count == 0 {
                continue;
            }
            if placement.is_equivalent(&committed) {
                continue;
            }
            // Peers are numbered in ID order, so this is the map's canonical order: the owner, then the
            // others.
            let owner = placement.owner;
            let count = usize::from(placement.count);
            placement.set[..count].sort_unstable_by_key(|peer| (*peer != owner, *peer));
            let replicas: Replicas =
                placement.replicas().iter().map(|peer| self.peers.replica(*peer)).collect();
            let shard = ShardId(edit.shard);
            let base = self.map.epoch(shard);
            let change = Change { shard, base, owner: self.peers.replica(owner).node, replicas };
            changes.push((change, PlacementChange { step: edit.step, before: committed, after: placement }));
        }
        changes
    }
}
