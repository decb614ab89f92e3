//! Duration samples, formatted as text or JSON.

use std::time::Duration;

use serde_json::{Value, json};

/// A collection of measured durations.
#[derive(Default)]
pub(crate) struct Samples(Vec<Duration>);

impl Samples {
    pub(crate) fn add(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    /// Returns the smallest sample that the fraction `fraction` of the samples does not exceed.
    pub(crate) fn quantile(&self, fraction: f64) -> Duration {
        let mut sorted = self.0.clone();
        sorted.sort();
        let last = sorted.len().saturating_sub(1);
        // Round up, so that a quantile is never better than the observed values.
        let index = (fraction * last as f64).ceil() as usize;
        sorted.get(index.min(last)).copied().unwrap_or_default()
    }

    pub(crate) fn quantile_ms(&self, fraction: f64) -> f64 {
        self.quantile(fraction).as_secs_f64() * 1000.0
    }

    pub(crate) fn quantile_us(&self, fraction: f64) -> u64 {
        self.quantile(fraction).as_micros() as u64
    }

    /// Formats the median and the maximum, in seconds.
    pub(crate) fn format_line(&self, name: &str) -> String {
        let (median, max) = (self.quantile(0.5).as_secs_f64(), self.quantile(1.0).as_secs_f64());
        format!("{name:<44} p50 {median:>7.3} s   worst {max:>7.3} s   {} runs", self.0.len())
    }

    /// Returns all samples as JSON, in milliseconds.
    pub(crate) fn to_json(&self) -> Value {
        let samples_ms: Vec<u64> = self.0.iter().map(|sample| sample.as_millis() as u64).collect();
        json!({ "p50_ms": self.quantile(0.5).as_millis() as u64, "worst_ms": self.quantile(1.0).as_millis() as u64,
                "all_ms": samples_ms })
    }
}

impl FromIterator<Duration> for Samples {
    fn from_iter<I: IntoIterator<Item = Duration>>(durations: I) -> Self {
        Self(durations.into_iter().collect())
    }
}

/// The throughput and latencies of one benchmark case, over all rounds.
#[derive(Default)]
pub(crate) struct Rounds {
    /// The calls per second of each round.
    pub(crate) rates: Vec<f64>,
    pub(crate) latencies: Samples,
}

impl Rounds {
    /// Adds a round that lasted `seconds`, given the latency of each call.
    pub(crate) fn add(&mut self, latencies: Vec<Duration>, seconds: u64) {
        self.rates.push(latencies.len() as f64 / seconds as f64);
        self.latencies.0.extend(latencies);
    }

    /// Returns the median calls per second.
    pub(crate) fn rate(&self) -> f64 {
        let mut rates = self.rates.clone();
        rates.sort_by(f64::total_cmp);
        rates.get(rates.len() / 2).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_returns_median_and_maximum() {
        let mut samples = Samples::default();
        (1..=9).rev().for_each(|second| samples.add(Duration::from_secs(second)));
        assert_eq!(samples.quantile(0.5), Duration::from_secs(5));
        assert_eq!(samples.quantile(1.0), Duration::from_secs(9));
    }
}
