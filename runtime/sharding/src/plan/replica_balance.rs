//! Moves replicas from nodes that hold more than their share to nodes that hold less.

use super::draft::Draft;
use super::load_table::BalancePass;
use super::peers::Peer;
use super::{shares, spread};

/// Maximum number of rounds of all passes in one plan, to limit the time that the leader spends. Each round
/// lowers the cost, and rounds after the second rarely find a move. The next plan continues the work.
const ROUNDS_MAX: usize = 16;

/// The replicas that a pass may move.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MovableReplicas {
    /// Replicas that this plan has placed. Moving them costs nothing extra.
    Placed,
    /// Replicas other than the owner's. The shard's unmoved replicas must still form a write quorum.
    Followers,
    All,
}

pub(super) fn balance_replicas(draft: &mut Draft<'_>, target_replicas: usize, threshold_percent: u32) {
    let total = draft.peers.live().iter().map(|peer| draft.held.load(*peer)).sum();
    let shares = shares::replica_shares(draft.peers, total, draft.weights.total(), target_replicas);
    for (peer, share) in draft.peers.live().iter().zip(shares) {
        draft.held.set_limits(*peer, share, threshold_percent);
    }
    if draft.held.is_balanced() {
        return;
    }
    for pass in BalancePass::ALL {
        run_pass(draft, &draft.edited(), MovableReplicas::Placed, pass);
    }
    if draft.held.is_balanced() {
        return;
    }
    let shards = draft.weights.heaviest_first();
    for _ in 0..ROUNDS_MAX {
        let mut has_moved = false;
        for pass in BalancePass::ALL {
            for scope in [MovableReplicas::Followers, MovableReplicas::All] {
                has_moved |= run_pass(draft, &shards, scope, pass);
            }
        }
        if !has_moved {
            return;
        }
    }
}

/// Returns whether any replica was moved.
fn run_pass(draft: &mut Draft<'_>, shards: &[u32], scope: MovableReplicas, pass: BalancePass) -> bool {
    let mut has_moved = false;
    for shard in shards.iter().copied() {
        if !draft.held.needs(pass) {
            return has_moved;
        }
        if (draft.is_owner_unreachable(shard) && scope != MovableReplicas::Placed)
            || !draft.may_move(&[shard])
        {
            continue;
        }
        let chosen_move = best_move(draft, shard, scope, pass);
        if let Some((from, to)) = chosen_move.filter(|_| draft.can_recover(shard)) {
            draft.move_replica(shard, from, to);
            has_moved = true;
        }
    }
    has_moved
}

fn best_move(
    draft: &Draft<'_>,
    shard: u32,
    scope: MovableReplicas,
    pass: BalancePass,
) -> Option<(Peer, Peer)> {
    let (peers, replica_loads) = (draft.peers, &draft.held);
    let weight = draft.weights.get(shard);
    let placement = draft.read(shard);
    let set = placement.replicas();
    let committed = draft.committed(shard);
    if scope == MovableReplicas::Followers && draft.new_replica_count(shard) >= new_replicas_max(set.len()) {
        return None;
    }
    let mut best_candidate: Option<(f64, Peer, Peer)> = None;
    for from in set.iter().copied() {
        let is_movable = match scope {
            MovableReplicas::Placed => !committed.has(from),
            MovableReplicas::Followers => from != placement.owner || set.len() == 1,
            MovableReplicas::All => true,
        };
        if !is_movable || !peers.is_live(from) || !replica_loads.may_move_from(pass, from, weight) {
            continue;
        }
        for to in peers.live().iter().copied() {
            let ratio = replica_loads.ratio_with(to, weight);
            let better = best_candidate.is_none_or(|(best_ratio, _, _)| ratio < best_ratio);
            if better
                && replica_loads.may_move(pass, from, to, weight)
                && !peers.shares_node(to, set)
                && peers.keeps_owner(set, from, to)
                && spread::gain(peers, set, from, to) >= 0
            {
                best_candidate = Some((ratio, from, to));
            }
        }
    }
    best_candidate.map(|(_, from, to)| (from, to))
}

/// Returns how many of a shard's replicas may be new at once while the rest still form a write quorum. The
/// result is at least 1.
fn new_replicas_max(replicas: usize) -> usize {
    replicas.saturating_sub(replicas / 2 + 1).max(1)
}
