//! Moves replicas from nodes that hold more than their share to nodes that hold less.

use std::collections::BTreeSet;

use super::draft::Draft;
use super::load_table::BalancePass;
use super::peers::Peer;
use super::replica_sets::{Bundle, ReplicaSets};
use super::{shares, spread};

/// Maximum number of rounds of all passes in one plan, and of repetitions of one pass in a round, to limit
/// the time that the leader spends. Each lowers the cost, and those after the third rarely find a move. The
/// next plan continues the work.
const ROUNDS_MAX: usize = 16;

/// The replicas that a pass may move.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MovableReplicas {
    /// Replicas that this plan has placed. Moving them costs nothing extra.
    Placed,
    /// Any replica, provided that the shard's unmoved replicas still form a write quorum.
    Minority,
    All,
}

/// The part of a bundle that a pass moves. Earlier variants create fewer replica sets, and are tried first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BundlePart {
    Whole,
    /// Some shards, to a set that already exists.
    ToExistingSet,
    /// Some shards, to any set.
    ToAnySet,
}

impl BundlePart {
    const ALL: [BundlePart; 3] = [BundlePart::Whole, BundlePart::ToExistingSet, BundlePart::ToAnySet];
}

/// The moves that one run over the bundles may make.
#[derive(Clone, Copy)]
struct MoveRule {
    pass: BalancePass,
    part: BundlePart,
    scope: MovableReplicas,
}

pub(super) fn balance_replicas(draft: &mut Draft<'_>, target_replicas: usize, threshold_percent: u32) {
    let total = draft.peers.live().iter().map(|peer| draft.held.load(*peer)).sum();
    let shares = shares::replica_shares(draft.peers, total, draft.replica_weights.total(), target_replicas);
    for (peer, share) in draft.peers.live().iter().zip(shares) {
        draft.held.set_limits(*peer, share, threshold_percent);
    }
    if draft.held.is_balanced() {
        return;
    }
    let sets = ReplicaSets::new(draft, target_replicas);
    let placed = draft.edited().into_iter().filter(|shard| draft.new_replica_count(*shard) > 0);
    let bundles = sets.bundles(draft, placed);
    let mut balancer = ReplicaBalancer { draft, sets, bundles, donors: BTreeSet::new() };
    balancer.run_rounds(&[MovableReplicas::Placed]);

    let draft = &*balancer.draft;
    if draft.held.is_balanced() {
        return;
    }
    let movable = (0..draft.shard_count()).filter(|shard| draft.may_copy(*shard));
    balancer.bundles = balancer.sets.bundles(draft, movable);
    balancer.run_rounds(&[MovableReplicas::Minority, MovableReplicas::All]);
}

struct ReplicaBalancer<'d, 'a> {
    draft: &'d mut Draft<'a>,
    sets: ReplicaSets<'a>,
    bundles: Vec<Bundle>,
    /// The peers that this plan takes stored replicas from.
    donors: BTreeSet<Peer>,
}

impl ReplicaBalancer<'_, '_> {
    /// Repeats all passes until none finds a move.
    fn run_rounds(&mut self, scopes: &[MovableReplicas]) {
        for _ in 0..ROUNDS_MAX {
            let mut has_moved = false;
            for pass in BalancePass::ALL {
                for part in BundlePart::ALL {
                    for scope in scopes.iter().copied() {
                        let rule = MoveRule { pass, part, scope };
                        has_moved |= (0..ROUNDS_MAX).take_while(|_| self.run_pass(rule)).count() > 0;
                    }
                }
            }
            if !has_moved {
                return;
            }
        }
    }

    /// Returns whether any replica was moved.
    fn run_pass(&mut self, rule: MoveRule) -> bool {
        if !self.draft.held.needs(rule.pass) {
            return false;
        }
        self.bundles.sort_by_key(|bundle| bundle.rank);
        let live = self.draft.peers.live().iter().copied();
        let underloaded: Vec<Peer> = live.filter(|peer| self.draft.held.is_underloaded(*peer)).collect();
        let (count, mut has_moved) = (self.bundles.len(), false);
        for position in 0..count {
            if !self.draft.held.needs(rule.pass) {
                break;
            }
            // Split large bundles before small ones.
            let index = if rule.part == BundlePart::ToAnySet { count - 1 - position } else { position };
            if let Some((from, to)) = self.best_move(&self.bundles[index], rule, &underloaded) {
                has_moved |= self.move_bundle(index, rule, from, to);
            }
        }
        has_moved
    }

    /// Returns the replica to move and its destination. Prefers a destination that completes an existing set,
    /// then the least loaded destination, then the most loaded source.
    fn best_move(&self, bundle: &Bundle, rule: MoveRule, underloaded: &[Peer]) -> Option<(Peer, Peer)> {
        let MoveRule { pass, part, scope } = rule;
        let (draft, peers, loads) = (&*self.draft, self.draft.peers, &self.draft.held);
        let weight = match (part, &bundle.shards[..]) {
            (BundlePart::Whole, _) => bundle.weight,
            // If the lightest shard cannot move, no other can.
            (_, [_, .., lightest]) => draft.replica_weights.get(*lightest),
            _ => return None,
        };
        let shard = bundle.shards[0];
        let placement = draft.read(shard);
        let set = placement.replicas();
        if scope == MovableReplicas::Minority && draft.new_replica_count(shard) >= new_replicas_max(set.len())
        {
            return None;
        }
        // Refilling a donor copies two bundles, where a few shards may be enough.
        let spares_donors = pass == BalancePass::Shed && part == BundlePart::Whole && bundle.shards.len() > 1;
        let mut best_candidate: Option<((bool, f64, f64), Peer, Peer)> = None;
        for from in set.iter().copied() {
            let is_movable = scope != MovableReplicas::Placed || !draft.committed(shard).has(from);
            if !is_movable || !peers.is_live(from) || !loads.may_move_from(pass, from, weight) {
                continue;
            }
            let is_allowed = |to: Peer| {
                loads.may_move(pass, from, to, weight)
                    && !(spares_donors && self.donors.contains(&to))
                    && !peers.shares_node(to, set)
                    && peers.keeps_owner(set, from, to)
                    && spread::gain(peers, set, from, to) >= 0
            };
            let may_shed =
                matches!(pass, BalancePass::Shed | BalancePass::Improve) && loads.is_overloaded(from);
            let targets = if may_shed { peers.live() } else { underloaded };
            let Some(first_target) = targets.iter().position(|to| is_allowed(*to)) else { continue };
            let mut consider = |to: Peer, is_new_set: bool| {
                let rank = (is_new_set, loads.ratio_with(to, weight), -loads.ratio_with(from, 0));
                if best_candidate.is_none_or(|(best_rank, _, _)| rank < best_rank) && is_allowed(to) {
                    best_candidate = Some((rank, from, to));
                }
            };
            let remaining = placement.without(from);
            for (to, set_weight) in self.sets.completions(remaining.replicas()) {
                if peers.is_live(to)
                    && (part != BundlePart::Whole || self.sets.may_merge(set_weight + weight))
                {
                    consider(to, false);
                }
            }
            if part != BundlePart::ToExistingSet {
                targets[first_target..].iter().for_each(|to| consider(*to, true));
            }
        }
        best_candidate.map(|(_, from, to)| (from, to))
    }

    /// Moves the replicas on `from` of as many of the bundle's shards as the rule allows. Returns whether it
    /// moved any.
    fn move_bundle(&mut self, index: usize, rule: MoveRule, from: Peer, to: Peer) -> bool {
        let draft = &mut *self.draft;
        let Bundle { shards, weight, .. } = &self.bundles[index];
        let is_wasteful = || {
            rule.pass == BalancePass::Exchange && shards.len() > 1 && draft.held.takes_too_much(from, *weight)
        };
        if rule.part == BundlePart::Whole && (!draft.may_move(shards) || is_wasteful()) {
            return false;
        }
        let (moved, unmoved): (Vec<u32>, Vec<u32>) = shards.iter().copied().partition(|shard| {
            let weight = draft.replica_weights.get(*shard);
            let is_allowed = rule.part == BundlePart::Whole
                || draft.held.may_move_from(rule.pass, from, weight)
                    && draft.held.may_move(rule.pass, from, to, weight)
                    && draft.may_move(&[*shard]);
            if is_allowed {
                draft.move_replica(*shard, from, to);
            }
            is_allowed
        });
        let Some(first) = moved.first() else { return false };
        if draft.committed(*first).has(from) {
            self.donors.insert(from);
        }
        self.sets.record_move(&moved, draft.read(*first));
        self.bundles[index] = self.sets.bundle(moved);
        if !unmoved.is_empty() {
            self.bundles.push(self.sets.bundle(unmoved));
        }
        true
    }
}

/// Returns how many of a shard's replicas may be new at once while the rest still form a write quorum. The
/// result is at least 1.
fn new_replicas_max(replicas: usize) -> usize {
    replicas.saturating_sub(replicas / 2 + 1).max(1)
}
