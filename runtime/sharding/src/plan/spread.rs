//! Separates replicas of one shard that share a zone unnecessarily.

use super::draft::{Draft, ShardPlacement};
use super::peers::{Peer, Peers};

/// Moves replicas into emptier zones, one at a time, until every shard is spread as evenly as the zones
/// allow.
pub(super) fn spread(draft: &mut Draft<'_>) {
    if draft.peers.zone_count() < 2 {
        return;
    }
    for shard in 0..draft.shard_count() {
        if draft.is_owner_unreachable(shard) {
            continue;
        }
        while let Some((from, to)) = best_move(draft, draft.read(shard)) {
            if !draft.may_move(&[shard]) || !draft.can_recover(shard) {
                break;
            }
            draft.move_replica(shard, from, to);
        }
    }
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
