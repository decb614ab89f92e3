//! Keeps the number of distinct replica sets (copysets) low.
//!
//! A shard is lost if all of its replicas are. If each shard were placed on its own, almost every combination
//! of nodes would hold some shard, and any three lost disks would lose data. The planner therefore places and
//! moves *bundles* of shards that have the same replicas, and prefers sets that already exist.
//!
//! Bundles are derived from the map in each plan. No replica is moved only to reduce the number of sets.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::draft::{Draft, SetKey, ShardPlacement};
use super::peers::Peer;
use super::weights::Weights;

/// The number of replica sets per node that the planner aims for. With three replicas, a node is then in 15
/// sets. Each is 7% of its share, so whole sets are enough to balance within the default threshold.
pub const SETS_PER_NODE: usize = 5;

/// Maximum weight of a set after a bundle is merged into it, in full bundles. It is well below the weight at
/// which the next plan would cut the set in two again.
const MERGED_BUNDLES_MAX: f64 = 1.25;

/// The number of size classes by which bundles are ordered, up to a full bundle.
const SIZE_CLASSES: f64 = 4.0;

/// The size of the lookup cache, in entries per expected set. It keeps collisions rare.
const CACHE_ENTRIES_PER_SET: usize = 8;

/// Shards that have the same committed and planned replicas, and that move together if possible.
pub(super) struct Bundle {
    /// The shards, heaviest first. Never empty.
    pub(super) shards: Vec<u32>,
    /// The total weight of one replica of each shard.
    pub(super) weight: u64,
    /// The order in which bundles are considered. Small ones come first, because moving them can merge sets.
    /// The order among bundles of similar size is pseudorandom, so that each node gets many different peers.
    pub(super) rank: (u8, Reverse<u64>, u64),
}

struct ReplicaSet {
    placement: ShardPlacement,
    weight: u64,
}

/// An index of the replica sets in a draft.
pub(super) struct ReplicaSets<'a> {
    weights: &'a Weights<'a>,
    /// The weight of a full bundle, or 0 if each shard is placed on its own.
    bundle_weight: f64,
    ids: BTreeMap<SetKey, u32>,
    sets: Vec<ReplicaSet>,
    /// The sets that each peer is in, including sets that have become empty.
    peer_sets: Vec<Vec<u32>>,
    shard_sets: Vec<u32>,
}

impl<'a> ReplicaSets<'a> {
    pub(super) fn new(draft: &Draft<'a>, target_replicas: usize) -> ReplicaSets<'a> {
        let weights = draft.replica_weights;
        let set_count = SETS_PER_NODE * draft.peers.live_nodes().max(1);
        let mut index = ReplicaSets {
            weights,
            // With one replica, each node is one set regardless of the placement.
            bundle_weight: if target_replicas > 1 { weights.total() as f64 / set_count as f64 } else { 0.0 },
            ids: BTreeMap::new(),
            sets: Vec::new(),
            peer_sets: vec![Vec::new(); draft.peers.len()],
            shard_sets: Vec::with_capacity(draft.shard_count() as usize),
        };
        // Most of a plan's time would go into `id` without this cache, which is indexed by a hash of the set.
        let mut cache = vec![u32::MAX; (CACHE_ENTRIES_PER_SET * set_count).next_power_of_two()];
        let peer_hashes: Vec<usize> =
            (0..draft.peers.len() as u64).map(|peer| scramble(peer + 1) as usize).collect();
        let mask = cache.len() - 1;
        for shard in 0..draft.shard_count() {
            let placement = draft.read(shard);
            let hash =
                placement.replicas().iter().fold(0, |hash, peer| hash ^ peer_hashes[usize::from(*peer)]);
            let entry = &mut cache[hash & mask];
            if !index.sets.get(*entry as usize).is_some_and(|set| set.placement.has_same_replicas(&placement))
            {
                *entry = index.id(placement);
            }
            let id = *entry;
            index.sets[id as usize].weight += weights.get(shard);
            index.shard_sets.push(id);
        }
        index
    }

    fn id(&mut self, placement: ShardPlacement) -> u32 {
        *self.ids.entry(placement.set_key()).or_insert_with(|| {
            let id = self.sets.len() as u32;
            self.sets.push(ReplicaSet { placement, weight: 0 });
            placement.replicas().iter().for_each(|peer| self.peer_sets[usize::from(*peer)].push(id));
            id
        })
    }

    /// Returns the weight of a full bundle, or 0 if each shard is placed on its own.
    pub(super) fn bundle_weight(&self) -> f64 {
        self.bundle_weight
    }

    /// Groups shards by their replicas, and cuts each group into bundles of about the full weight.
    pub(super) fn bundles(&self, draft: &Draft<'_>, shards: impl IntoIterator<Item = u32>) -> Vec<Bundle> {
        // For each set, its shards by their committed replicas. Most sets have only one such group.
        let mut groups: Vec<Vec<(ShardPlacement, Vec<u32>)>> = vec![Vec::new(); self.sets.len()];
        for shard in shards {
            let (groups, committed) =
                (&mut groups[self.shard_sets[shard as usize] as usize], draft.committed(shard));
            match groups.iter_mut().find(|(placement, _)| placement.has_same_replicas(&committed)) {
                Some((_, group)) => group.push(shard),
                None => groups.push((committed, vec![shard])),
            }
        }
        let mut bundles = Vec::new();
        for (_, group) in groups.into_iter().flatten() {
            let group = self.weights.heaviest_first(group);
            let count = (self.weigh(&group) as f64 / self.bundle_weight).round() as usize;
            let count = count.clamp(1, group.len());
            // Adjacent shards go to different bundles, because a shard function may load them alike.
            let part = |first: usize| group[first..].iter().copied().step_by(count).collect();
            bundles.extend((0..count).map(|first| self.bundle(part(first))));
        }
        bundles
    }

    /// Creates a bundle from shards of one set, which are sorted heaviest first.
    pub(super) fn bundle(&self, shards: Vec<u32>) -> Bundle {
        let weight = self.weigh(&shards);
        let size_class = (weight as f64 / self.bundle_weight * SIZE_CLASSES).round().min(SIZE_CLASSES) as u8;
        let single_weight = if shards.len() == 1 { weight } else { 0 };
        let seed = (u64::from(self.shard_sets[shards[0] as usize]) << u32::BITS) | u64::from(shards[0]);
        Bundle { shards, weight, rank: (size_class, Reverse(single_weight), scramble(seed)) }
    }

    fn weigh(&self, shards: &[u32]) -> u64 {
        shards.iter().map(|shard| self.weights.get(*shard)).sum()
    }

    /// Records that these shards now have the replicas of `placement`.
    pub(super) fn record_move(&mut self, shards: &[u32], placement: ShardPlacement) {
        let id = self.id(placement);
        for shard in shards.iter().copied() {
            let old_id = std::mem::replace(&mut self.shard_sets[shard as usize], id);
            self.sets[old_id as usize].weight -= self.weights.get(shard);
            self.sets[id as usize].weight += self.weights.get(shard);
        }
    }

    /// Returns each peer that forms an existing set together with `peers`, and the weight of that set.
    pub(super) fn completions(&self, peers: &[Peer]) -> impl Iterator<Item = (Peer, u64)> {
        let lists = peers.iter().map(|peer| &self.peer_sets[usize::from(*peer)]);
        let ids = lists.min_by_key(|ids| ids.len()).into_iter().flatten();
        ids.filter_map(move |id| {
            let ReplicaSet { placement, weight } = &self.sets[*id as usize];
            let is_completion = *weight > 0
                && placement.replicas().len() == peers.len() + 1
                && peers.iter().all(|peer| placement.has(*peer));
            let added =
                placement.replicas().iter().filter(|_| is_completion).find(|peer| !peers.contains(peer));
            added.map(|peer| (*peer, *weight))
        })
    }

    /// Whether a merge may produce a set of this weight. Without a limit, a node would end up in a few large
    /// sets, and a few peers would inherit all of its load.
    pub(super) fn may_merge(&self, merged_weight: u64) -> bool {
        merged_weight as f64 <= self.bundle_weight * MERGED_BUNDLES_MAX
    }
}

/// The finalizer of SplitMix64.
fn scramble(seed: u64) -> u64 {
    let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
