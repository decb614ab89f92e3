//! Picks the key and method of each call. The choice is seeded, so two runs can make the same calls in the
//! same order.

use anyhow::{anyhow, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Distribution, Zipf};

/// The key and method of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SampledCall {
    /// The zero-based key index. With Zipf, lower indexes are more frequent.
    pub(super) key: u32,
    /// The zero-based method index.
    pub(super) method: usize,
}

#[derive(Debug, Clone, Copy)]
enum KeyDistribution {
    Uniform(u32),
    Zipf(Zipf<f64>, u32),
}

#[derive(Debug)]
pub(super) struct CallSampler {
    rng: StdRng,
    distribution: KeyDistribution,
    /// The cumulative weight of each method.
    weights: Vec<u64>,
}

impl CallSampler {
    /// Creates a sampler over `keys` keys, with an optional Zipf exponent, and over methods with the given
    /// weights. Fails if there is no key, or no method with a nonzero weight.
    pub(super) fn new(
        seed: u64,
        keys: u32,
        zipf: Option<f64>,
        weights: impl Iterator<Item = u32>,
    ) -> anyhow::Result<CallSampler> {
        let distribution = match zipf {
            Some(exponent) => {
                let zipf = Zipf::new(f64::from(keys), exponent)
                    .map_err(|error| anyhow!("--zipf {exponent}: {error}"))?;
                KeyDistribution::Zipf(zipf, keys)
            }
            None => KeyDistribution::Uniform(keys),
        };
        let sum = |sum: &mut u64, weight: u32| {
            *sum += u64::from(weight);
            Some(*sum)
        };
        let weights: Vec<u64> = weights.scan(0, sum).collect();
        ensure!(
            keys > 0 && weights.last().is_some_and(|sum| *sum > 0),
            "at least one key and one --method with a nonzero weight are required"
        );
        Ok(CallSampler { rng: StdRng::seed_from_u64(seed), distribution, weights })
    }

    pub(super) fn next_call(&mut self) -> SampledCall {
        let key = match self.distribution {
            KeyDistribution::Uniform(keys) => self.rng.random_range(0..keys),
            // Zipf ranks start at 1, and are whole numbers represented as floats.
            KeyDistribution::Zipf(zipf, keys) => (zipf.sample(&mut self.rng) as u32).clamp(1, keys) - 1,
        };
        let method = match self.weights.as_slice() {
            [] | [_] => 0,
            [.., sum] => {
                let roll = self.rng.random_range(0..*sum);
                self.weights.partition_point(|upper_bound| *upper_bound <= roll)
            }
        };
        SampledCall { key, method }
    }

    /// Returns a uniformly random index below `count`.
    pub(super) fn random_index(&mut self, count: usize) -> usize {
        if count > 1 { self.rng.random_range(0..count) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS: u32 = 200_000;

    fn sample_counts(keys: u32, zipf: Option<f64>, weights: &[u32]) -> (Vec<u32>, Vec<u32>) {
        let mut sampler = CallSampler::new(7, keys, zipf, weights.iter().copied()).unwrap();
        let (mut by_key, mut by_method) = (vec![0; keys as usize], vec![0; weights.len()]);
        for _ in 0..CALLS {
            let SampledCall { key, method } = sampler.next_call();
            by_key[key as usize] += 1;
            by_method[method] += 1;
        }
        (by_key, by_method)
    }

    fn near(count: u32, share: f64) -> bool {
        (f64::from(count) / f64::from(CALLS) - share).abs() < 0.01
    }

    #[test]
    fn keys_follow_zipf_distribution() {
        for exponent in [0.5, 0.99, 1.0, 1.5] {
            let (by_key, _) = sample_counts(1_000, Some(exponent), &[1]);
            let weight = |key: usize| ((key + 1) as f64).powf(-exponent);
            let total_weight: f64 = (0..1_000).map(weight).sum();
            for key in [0, 1, 2, 9, 99, 999] {
                let expected_share = weight(key) / total_weight;
                assert!(
                    near(by_key[key], expected_share),
                    "{exponent}, {key}: {} for {expected_share}",
                    by_key[key]
                );
            }
        }
    }

    #[test]
    fn keys_are_uniform_by_default() {
        let (by_key, _) = sample_counts(10, None, &[1]);
        assert!(by_key.iter().all(|count| near(*count, 0.1)), "{by_key:?}");
    }

    #[test]
    fn methods_follow_weights() {
        let (_, by_method) = sample_counts(1, None, &[3, 0, 1]);
        assert!(near(by_method[0], 0.75) && by_method[1] == 0 && near(by_method[2], 0.25), "{by_method:?}");
    }

    #[test]
    fn same_seed_gives_same_calls() {
        let calls = |seed| {
            let mut sampler = CallSampler::new(seed, 1_000, Some(0.99), [1, 2].into_iter()).unwrap();
            (0..100).map(|_| sampler.next_call()).collect::<Vec<_>>()
        };
        assert_eq!(calls(1), calls(1));
        assert_ne!(calls(1), calls(2));
    }

    #[test]
    fn rejects_empty_keys_or_methods() {
        assert!(CallSampler::new(1, 0, None, [1].into_iter()).is_err());
        assert!(CallSampler::new(1, 1, None, [0].into_iter()).is_err());
        assert!(CallSampler::new(1, 1, None, std::iter::empty()).is_err());
    }
}
