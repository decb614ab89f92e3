//! Log-linear latency histograms. Each power of two has eight buckets, so quantiles are accurate to one
//! eighth, and the counts of several nodes can be summed.

/// Number of buckets, covering about one microsecond to one minute.
pub const BUCKETS: usize = 192;
/// Buckets per power of two.
const SUB_BUCKETS: u64 = 8;
const SUB_BUCKETS_LOG2: u32 = 3;

/// Returns the bucket of a latency. The last bucket also holds all larger values.
pub fn bucket_of(micros: u64) -> usize {
    let shift = (u64::BITS - micros.leading_zeros()).saturating_sub(SUB_BUCKETS_LOG2 + 1);
    let bucket = SUB_BUCKETS * u64::from(shift) + (micros >> shift);
    usize::try_from(bucket).unwrap_or(usize::MAX).min(BUCKETS - 1)
}

/// Returns the quantile `fraction` (0 to 1) in microseconds, as the upper bound of its bucket. Returns `None`
/// for an empty histogram.
pub fn quantile(counts: &[u64], fraction: f64) -> Option<u64> {
    let total: u64 = counts.iter().sum();
    let rank = ((total as f64 * fraction).ceil() as u64).max(1);
    let mut cumulative_count = 0;
    let bucket = counts.iter().position(|count| {
        cumulative_count += count;
        cumulative_count >= rank
    })?;
    Some(upper_bound(bucket))
}

/// Returns a bucket's exclusive upper bound in microseconds.
pub fn upper_bound(bucket: usize) -> u64 {
    let shift = (bucket as u64 / SUB_BUCKETS).saturating_sub(1);
    (bucket as u64 - SUB_BUCKETS * shift + 1) << shift
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_is_within_one_eighth() {
        assert_eq!(quantile(&[0; BUCKETS], 0.5), None);
        for micros in [0, 1, 7, 8, 15, 16, 17, 999, 1_000, 12_345, 1_000_000, 50_000_000] {
            let mut counts = [0; BUCKETS];
            counts[bucket_of(micros)] = 3;
            for fraction in [0.0, 0.5, 0.99, 1.0] {
                let estimate = quantile(&counts, fraction).unwrap();
                assert!(
                    estimate > micros && estimate - 1 <= micros + micros / SUB_BUCKETS,
                    "{micros}: {estimate}"
                );
            }
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn buckets_are_contiguous() {
        let mut last = 0;
        for micros in 0..100_000 {
            let bucket = bucket_of(micros);
            assert!(bucket == last || bucket == last + 1, "{micros}");
            last = bucket;
        }
    }

    #[test]
    fn distinguishes_p50_from_p99() {
        let mut counts = [0; BUCKETS];
        counts[bucket_of(1_000)] = 98;
        counts[bucket_of(80_000)] = 2;
        assert!(quantile(&counts, 0.5).unwrap() < 1_200);
        assert!(quantile(&counts, 0.99).unwrap() >= 80_000);
    }
}
