//! Separates replicas of one shard that share a zone unnecessarily.

use super::draft::{Draft, ShardPlacement};
use super::peers::{Peer, Peers};
use super::replica_sets::{Bundle, ReplicaSets};

/// Moves replicas into emptier zones, one at a time, until every shard is spread as evenly as the zones
/// allow.
pub(super) fn spread(draft: &mut Draft<'_>, target_replicas: usize) {
    let peers = draft.peers;
    if peers.zone_count() < 2 {
        return;
    }
    let mut zone_sizes = vec![0; peers.zone_count()];
    peers.live().iter().for_each(|peer| zone_sizes[peers.zone(*peer)] += 1);
    let crowded_shards: Vec<u32> = (0..draft.shard_count())
        .filter(|shard| has_emptier_zone(peers, &zone_sizes, draft.read(*shard).replicas()))
        .filter(|shard| draft.may_copy(*shard))
        .collect();
    if crowded_shards.is_empty() {
        return;
    }
    for Bundle { mut shards, .. } in ReplicaSets::new(draft, target_replicas).bundles(draft, crowded_shards) {
        while let Some((from, to)) = shards.first().and_then(|shard| best_move(draft, draft.read(*shard))) {
            shards.retain(|shard| {
                let may_move = draft.may_move(&[*shard]);
                if may_move {
                    draft.move_replica(*shard, from, to);
                }
                may_move
            });
        }
    }
}

/// Whether a zone with a free live peer has at least two replicas fewer than the zone of a live replica.
/// `zone_sizes` has the number of live peers in each zone.
fn has_emptier_zone(peers: &Peers, zone_sizes: &[usize], set: &[Peer]) -> bool {
    let shares_zone =
        |index: usize| set[..index].iter().any(|peer| peers.zone(*peer) == peers.zone(set[index]));
    if !(1..set.len()).any(shares_zone) {
        return false;
    }
    let live = || set.iter().copied().filter(|peer| peers.is_live(*peer));
    let most = live().map(|peer| peers.count_in_zone(peers.zone(peer), set)).max().unwrap_or(0);
    most > 1
        && zone_sizes.iter().enumerate().any(|(zone, size)| {
            peers.count_in_zone(zone, set) + 1 < most
                && live().filter(|peer| peers.zone(*peer) == zone).count() < *size
        })
}

/// Returns how many more replicas the zone of `from` has now than the zone of `to` would have after the move.
/// A positive value improves the spread, and 0 leaves it unchanged.
pub(super) fn gain(peers: &Peers, set: &[Peer], from: Peer, to: Peer) -> isize {
    if peers.zone_count() < 2 || peers.zone(from) == peers.zone(to) {
        return 0;
    }
    peers.count_in_zone(peers.zone(from), set) as isize
        - peers.count_in_zone(peers.zone(to), set) as isize
        - 1
}

/// Returns the replica and destination that improve the shard's spread most. On a tie, avoids the owner's
/// replica.
fn best_move(draft: &Draft<'_>, placement: ShardPlacement) -> Option<(Peer, Peer)> {
    let peers = draft.peers;
    let set = placement.replicas();
    let is_crowded = |peer: &&Peer| peers.is_live(**peer) && peers.count_in_zone(peers.zone(**peer), set) > 1;
    let moves = set.iter().filter(is_crowded).flat_map(|from| {
        let targets = peers.live().iter().filter(|to| !peers.shares_node(**to, set));
        let moves = targets.map(|to| (*from, *to)).filter(|(from, to)| gain(peers, set, *from, *to) > 0);
        moves.filter(|(from, to)| peers.keeps_owner(set, *from, *to))
    });
    moves.min_by(|a, b| {
        let gain_order = gain(peers, set, b.0, b.1).cmp(&gain(peers, set, a.0, a.1));
        let owners = (a.0 == placement.owner).cmp(&(b.0 == placement.owner));
        let loads = draft.held.ratio_with(a.1, 1).total_cmp(&draft.held.ratio_with(b.1, 1));
        gain_order.then(owners).then(loads).then(a.cmp(b))
    })
}
