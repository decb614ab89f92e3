//! Node selection: the owner first, then the other nodes, and recently unreachable nodes last.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::address::Address;

/// Cooldown after the first failure to reach a node.
const COOLDOWN_MIN: Duration = Duration::from_millis(500);
const COOLDOWN_MAX: Duration = Duration::from_secs(10);
/// Maximum nodes per round, since each one can cost a timeout.
const CANDIDATES_MAX: usize = 16;

/// Cooldowns of recently unreachable nodes.
#[derive(Debug, Default)]
pub(crate) struct Cooldowns {
    by_address: HashMap<Address, Cooldown>,
}

#[derive(Debug, Clone, Copy)]
struct Cooldown {
    until: Instant,
    duration: Duration,
}

impl Cooldowns {
    /// Starts a cooldown for the node, twice as long as its previous one.
    pub(crate) fn mark_unreachable(&mut self, address: &Address, now: Instant) {
        let duration = self
            .by_address
            .get(address)
            .map_or(COOLDOWN_MIN, |cooldown| (cooldown.duration * 2).min(COOLDOWN_MAX));
        self.by_address.insert(address.clone(), Cooldown { until: now + duration, duration });
    }

    /// Clears the node's cooldown.
    pub(crate) fn mark_reachable(&mut self, address: &Address) {
        // Skip the lookup in the common case.
        if !self.by_address.is_empty() {
            self.by_address.remove(address);
        }
    }

    fn is_cooling_down(&self, address: &Address, now: Instant) -> bool {
        self.by_address.get(address).is_some_and(|cooldown| cooldown.until > now)
    }

    /// Returns the nodes to try, without duplicates: the owner, then the others starting at index `rotation`
    /// to spread the load.
    pub(crate) fn order<'a>(
        &self,
        owner: Option<&'a Address>,
        others: &[&'a Address],
        rotation: usize,
        now: Instant,
    ) -> Vec<Address> {
        let start = rotation.checked_rem(others.len()).unwrap_or(0);
        let (before, after) = others.split_at(start);
        let all = owner.into_iter().chain(after.iter().copied()).chain(before.iter().copied());
        let (mut order, mut cooling_down): (Vec<Address>, Vec<Address>) = (Vec::new(), Vec::new());
        for address in all {
            let list = if self.is_cooling_down(address, now) { &mut cooling_down } else { &mut order };
            if !list.contains(address) {
                list.push(address.clone());
            }
        }
        order.append(&mut cooling_down);
        order.truncate(CANDIDATES_MAX);
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> Address {
        format!("127.0.0.1:{port}").parse().unwrap()
    }

    #[test]
    fn owner_first_then_round_robin() {
        let (cooldowns, now) = (Cooldowns::default(), Instant::now());
        let [a, b, c] = [1, 2, 3].map(address);
        let others = [&a, &b, &c];
        assert_eq!(cooldowns.order(Some(&b), &others, 0, now), [b.clone(), a.clone(), c.clone()]);
        assert_eq!(cooldowns.order(None, &others, 4, now), [b.clone(), c.clone(), a.clone()]);
        assert_eq!(cooldowns.order(None, &[], 4, now), []);
    }

    #[test]
    fn unreachable_node_has_growing_cooldown() {
        let (mut cooldowns, now) = (Cooldowns::default(), Instant::now());
        let [a, b] = [1, 2].map(address);
        let first = |cooldowns: &Cooldowns, now| cooldowns.order(Some(&a), &[&a, &b], 0, now)[0].clone();
        cooldowns.mark_unreachable(&a, now);
        assert_eq!(first(&cooldowns, now), b);
        assert_eq!(first(&cooldowns, now + COOLDOWN_MIN), a);
        cooldowns.mark_unreachable(&a, now);
        assert_eq!(first(&cooldowns, now + COOLDOWN_MIN), b);
        assert_eq!(first(&cooldowns, now + COOLDOWN_MIN * 2), a);
        cooldowns.mark_reachable(&a);
        assert_eq!(first(&cooldowns, now), a);
    }
}
