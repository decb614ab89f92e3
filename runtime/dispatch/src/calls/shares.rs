//! The rule by which holders share a limit, such as workloads the bytes in flight.

/// The largest ratio of a holder's part to the free capacity. One holder therefore gets seven eighths of a
/// limit, and any number of them leave room for a new one.
const HELD_PER_FREE_MAX: u64 = 7;

/// Returns whether a holder that has `held` of a resource may take more, while all holders have `used`.
pub fn is_within_share(held: u64, used: u64, max: u64) -> bool {
    held <= max.saturating_sub(used).saturating_mul(HELD_PER_FREE_MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn greedy_holders_leave_room(max in 100..5_000_u64, order in prop::collection::vec(0..3_usize, 1..20)) {
            let mut held = [0; 3];
            for &holder in order.iter().cycle().take(max as usize) {
                held[holder] += u64::from(is_within_share(held[holder], held.iter().sum(), max));
            }
            let used: u64 = held.iter().sum();
            prop_assert!(used >= max / 8 * 7 && used <= max - max / 512, "{held:?}");
        }
    }
}
