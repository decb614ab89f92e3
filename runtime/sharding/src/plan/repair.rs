//! Replaces lost replicas and unreachable owners.

use super::draft::{Draft, ShardPlacement};
use super::peers::{NO_PEER, Peer};
use super::picker::Picker;
use super::replica_sets::ReplicaSets;
use super::{MemberStatus, shares};

/// Gives every shard an owner and `target_replicas` replicas, as far as the members allow.
pub(super) fn repair(draft: &mut Draft<'_>, target_replicas: usize, threshold_percent: u32) {
    let achievable = target_replicas.min(draft.peers.live_nodes());
    let degraded_shards: Vec<u32> =
        (0..draft.shard_count()).filter(|shard| !draft.is_healthy(*shard, achievable)).collect();
    if degraded_shards.is_empty() {
        return;
    }
    let incomplete = degraded_shards.iter().copied();
    let incomplete: Vec<u32> =
        incomplete.filter(|shard| needs_replicas(draft, *shard, target_replicas)).collect();
    let new_replicas = choose_replicas(draft, incomplete, target_replicas, threshold_percent);
    for shard in draft.weights.heaviest_first(degraded_shards) {
        let before = draft.committed(shard);
        let mut after = new_replicas.get(shard as usize).copied().flatten().unwrap_or(before);
        after.owner = choose_owner(draft, before, after);
        if !after.is_equivalent(&before) {
            draft.write(shard, before, after);
            if before.owner != NO_PEER && !draft.peers.is_reachable(before.owner) {
                draft.set_owner_unreachable(shard);
            }
        }
    }
}

/// Whether the shard's replicas should change and can.
fn needs_replicas(draft: &Draft<'_>, shard: u32, target_replicas: usize) -> bool {
    let (peers, placement) = (draft.peers, draft.committed(shard));
    let set = placement.replicas();
    let is_complete = set.len() == target_replicas
        && set.iter().all(|peer| keeps_replicas(peers.status(*peer)))
        && set.iter().any(|peer| peers.may_own(*peer));
    !is_complete && draft.can_recover(shard)
}

/// Chooses the replicas of `shards`, one bundle at a time. The result is indexed by shard, and is empty if
/// there are no shards.
fn choose_replicas(
    draft: &Draft<'_>,
    shards: Vec<u32>,
    target_replicas: usize,
    threshold_percent: u32,
) -> Vec<Option<ShardPlacement>> {
    if shards.is_empty() {
        return Vec::new();
    }
    let total = draft.replica_weights.total();
    let shares = shares::replica_shares(
        draft.peers,
        total.saturating_mul(target_replicas as u64),
        total,
        target_replicas,
    );
    let mut sets = ReplicaSets::new(draft, target_replicas);
    let mean = (total as f64 / f64::from(draft.shard_count())).max(sets.bundle_weight());
    let mut picker = Picker::new(draft.peers, &shares, |peer| draft.held.load(peer), mean);
    let mut bundles = sets.bundles(draft, shards);
    bundles.sort_by_key(|bundle| std::cmp::Reverse(bundle.weight));
    let mut placements = vec![None; draft.shard_count() as usize];
    for bundle in bundles {
        let (before, weight) = (draft.committed(bundle.shards[0]), bundle.weight);
        let after = if before.replicas().is_empty() {
            initial_placement(draft, &mut picker, weight, target_replicas)
        } else {
            let mut after = retained_replicas(draft, &mut picker, weight, before, target_replicas);
            if after.replicas().len() + 1 == target_replicas {
                let retained = after;
                let completions = sets.completions(retained.replicas());
                let candidates = completions.filter(|(_, set_weight)| sets.may_merge(set_weight + weight));
                let candidates = candidates.map(|(peer, _)| peer);
                if let Some(peer) =
                    picker.pick_among(candidates, retained.replicas(), weight, threshold_percent)
                {
                    after.add(peer);
                }
            }
            add_replicas(draft, &mut picker, weight, before, after, target_replicas)
        };
        sets.record_move(&bundle.shards, after);
        bundle.shards.iter().for_each(|shard| placements[*shard as usize] = Some(after));
    }
    placements
}

/// Chooses the replicas of new shards.
fn initial_placement(
    draft: &Draft<'_>,
    picker: &mut Picker<'_>,
    weight: u64,
    target_replicas: usize,
) -> ShardPlacement {
    let mut after = ShardPlacement::with_owner(NO_PEER);
    for _ in 0..target_replicas {
        let Some(peer) = picker.pick(after.replicas(), weight) else { break };
        after.add(peer);
    }
    with_eligible_owner(draft, picker, weight, after)
}

/// Returns the placement without its lost, draining and surplus replicas.
fn retained_replicas(
    draft: &Draft<'_>,
    picker: &mut Picker<'_>,
    weight: u64,
    before: ShardPlacement,
    target_replicas: usize,
) -> ShardPlacement {
    let peers = draft.peers;
    let mut after = ShardPlacement::with_owner(before.owner);
    let keeps_replica = |peer: &&Peer| keeps_replicas(peers.status(**peer));
    let mut remaining = before.replicas().iter().filter(keeps_replica).count();
    let mut dropped_peers = Vec::new();
    while remaining > target_replicas {
        let Some(peer) = choose_surplus_replica(draft, picker, before, &dropped_peers) else { break };
        picker.release(peer, weight);
        dropped_peers.push(peer);
        remaining -= 1;
    }
    for peer in before.replicas().iter().filter(keeps_replica).filter(|peer| !dropped_peers.contains(peer)) {
        after.add(*peer);
    }
    after
}

/// Completes `after`, which has the replicas that are retained from `before`.
fn add_replicas(
    draft: &Draft<'_>,
    picker: &mut Picker<'_>,
    weight: u64,
    before: ShardPlacement,
    mut after: ShardPlacement,
    target_replicas: usize,
) -> ShardPlacement {
    let peers = draft.peers;
    while after.replicas().len() < target_replicas {
        match picker.pick(after.replicas(), weight) {
            Some(peer) => after.add(peer),
            None => break,
        }
    }
    let mut after = with_eligible_owner(draft, picker, weight, after);
    // The shard may shrink to the number of remaining nodes. But an unreachable or full node counts neither
    // as a replacement for a draining node nor as removed.
    let is_writable = |peer: &Peer| peers.is_reachable(*peer) && peers.status(*peer) != MemberStatus::Full;
    let all_available =
        after.replicas().iter().all(is_writable) && !peers.has_unavailable_candidate(after.replicas());
    if !after.replicas().is_empty() && all_available {
        return after;
    }
    let draining_peers =
        before.replicas().iter().filter(|peer| peers.status(**peer) == MemberStatus::Draining);
    for peer in draining_peers {
        if after.replicas().len() < target_replicas && !peers.shares_node(*peer, after.replicas()) {
            after.add(*peer);
        }
    }
    after
}

/// Ensures that the placement has a replica that may own the shard. If it has none, replaces an ineligible
/// replica, preferably not the owner's.
fn with_eligible_owner(
    draft: &Draft<'_>,
    picker: &mut Picker<'_>,
    weight: u64,
    placement: ShardPlacement,
) -> ShardPlacement {
    let peers = draft.peers;
    let set = placement.replicas();
    if set.iter().any(|peer| peers.may_own(*peer)) {
        return placement;
    }
    let ineligible = set.iter().copied().filter(|peer| {
        matches!(
            peers.status(*peer),
            MemberStatus::Ineligible | MemberStatus::Quarantined | MemberStatus::Full
        )
    });
    let Some(from) = ineligible.max_by_key(|peer| (*peer != placement.owner, *peer)) else {
        return placement;
    };
    let Some(to) = picker.pick_owner(set, weight) else { return placement };
    picker.release(from, weight);
    let mut after = placement;
    after.replace(from, to);
    after
}

fn keeps_replicas(status: MemberStatus) -> bool {
    !matches!(status, MemberStatus::Draining | MemberStatus::Lost)
}

/// Chooses the replica to remove when there are too many. Prefers one on an unreachable, full or quarantined
/// node, then one that shares its zone, then the one on the most loaded node.
fn choose_surplus_replica(
    draft: &Draft<'_>,
    picker: &Picker<'_>,
    placement: ShardPlacement,
    dropped_peers: &[Peer],
) -> Option<Peer> {
    let peers = draft.peers;
    let keeps_replica = |peer: &Peer| keeps_replicas(peers.status(*peer));
    let set: Vec<Peer> = placement
        .replicas()
        .iter()
        .copied()
        .filter(keeps_replica)
        .filter(|peer| !dropped_peers.contains(peer))
        .collect();
    let rank = |peer: &Peer| {
        let is_not_live = !peers.is_live(*peer);
        (is_not_live, peers.count_in_zone(peers.zone(*peer), &set), picker.ratio(*peer), *peer)
    };
    let eligible_owners = set.iter().filter(|peer| peers.may_own(**peer)).count();
    let candidates = set.iter().copied().filter(|peer| match peers.may_own(*peer) {
        true => *peer != placement.owner && eligible_owners > 1,
        false => true,
    });
    candidates.max_by(|a, b| {
        let (a, b) = (rank(a), rank(b));
        a.0.cmp(&b.0).then(a.1.cmp(&b.1)).then(a.2.total_cmp(&b.2)).then(a.3.cmp(&b.3))
    })
}

/// Chooses the next owner. Prefers the current owner if it is eligible, then an eligible node that has the
/// log, then one that will receive it. If no replica is eligible, picks a reachable one, or else keeps the
/// current owner.
fn choose_owner(draft: &Draft<'_>, before: ShardPlacement, after: ShardPlacement) -> Peer {
    let peers = draft.peers;
    if before.owner != NO_PEER && peers.may_own(before.owner) && after.has(before.owner) {
        return before.owner;
    }
    let with_log = after.replicas().iter().copied().filter(|peer| before.has(*peer));
    draft
        .least_loaded_owner(with_log)
        .or_else(|| draft.least_loaded_owner(after.replicas().iter().copied()))
        .or_else(|| {
            let reachable = after.replicas().iter().copied().filter(|peer| peers.is_reachable(*peer));
            reachable.min_by_key(|peer| (*peer != before.owner, *peer))
        })
        .unwrap_or(before.owner)
}
