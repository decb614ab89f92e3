//! Balances ownership by moving it from nodes that own more than their share to other replicas of the same
//! shards.

use super::draft::Draft;
use super::load_table::BalancePass;
use super::owner_swap::find_swap;
use super::peers::{NO_PEER, Peer};
use super::shares;

/// Maximum number of balancing rounds. Limits the leader's planning time, as in replica balancing.
const ROUNDS_MAX: usize = 16;

/// The replicas that a pass may promote to owner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnerCandidates {
    /// Replicas in the committed map.
    Committed,
    /// Any replica, provided that the current owner is reachable.
    Any,
}

pub(super) fn balance_owners(draft: &mut Draft<'_>, threshold_percent: u32) {
    let total = draft.peers.owners().iter().map(|peer| draft.owner_loads.load(*peer)).sum();
    let shares = shares::owner_shares(draft.peers, total);
    for (peer, share) in draft.peers.owners().iter().zip(shares) {
        draft.owner_loads.set_limits(*peer, share, threshold_percent);
    }
    if draft.owner_loads.is_balanced() {
        return;
    }
    // Start with shards that are changing anyway, so that as few other shards as possible are paused.
    run_rounds(draft, &draft.weights.heaviest_first(draft.edited()));
    if draft.owner_loads.is_balanced() {
        return;
    }
    let shards = draft.weights.heaviest_first((0..draft.shard_count()).collect());
    run_rounds(draft, &shards);
    while apply_chains(draft, &shards) {
        run_rounds(draft, &shards);
    }
}

/// Repeats all passes over `shards` until no pass finds a move.
fn run_rounds(draft: &mut Draft<'_>, shards: &[u32]) {
    let copied_shards: Vec<u32> =
        shards.iter().copied().filter(|shard| draft.new_replica_count(*shard) > 0).collect();
    for _ in 0..ROUNDS_MAX {
        let mut has_moved = false;
        for (scope, shards) in
            [(OwnerCandidates::Committed, shards), (OwnerCandidates::Any, &copied_shards[..])]
        {
            for pass in BalancePass::ALL {
                has_moved |= run_pass(draft, shards, scope, pass);
            }
        }
        if !has_moved {
            return;
        }
    }
}

fn run_pass(draft: &mut Draft<'_>, shards: &[u32], scope: OwnerCandidates, pass: BalancePass) -> bool {
    let mut has_moved = false;
    for shard in shards.iter().copied() {
        if !draft.owner_loads.needs(pass) {
            return has_moved;
        }
        let (from, weight) = (draft.owner(shard), draft.weights.get(shard));
        if from == NO_PEER
            || !draft.peers.may_own(from)
            || !draft.owner_loads.may_move_from(pass, from, weight)
        {
            continue;
        }
        let placement = draft.read(shard);
        let is_allowed = |to: &Peer| *to != from && draft.owner_loads.may_move(pass, from, *to, weight);
        let candidates = placement
            .replicas()
            .iter()
            .copied()
            .filter(is_allowed)
            .filter(|to| may_own(draft, shard, *to, scope));
        if let Some(to) = draft.least_loaded_owner(candidates).filter(|_| may_hand_over(draft, shard)) {
            hand_over(draft, shard, to);
            has_moved = true;
        }
    }
    has_moved
}

/// Whether `peer`, a replica of `shard`, could own it.
fn may_own(draft: &Draft<'_>, shard: u32, peer: Peer, scope: OwnerCandidates) -> bool {
    if !draft.peers.may_own(peer) {
        return false;
    }
    let committed = draft.committed(shard);
    let with_log = committed.has(peer) || committed.replicas().is_empty();
    with_log || (scope == OwnerCandidates::Any && !draft.is_owner_unreachable(shard))
}

fn may_hand_over(draft: &Draft<'_>, shard: u32) -> bool {
    draft.may_move(&[shard]) && draft.can_recover(shard)
}

fn hand_over(draft: &mut Draft<'_>, shard: u32, to: Peer) {
    let before = draft.read(shard);
    let mut after = before;
    after.owner = to;
    draft.write(shard, before, after);
}

/// Applies chains of handovers, shortest first, and then swaps, until none is left. Returns whether it
/// applied any.
///
/// If no replica of an overloaded node's shards has spare capacity, one of them can first hand a shard to a
/// third node that does.
fn apply_chains(draft: &mut Draft<'_>, shards: &[u32]) -> bool {
    if draft.owner_loads.is_balanced() {
        return false;
    }
    let (mut owned_by, mut has_moved) = (owned_by(draft, shards), false);
    while !draft.owner_loads.is_balanced() {
        let may_take =
            |shard, to| may_own(draft, shard, to, OwnerCandidates::Any) && may_hand_over(draft, shard);
        let chain = find_chain(draft, &owned_by).or_else(|| find_swap(draft, &owned_by, may_take));
        let Some(chain) = chain else { break };
        for (shard, to) in chain {
            owned_by[usize::from(draft.owner(shard))].retain(|owned| *owned != shard);
            owned_by[usize::from(to)].push(shard);
            hand_over(draft, shard, to);
        }
        has_moved = true;
    }
    has_moved
}

/// The edge by which the search reached a peer: a handover of `shard` from the peer `from`.
#[derive(Clone, Copy)]
struct ChainLink {
    shard: u32,
    source: Peer,
}

/// Searches breadth-first from all overloaded nodes for one with spare capacity. Failing that, searches from
/// all nodes that can spare load for an underloaded one.
fn find_chain(draft: &Draft<'_>, owned_by: &[Vec<u32>]) -> Option<Vec<(u32, Peer)>> {
    let owners = draft.peers.owners();
    let overloaded_peers: Vec<Peer> =
        owners.iter().copied().filter(|peer| draft.owner_loads.is_overloaded(*peer)).collect();
    let chain = search(draft, owned_by, &overloaded_peers, |_| true);
    chain.or_else(|| {
        let donor_peers =
            owners.iter().copied().filter(|peer| draft.owner_loads.can_spare(*peer, 1)).collect::<Vec<_>>();
        search(draft, owned_by, &donor_peers, |to| draft.owner_loads.is_underloaded(to))
    })
}

fn owned_by(draft: &Draft<'_>, shards: &[u32]) -> Vec<Vec<u32>> {
    let mut owned_by: Vec<Vec<u32>> = vec![Vec::new(); draft.peers.len()];
    for shard in shards.iter().copied() {
        if let Some(owned) = owned_by.get_mut(usize::from(draft.owner(shard))) {
            owned.push(shard);
        }
    }
    owned_by
}

fn search(
    draft: &Draft<'_>,
    owned_by: &[Vec<u32>],
    start_peers: &[Peer],
    is_target: impl Fn(Peer) -> bool,
) -> Option<Vec<(u32, Peer)>> {
    let mut links: Vec<Option<ChainLink>> = vec![None; draft.peers.len()];
    let mut is_visited = vec![false; draft.peers.len()];
    start_peers.iter().for_each(|peer| is_visited[usize::from(*peer)] = true);
    let mut queue = start_peers.to_vec();
    let mut next = 0;
    while let Some(from) = queue.get(next).copied() {
        next += 1;
        for shard in owned_by[usize::from(from)].iter().copied() {
            let placement = draft.read(shard);
            let is_explored = placement.replicas().iter().all(|peer| is_visited[usize::from(*peer)]);
            if is_explored || !may_hand_over(draft, shard) {
                continue;
            }
            for to in placement.sorted_replicas() {
                if is_visited[usize::from(to)] || !may_own(draft, shard, to, OwnerCandidates::Any) {
                    continue;
                }
                is_visited[usize::from(to)] = true;
                links[usize::from(to)] = Some(ChainLink { shard, source: from });
                if is_target(to) && draft.owner_loads.can_accept(to, draft.weights.get(shard)) {
                    let chain = trace_chain(&links, to);
                    if improves_balance(draft, &chain) {
                        return Some(chain);
                    }
                }
                queue.push(to);
            }
        }
    }
    None
}

fn trace_chain(links: &[Option<ChainLink>], end: Peer) -> Vec<(u32, Peer)> {
    let mut chain = Vec::new();
    let mut current_peer = end;
    while let Some(link) = links[usize::from(current_peer)] {
        chain.push((link.shard, current_peer));
        current_peer = link.source;
    }
    chain.reverse();
    chain
}

/// Whether the chain brings its peers closer to their limits.
fn improves_balance(draft: &Draft<'_>, chain: &[(u32, Peer)]) -> bool {
    let weight = |index: usize| chain.get(index).map_or(0, |(shard, _)| draft.weights.get(*shard));
    let Some((first, _)) = chain.first() else { return false };
    let shards: Vec<u32> = chain.iter().map(|(shard, _)| *shard).collect();
    if !draft.may_move(&shards) {
        return false;
    }
    let source = draft.owner(*first);
    let mut before = draft.owner_loads.deviation_after(source, 0, 0);
    let mut after = draft.owner_loads.deviation_after(source, 0, weight(0));
    for (index, (_, peer)) in chain.iter().enumerate() {
        before += draft.owner_loads.deviation_after(*peer, 0, 0);
        after += draft.owner_loads.deviation_after(*peer, weight(index), weight(index + 1));
    }
    after < before
}
