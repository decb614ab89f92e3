//! The peers of a plan: the members, plus any replicas in the map that do not belong to a member.

use super::{Member, MemberStatus, Zone};
use crate::ids::Replica;
use crate::map::{ShardMap, Slot};

/// An index into [`Peers`]. Peers are sorted by replica ID.
pub(super) type Peer = u16;

/// Sentinel for "no peer".
pub(super) const NO_PEER: Peer = Peer::MAX;

pub(super) struct Peers {
    all: Vec<Member>,
    /// The zone of each peer, numbered from 0 without gaps.
    zones: Vec<u16>,
    zone_count: usize,
    live: Vec<Peer>,
    owners: Vec<Peer>,
    /// The peer for each slot of the map's replica table. `live_slots` records whether that peer is live.
    slot_peers: Vec<Peer>,
    live_slots: Vec<bool>,
    /// Whether each peer has a replica in the map.
    has_replicas: Vec<bool>,
}

impl Peers {
    pub(super) fn new(map: &ShardMap, members: &[Member]) -> Peers {
        let mut all_members = members.to_vec();
        all_members.sort_by_key(|member| member.replica);
        all_members.dedup_by_key(|member| member.replica);
        let member_count = all_members.len();
        for row in map.table().iter().filter(|row| row.uses.held > 0) {
            if all_members[..member_count]
                .binary_search_by_key(&row.replica, |member| member.replica)
                .is_err()
            {
                let (capacity, zone, status) = (0, Zone::default(), MemberStatus::Lost);
                all_members.push(Member { replica: row.replica, capacity, zone, status });
            }
        }
        // A peer index has 16 bits, far more than any cluster needs. Beyond that, members without replicas
        // are dropped.
        all_members.truncate(usize::from(NO_PEER));
        all_members.sort_by_key(|member| member.replica);
        for member in all_members.iter_mut().filter(|member| member.capacity == 0) {
            if matches!(member.status, MemberStatus::Live | MemberStatus::Ineligible) {
                member.status = MemberStatus::Draining;
            }
        }
        // An unsuitable owner is better than no owner.
        for excluded in [MemberStatus::Ineligible, MemberStatus::Quarantined] {
            if all_members.iter().all(|member| member.status != MemberStatus::Live) {
                let is_eligible = |member: &&mut Member| member.status == excluded && member.capacity > 0;
                all_members
                    .iter_mut()
                    .filter(is_eligible)
                    .for_each(|member| member.status = MemberStatus::Live);
            }
        }

        let index = |replica: &Replica| all_members.binary_search_by_key(replica, |member| member.replica);
        let of_slot: Vec<Peer> =
            map.table().iter().map(|row| index(&row.replica).map_or(NO_PEER, |at| at as Peer)).collect();
        let is_live = |peer: usize| all_members.get(peer).is_some_and(|member| is_live(member.status));
        let live_slots = of_slot.iter().map(|peer| is_live(usize::from(*peer))).collect();
        let mut has_replicas = vec![false; all_members.len()];
        for (row, peer) in map.table().iter().zip(&of_slot) {
            if let Some(has_replicas) = has_replicas.get_mut(usize::from(*peer)) {
                *has_replicas |= row.uses.held > 0;
            }
        }
        let mut names: Vec<Zone> = all_members.iter().map(|member| member.zone).collect();
        names.sort_unstable();
        names.dedup();
        let zones = all_members
            .iter()
            .map(|member| names.partition_point(|name| *name < member.zone) as u16)
            .collect();
        let all_peers = || 0..all_members.len() as Peer;
        let live = all_peers().filter(|peer| is_live(usize::from(*peer))).collect();
        let may_own = |peer: &Peer| all_members[usize::from(*peer)].status == MemberStatus::Live;
        let owners = all_peers().filter(may_own).collect();
        Peers {
            zones,
            zone_count: names.len(),
            live,
            owners,
            slot_peers: of_slot,
            live_slots,
            has_replicas,
            all: all_members,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn replica(&self, peer: Peer) -> Replica {
        self.all[usize::from(peer)].replica
    }

    pub(super) fn status(&self, peer: Peer) -> MemberStatus {
        self.all[usize::from(peer)].status
    }

    /// Whether the peer has a replica in the committed map.
    pub(super) fn has_replicas(&self, peer: Peer) -> bool {
        self.has_replicas[usize::from(peer)]
    }

    /// Whether the peer may receive new replicas.
    pub(super) fn is_live(&self, peer: Peer) -> bool {
        is_live(self.status(peer))
    }

    /// Whether the peer may own shards. Returns false for `NO_PEER`.
    pub(super) fn may_own(&self, peer: Peer) -> bool {
        self.all.get(usize::from(peer)).is_some_and(|member| member.status == MemberStatus::Live)
    }

    /// Whether `set` still has an eligible owner after its replica moves from `from` to `to`, assuming that
    /// it has one now.
    pub(super) fn keeps_owner(&self, set: &[Peer], from: Peer, to: Peer) -> bool {
        self.may_own(to)
            || !self.may_own(from)
            || set.iter().any(|other| *other != from && self.may_own(*other))
    }

    /// Whether the peer is reachable, so that its data can be copied.
    pub(super) fn is_reachable(&self, peer: Peer) -> bool {
        !matches!(self.status(peer), MemberStatus::Unreachable | MemberStatus::Lost)
    }

    pub(super) fn capacity(&self, peer: Peer) -> u64 {
        u64::from(self.all[usize::from(peer)].capacity)
    }

    pub(super) fn zone(&self, peer: Peer) -> usize {
        usize::from(self.zones[usize::from(peer)])
    }

    pub(super) fn zone_count(&self) -> usize {
        self.zone_count
    }

    /// Returns the peers that may receive new replicas, in ascending order.
    pub(super) fn live(&self) -> &[Peer] {
        &self.live
    }

    /// Returns the peers that may own shards, in ascending order.
    pub(super) fn owners(&self) -> &[Peer] {
        &self.owners
    }

    /// Returns the number of nodes that may receive new replicas.
    pub(super) fn live_nodes(&self) -> usize {
        // Two disks of the same node are adjacent in the list.
        self.live.chunk_by(|a, b| self.same_node(*a, *b)).count()
    }

    pub(super) fn same_node(&self, a: Peer, b: Peer) -> bool {
        self.replica(a).node == self.replica(b).node
    }

    /// Whether any peer in `set` is on the same node as `peer`.
    pub(super) fn shares_node(&self, peer: Peer, set: &[Peer]) -> bool {
        set.iter().any(|other| self.same_node(*other, peer))
    }

    /// Whether an unreachable or full node that has no replica in `set` could recover and receive one.
    pub(super) fn has_unavailable_candidate(&self, set: &[Peer]) -> bool {
        let is_candidate = |member: &Member| {
            matches!(member.status, MemberStatus::Unreachable | MemberStatus::Full) && member.capacity > 0
        };
        let unavailable = self.all.iter().enumerate().filter(|(_, member)| is_candidate(member));
        unavailable.map(|(peer, _)| peer as Peer).any(|peer| !self.shares_node(peer, set))
    }

    /// Counts the peers of `set` that are in `zone`.
    pub(super) fn count_in_zone(&self, zone: usize, set: &[Peer]) -> usize {
        set.iter().filter(|peer| self.zone(**peer) == zone).count()
    }

    pub(super) fn slot_peer(&self, slot: Slot) -> Peer {
        self.slot_peers.get(slot.index()).copied().unwrap_or(NO_PEER)
    }

    #[inline]
    pub(super) fn slot_is_live(&self, slot: Slot) -> bool {
        self.live_slots[slot.index()]
    }
}

fn is_live(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Live | MemberStatus::Ineligible)
}
