//! Computes each node's target load: its share of a total, in proportion to capacity, as far as the placement
//! rules allow.

use super::peers::Peers;

/// A participant in a division: its relative capacity, and the largest share that it can accept.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub(super) capacity: u64,
    pub(super) share_max: u64,
}

/// Divides `total` in proportion to capacity. The excess over a participant's maximum goes to the others in
/// the same proportion. Any amount that no participant can accept stays unassigned.
pub(super) fn divide(total: f64, claims: &[Claim]) -> Vec<f64> {
    let mut shares = vec![0.0; claims.len()];
    let mut open: Vec<usize> = (0..claims.len()).collect();
    let mut remaining = total;
    loop {
        let capacity: u64 = open.iter().map(|index| claims[*index].capacity).sum();
        if capacity == 0 {
            return shares;
        }
        let unit = remaining / capacity as f64;
        let open_count = open.len();
        open.retain(|index| {
            let claim = claims[*index];
            let is_full = claim.capacity as f64 * unit >= claim.share_max as f64;
            if is_full {
                shares[*index] = claim.share_max as f64;
                remaining -= claim.share_max as f64;
            }
            !is_full
        });
        if open.len() == open_count {
            open.iter().for_each(|index| shares[*index] = claims[*index].capacity as f64 * unit);
            return shares;
        }
    }
}

/// Returns each eligible owner's share of the total owned weight.
pub(super) fn owner_shares(peers: &Peers, total: u64) -> Vec<f64> {
    let claims: Vec<Claim> = peers
        .owners()
        .iter()
        .map(|peer| Claim { capacity: peers.capacity(*peer), share_max: u64::MAX })
        .collect();
    divide(total as f64, &claims)
}

/// Returns each live peer's share of the total replica weight. `shard_weight_total` counts each shard once. A
/// node holds a shard at most once, and a zone at most as often as an even spread of `target_replicas`
/// requires.
pub(super) fn replica_shares(
    peers: &Peers,
    total: u64,
    shard_weight_total: u64,
    target_replicas: usize,
) -> Vec<f64> {
    let mut zones: Vec<Vec<usize>> = vec![Vec::new(); peers.zone_count()];
    for (index, peer) in peers.live().iter().enumerate() {
        zones[peers.zone(*peer)].push(index);
    }
    let claim = |index: &usize| Claim {
        capacity: peers.capacity(peers.live()[*index]),
        share_max: shard_weight_total,
    };
    let per_zone_max = replicas_per_zone_max(zones.iter().map(Vec::len), target_replicas);
    let zone_claims: Vec<Claim> = zones
        .iter()
        .map(|nodes| Claim {
            capacity: nodes.iter().map(|index| claim(index).capacity).sum(),
            share_max: shard_weight_total.saturating_mul(nodes.len().min(per_zone_max) as u64),
        })
        .collect();
    let mut shares = vec![0.0; peers.live().len()];
    for (zone_share, nodes) in divide(total as f64, &zone_claims).into_iter().zip(&zones) {
        let claims: Vec<Claim> = nodes.iter().map(claim).collect();
        for (share, index) in divide(zone_share, &claims).into_iter().zip(nodes) {
            shares[*index] = share;
        }
    }
    shares
}

/// Returns the number of a shard's replicas in the fullest zone, when they are spread as evenly as the zone
/// sizes allow.
fn replicas_per_zone_max(sizes: impl Iterator<Item = usize> + Clone, target_replicas: usize) -> usize {
    (1..=target_replicas)
        .find(|limit| sizes.clone().map(|size| size.min(*limit)).sum::<usize>() >= target_replicas)
        .unwrap_or(target_replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_share_is_redistributed() {
        let claim = |capacity, share_max| Claim { capacity, share_max };
        let shares = divide(30.0, &[claim(1, 100), claim(1, 100), claim(8, 10)]);
        assert_eq!(shares, [10.0, 10.0, 10.0]);
        assert_eq!(divide(30.0, &[claim(1, 5), claim(1, 5)]), [5.0, 5.0]);
        assert_eq!(divide(30.0, &[]), [0.0; 0]);
    }

    #[test]
    fn zone_limit_follows_even_spread() {
        assert_eq!(replicas_per_zone_max([5, 5].into_iter(), 3), 2);
        assert_eq!(replicas_per_zone_max([5, 5, 5].into_iter(), 3), 1);
        assert_eq!(replicas_per_zone_max([1, 5].into_iter(), 4), 3);
        assert_eq!(replicas_per_zone_max([1].into_iter(), 3), 3);
    }
}
