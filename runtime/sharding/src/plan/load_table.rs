//! Tracks each peer's load and its allowed range, and decides which moves improve the balance.
//!
//! Each peer has a lower and an upper limit around its share. Every move lowers a two-part cost: first the
//! total amount by which peers are outside their limits, then the sum of load²/capacity, which is lowest when
//! loads are even. Both parts are compared without rounding, so moves cannot cycle.

use super::peers::Peer;

/// The kind of move that a balancing pass makes. Moves that help two peers come before moves that help one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BalancePass {
    /// From an overloaded peer to an underloaded one.
    Exchange,
    /// From an overloaded peer to one with spare capacity.
    Shed,
    /// From a peer that can spare the load to an underloaded one.
    Fill,
    /// Any other move that lowers the cost, from an overloaded peer or to an underloaded one.
    Improve,
}

impl BalancePass {
    pub(super) const ALL: [BalancePass; 4] =
        [BalancePass::Exchange, BalancePass::Shed, BalancePass::Fill, BalancePass::Improve];
}

#[derive(Clone, Copy, Default)]
struct PeerLoad {
    load: u64,
    min: u64,
    max: u64,
    capacity: u64,
    inverse_capacity: f64,
}

impl PeerLoad {
    /// Returns how far `load` is outside the peer's limits.
    fn deviation(&self, load: u64) -> u64 {
        load.saturating_sub(self.max) + self.min.saturating_sub(load)
    }
}

/// The loads of all peers. Only live peers have limits and take part in balancing.
pub(super) struct LoadTable {
    loads: Vec<PeerLoad>,
    overloaded: usize,
    underloaded: usize,
}

impl LoadTable {
    pub(super) fn new(loads: impl Iterator<Item = u64>) -> LoadTable {
        let loads = loads.map(|load| PeerLoad { load, max: u64::MAX, ..PeerLoad::default() });
        LoadTable { loads: loads.collect(), overloaded: 0, underloaded: 0 }
    }

    pub(super) fn load(&self, peer: Peer) -> u64 {
        self.loads[usize::from(peer)].load
    }

    /// Returns the peer's load plus `weight`, divided by its capacity. Use this only to rank peers.
    pub(super) fn ratio_with(&self, peer: Peer, weight: u64) -> f64 {
        let load = &self.loads[usize::from(peer)];
        (load.load + weight) as f64 * load.inverse_capacity
    }

    pub(super) fn set_capacity(&mut self, peer: Peer, capacity: u64) {
        let load = &mut self.loads[usize::from(peer)];
        load.capacity = capacity;
        load.inverse_capacity = 1.0 / capacity.max(1) as f64;
    }

    /// Limits a live peer to its share plus or minus the threshold. The range always includes the share's
    /// floor and ceiling.
    pub(super) fn set_limits(&mut self, peer: Peer, share: f64, threshold_percent: u32) {
        let slack = share * f64::from(threshold_percent) / 100.0;
        // Shares are quotients of integers. A rounding error must not shift a share that is itself an
        // integer.
        let (floor, ceil) = ((share + ROUNDING).floor(), (share - ROUNDING).ceil());
        let load = &mut self.loads[usize::from(peer)];
        load.max = ceil.max((share + slack).floor()) as u64;
        load.min = floor.min((share - slack).ceil().max(0.0)) as u64;
        self.overloaded += usize::from(load.load > load.max);
        self.underloaded += usize::from(load.load < load.min);
    }

    pub(super) fn add(&mut self, peer: Peer, weight: u64) {
        self.update(peer, |load| load + weight);
    }

    pub(super) fn remove(&mut self, peer: Peer, weight: u64) {
        self.update(peer, |load| load.saturating_sub(weight));
    }

    fn update(&mut self, peer: Peer, compute_load: impl FnOnce(u64) -> u64) {
        let load = &mut self.loads[usize::from(peer)];
        let new_load = compute_load(load.load);
        self.overloaded =
            self.overloaded + usize::from(new_load > load.max) - usize::from(load.load > load.max);
        self.underloaded =
            self.underloaded + usize::from(new_load < load.min) - usize::from(load.load < load.min);
        load.load = new_load;
    }

    pub(super) fn is_overloaded(&self, peer: Peer) -> bool {
        let load = &self.loads[usize::from(peer)];
        load.load > load.max
    }

    pub(super) fn is_underloaded(&self, peer: Peer) -> bool {
        let load = &self.loads[usize::from(peer)];
        load.load < load.min
    }

    /// Whether the peer would still meet its lower limit without `weight`.
    pub(super) fn can_spare(&self, peer: Peer, weight: u64) -> bool {
        let load = &self.loads[usize::from(peer)];
        load.load >= load.min.saturating_add(weight)
    }

    /// Whether the peer would still meet its upper limit with `weight` added.
    pub(super) fn can_accept(&self, peer: Peer, weight: u64) -> bool {
        let load = &self.loads[usize::from(peer)];
        load.load.saturating_add(weight) <= load.max
    }

    /// Whether the peer would meet its upper limit with `added_weight` in place of `removed_weight`.
    pub(super) fn can_accept_instead(&self, peer: Peer, added_weight: u64, removed_weight: u64) -> bool {
        let load = &self.loads[usize::from(peer)];
        (load.load + added_weight).saturating_sub(removed_weight) <= load.max
    }

    /// Whether all peers are within their limits.
    pub(super) fn is_balanced(&self) -> bool {
        self.overloaded == 0 && self.underloaded == 0
    }

    /// Whether any peer needs this pass.
    pub(super) fn needs(&self, pass: BalancePass) -> bool {
        match pass {
            BalancePass::Exchange => self.overloaded > 0 && self.underloaded > 0,
            BalancePass::Shed => self.overloaded > 0,
            BalancePass::Fill => self.underloaded > 0,
            BalancePass::Improve => !self.is_balanced(),
        }
    }

    /// Whether `pass` may remove `weight` from the peer, regardless of the destination.
    pub(super) fn may_move_from(&self, pass: BalancePass, from: Peer, weight: u64) -> bool {
        match pass {
            BalancePass::Exchange | BalancePass::Shed => {
                self.is_overloaded(from) && self.can_spare(from, weight)
            }
            BalancePass::Fill => self.can_spare(from, weight),
            BalancePass::Improve => self.underloaded > 0 || self.is_overloaded(from),
        }
    }

    /// Whether `pass` allows the move. Assumes that `may_move_from` returned true for the source.
    pub(super) fn may_move(&self, pass: BalancePass, from: Peer, to: Peer, weight: u64) -> bool {
        match pass {
            BalancePass::Exchange | BalancePass::Fill => {
                self.is_underloaded(to) && self.can_accept(to, weight)
            }
            BalancePass::Shed => self.can_accept(to, weight),
            BalancePass::Improve => {
                (self.is_overloaded(from) || self.is_underloaded(to)) && self.improves(from, to, weight)
            }
        }
    }

    /// Whether moving `weight` from `from` to an underloaded peer would use up space that the underloaded
    /// peers need for the excess of other overloaded peers. That excess would then cost additional moves.
    pub(super) fn takes_too_much(&self, from: Peer, weight: u64) -> bool {
        let excess = |load: &PeerLoad| load.load.saturating_sub(load.max);
        let underloaded = self.loads.iter().filter(|load| load.load < load.min);
        let space: u64 = underloaded.map(|load| load.max - load.load).sum();
        let spare_space = space.saturating_sub(self.loads.iter().map(excess).sum());
        weight > excess(&self.loads[usize::from(from)]) + spare_space
    }

    /// Whether the move lowers the cost.
    fn improves(&self, from: Peer, to: Peer, weight: u64) -> bool {
        let (source, target) = (&self.loads[usize::from(from)], &self.loads[usize::from(to)]);
        let before = source.deviation(source.load) + target.deviation(target.load);
        let after =
            source.deviation(source.load.saturating_sub(weight)) + target.deviation(target.load + weight);
        let decrease = |load: &PeerLoad| u128::from((2 * load.load).saturating_sub(weight));
        let increase = |load: &PeerLoad| u128::from(2 * load.load + weight);
        let is_more_even = || {
            decrease(source) * u128::from(target.capacity) > increase(target) * u128::from(source.capacity)
        };
        after < before || (after == before && is_more_even())
    }

    /// Returns how far the peer would be outside its limits after gaining `added_weight` and losing
    /// `removed_weight`.
    pub(super) fn deviation_after(&self, peer: Peer, added_weight: u64, removed_weight: u64) -> u64 {
        let load = &self.loads[usize::from(peer)];
        load.deviation((load.load + added_weight).saturating_sub(removed_weight))
    }
}

/// Tolerance for rounding errors. It is far below one unit of weight in the largest total, and far above the
/// error of the few divisions that compute a share.
const ROUNDING: f64 = 1e-6;
