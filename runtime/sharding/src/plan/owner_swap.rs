//! Relieves a node that owns only heavy shards, none of which fits on another replica. That replica takes one
//! anyway, and hands lighter shards to other nodes in return.

use std::collections::BTreeMap;

use super::draft::Draft;
use super::peers::Peer;

/// The number of an overloaded node's lightest shards for which a swap is tried. Heavier ones need more
/// handovers in return.
const CANDIDATE_SHARDS_MAX: usize = 4;

/// A swap is tried only if the node's excess is more than its load divided by this. It pauses several shards,
/// which is not worth a smaller gain.
const EXCESS_DIVISOR: u64 = 100;

/// Returns handovers that together bring the nodes closer to their limits. `owned_by` lists each peer's
/// shards, and `may_take` tells whether a replica may take over a shard.
pub(super) fn find_swap(
    draft: &Draft<'_>,
    owned_by: &[Vec<u32>],
    may_take: impl Fn(u32, Peer) -> bool,
) -> Option<Vec<(u32, Peer)>> {
    let loads = &draft.owner_loads;
    let is_far_over = |peer: &Peer| {
        loads.is_overloaded(*peer) && loads.deviation_after(*peer, 0, 0) > loads.load(*peer) / EXCESS_DIVISOR
    };
    let heaviest_first = |peer: Peer| draft.weights.heaviest_first(owned_by[usize::from(peer)].clone());
    for from in draft.peers.owners().iter().copied().filter(is_far_over) {
        for shard in heaviest_first(from).into_iter().rev().take(CANDIDATE_SHARDS_MAX) {
            for to in draft.read(shard).sorted_replicas() {
                if to == from || !may_take(shard, to) {
                    continue;
                }
                let mut swap = Swap::default();
                swap.add(draft, shard, to);
                let is_lighter = |other: &u32| draft.weights.get(*other) < draft.weights.get(shard);
                for other in heaviest_first(to).into_iter().filter(is_lighter) {
                    if swap.fits(draft, to, 0) {
                        break;
                    }
                    let placement = draft.read(other);
                    let has_space = |peer: &Peer| swap.fits(draft, *peer, draft.weights.get(other));
                    let receivers = placement.replicas().iter().copied().filter(has_space);
                    if let Some(receiver) =
                        draft.least_loaded_owner(receivers.filter(|peer| may_take(other, *peer)))
                    {
                        swap.add(draft, other, receiver);
                    }
                }
                if swap.improves_balance(draft) {
                    return Some(swap.handovers);
                }
            }
        }
    }
    None
}

/// Handovers that have not been applied to the draft.
#[derive(Default)]
struct Swap {
    handovers: Vec<(u32, Peer)>,
    /// The weight that each peer gains, and the weight that it loses.
    changes: BTreeMap<Peer, (u64, u64)>,
}

impl Swap {
    fn add(&mut self, draft: &Draft<'_>, shard: u32, to: Peer) {
        self.changes.entry(to).or_default().0 += draft.weights.get(shard);
        self.changes.entry(draft.owner(shard)).or_default().1 += draft.weights.get(shard);
        self.handovers.push((shard, to));
    }

    /// Whether the peer meets its upper limit after the handovers, with `weight` added.
    fn fits(&self, draft: &Draft<'_>, peer: Peer, weight: u64) -> bool {
        let (gained, lost) = self.changes.get(&peer).copied().unwrap_or_default();
        draft.owner_loads.can_accept_instead(peer, gained + weight, lost)
    }

    fn improves_balance(&self, draft: &Draft<'_>) -> bool {
        let loads = &draft.owner_loads;
        let before: u64 = self.changes.keys().map(|peer| loads.deviation_after(*peer, 0, 0)).sum();
        let after =
            self.changes.iter().map(|(peer, (gained, lost))| loads.deviation_after(*peer, *gained, *lost));
        let shards: Vec<u32> = self.handovers.iter().map(|(shard, _)| *shard).collect();
        after.sum::<u64>() < before && draft.may_move(&shards)
    }
}
