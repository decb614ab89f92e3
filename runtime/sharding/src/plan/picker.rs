//! Chooses peers for new replicas. Among the zones where the shard has the fewest replicas, it picks the peer
//! with the lowest load for its capacity.
//!
//! Each zone has a tournament tree. An inner node holds the smaller of its two children, so the minimum is at
//! the root and a load change updates a single path.
//!
//! If empty nodes were filled strictly by load, each node would share its shards with the same two nodes,
//! which would inherit all of its load if it failed. To mix the replica sets, noise is added to a node's
//! load.

use super::peers::{Peer, Peers};

/// Magnitude of the noise, in average bundle weights. It is less than one, so equal nodes take turns, in a
/// different order in each round.
const NOISE_BUNDLES: f64 = 0.9;

/// A key and its leaf index, packed into one word that sorts like the key. The bit pattern of a positive
/// float increases with its value, and the lowest 16 bits are not needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TreeEntry(u64);

impl TreeEntry {
    const EMPTY: TreeEntry = TreeEntry(u64::MAX);
    const LEAF_MASK: u64 = 0xffff;

    fn new(key: f64, leaf: u16) -> TreeEntry {
        TreeEntry(key.to_bits() & !TreeEntry::LEAF_MASK | u64::from(leaf))
    }

    fn leaf(self) -> usize {
        (self.0 & TreeEntry::LEAF_MASK) as usize
    }
}

struct Tournament {
    /// `tree[1]` is the minimum. The children of `n` are `2n` and `2n + 1`, and the second half holds the
    /// leaves.
    tree: Vec<TreeEntry>,
    peers: Vec<Peer>,
}

impl Tournament {
    fn new(peers: Vec<Peer>) -> Tournament {
        let size = peers.len().next_power_of_two().max(2);
        Tournament { tree: vec![TreeEntry::EMPTY; 2 * size], peers }
    }

    fn minimum(&self) -> Option<(TreeEntry, Peer)> {
        let top = self.tree[1];
        (top != TreeEntry::EMPTY).then(|| (top, self.peers[top.leaf()]))
    }

    #[inline]
    fn set(&mut self, leaf: u16, entry: TreeEntry) {
        let mut tree_index = self.tree.len() / 2 + usize::from(leaf);
        let mut min = entry;
        self.tree[tree_index] = min;
        while tree_index > 1 {
            min = min.min(self.tree[tree_index ^ 1]);
            tree_index /= 2;
            self.tree[tree_index] = min;
        }
    }
}

/// The picker's state for one peer.
#[derive(Clone, Copy, Default)]
struct PeerState {
    zone: u16,
    leaf: u16,
    load: f64,
    share: f64,
    /// 1 / capacity, or 0 for a peer that accepts no replicas.
    inverse_capacity: f64,
}

pub(super) struct Picker<'a> {
    peers: &'a Peers,
    zones: Vec<Tournament>,
    states: Vec<PeerState>,
    noise_max: f64,
    rng_state: u64,
}

impl<'a> Picker<'a> {
    /// `load` and `shares` cover the live peers. `mean` is the average bundle weight.
    pub(super) fn new(peers: &'a Peers, shares: &[f64], load: impl Fn(Peer) -> u64, mean: f64) -> Picker<'a> {
        let mut states = vec![PeerState::default(); peers.len()];
        let mut zones: Vec<Vec<Peer>> = vec![Vec::new(); peers.zone_count()];
        for (peer, share) in peers.live().iter().zip(shares) {
            let zone = peers.zone(*peer);
            states[usize::from(*peer)] = PeerState {
                zone: zone as u16,
                leaf: zones[zone].len() as u16,
                load: load(*peer) as f64,
                share: *share,
                inverse_capacity: 1.0 / peers.capacity(*peer) as f64,
            };
            zones[zone].push(*peer);
        }
        let zones = zones.into_iter().map(Tournament::new).collect();
        let mut picker = Picker { peers, zones, states, noise_max: NOISE_BUNDLES * mean, rng_state: 0 };
        peers.live().iter().for_each(|peer| picker.update_entry(*peer));
        picker
    }

    /// Picks the best peer for a new replica of the shard whose replicas are `set`, and adds `weight` to that
    /// peer's load.
    pub(super) fn pick(&mut self, set: &[Peer], weight: u64) -> Option<Peer> {
        let mut skipped_peers = [None; SKIPPED_PEERS_MAX];
        let mut skipped_count = 0;
        let choice = loop {
            let best_candidate = self.best(set);
            match best_candidate {
                Some(peer) if self.peers.shares_node(peer, set) && skipped_count < SKIPPED_PEERS_MAX => {
                    let state = self.states[usize::from(peer)];
                    self.zones[usize::from(state.zone)].set(state.leaf, TreeEntry::EMPTY);
                    skipped_peers[skipped_count] = Some(peer);
                    skipped_count += 1;
                }
                Some(peer) if self.peers.shares_node(peer, set) => break None,
                other => break other,
            }
        };
        skipped_peers.into_iter().flatten().for_each(|peer| self.update_entry(peer));
        if let Some(peer) = choice {
            self.add(peer, weight as f64);
        }
        choice
    }

    /// Like [`Picker::pick`], but considers only peers that may own the shard. A linear scan is enough,
    /// because the best peers almost always include one.
    pub(super) fn pick_owner(&mut self, set: &[Peer], weight: u64) -> Option<Peer> {
        let free = self.peers.owners().iter().copied().filter(|peer| !self.peers.shares_node(*peer, set));
        let choice = free.min_by(|a, b| {
            let zone_replicas = |peer: Peer| self.peers.count_in_zone(self.peers.zone(peer), set);
            let loads = self.ratio(*a).total_cmp(&self.ratio(*b));
            zone_replicas(*a).cmp(&zone_replicas(*b)).then(loads).then(a.cmp(b))
        })?;
        self.add(choice, weight as f64);
        Some(choice)
    }

    /// Like [`Picker::pick`], but considers only `candidates`. Returns `None` unless one of them is in the
    /// best zone and would exceed its share by at most `threshold_percent`.
    pub(super) fn pick_among(
        &mut self,
        candidates: impl Iterator<Item = Peer>,
        set: &[Peer],
        weight: u64,
        threshold_percent: u32,
    ) -> Option<Peer> {
        let zone_replicas = |peer: Peer| self.peers.count_in_zone(self.peers.zone(peer), set);
        let fewest = zone_replicas(self.best(set)?);
        let is_suitable = |peer: &Peer| {
            let state = self.states[usize::from(*peer)];
            self.peers.is_live(*peer)
                && !self.peers.shares_node(*peer, set)
                && zone_replicas(*peer) <= fewest
                && state.load + weight as f64 <= state.share * (1.0 + f64::from(threshold_percent) / 100.0)
        };
        let choice =
            candidates.filter(is_suitable).min_by(|a, b| self.ratio(*a).total_cmp(&self.ratio(*b)))?;
        self.add(choice, weight as f64);
        Some(choice)
    }

    /// Returns the peer's load divided by its capacity, or 0 if it accepts no replicas.
    pub(super) fn ratio(&self, peer: Peer) -> f64 {
        let state = self.states[usize::from(peer)];
        state.load * state.inverse_capacity
    }

    /// Subtracts the weight of a removed replica from the peer's load.
    pub(super) fn release(&mut self, peer: Peer, weight: u64) {
        if self.states[usize::from(peer)].inverse_capacity > 0.0 {
            self.add(peer, -(weight as f64));
        }
    }

    fn add(&mut self, peer: Peer, weight: f64) {
        self.states[usize::from(peer)].load += weight;
        self.update_entry(peer);
    }

    fn best(&self, set: &[Peer]) -> Option<Peer> {
        if let [zone] = &self.zones[..] {
            return zone.minimum().map(|(_, peer)| peer);
        }
        let mut best_candidate: Option<(usize, TreeEntry, Peer)> = None;
        for (zone, tournament) in self.zones.iter().enumerate() {
            let Some((key, peer)) = tournament.minimum() else { continue };
            let zone_replicas = self.peers.count_in_zone(zone, set);
            if best_candidate.is_none_or(|(fewest, min, _)| (zone_replicas, key) < (fewest, min)) {
                best_candidate = Some((zone_replicas, key, peer));
            }
        }
        best_candidate.map(|(_, _, peer)| peer)
    }

    #[inline]
    fn update_entry(&mut self, peer: Peer) {
        let state = self.states[usize::from(peer)];
        // A Weyl sequence is cheap, deterministic and evenly distributed over any range.
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let draw = (self.rng_state ^ (self.rng_state >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 11;
        let noise = self.noise_max * draw as f64 * (1.0 / (1u64 << 53) as f64);
        let entry = TreeEntry::new((state.load + noise).max(0.0) * state.inverse_capacity, state.leaf);
        self.zones[usize::from(state.zone)].set(state.leaf, entry);
    }
}

/// Maximum number of peers that one search skips: the shard's own nodes, plus a few for nodes with several
/// disks.
const SKIPPED_PEERS_MAX: usize = 8;
