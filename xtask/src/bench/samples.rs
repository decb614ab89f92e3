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

    pub(crate) fn for_each(&self, visit: impl FnMut(Duration)) {
        self.0.iter().copied().for_each(visit);
    }

    /// Returns the smallest sample that the fraction `share` of the samples does not exceed.
    pub(crate) fn quantile(&self, share: f64) -> Duration {
        let mut sorted = self.0.clone();
        sorted.sort();
        let last = sorted.len().saturating_sub(1);
        // Round up, so that a quantile is never better than the observed values.
        let index = (share * last as f64).ceil() as usize;
        sorted.get(index.min(last)).copied().unwrap_or_default()
    }

    /// Formats the median and the maximum, in seconds.
    pub(crate) fn format_line(&self, name: &str) -> String {
        let (median, worst) = (self.quantile(0.5).as_secs_f64(), self.quantile(1.0).as_secs_f64());
        format!("{name:<44} p50 {median:>7.3} s   worst {worst:>7.3} s   {} runs", self.0.len())
    }

    /// Returns all samples as JSON, in milliseconds.
    pub(crate) fn to_json(&self) -> Value {
        let all: Vec<u64> = self.0.iter().map(|sample| sample.as_millis() as u64).collect();
        json!({ "p50_ms": self.quantile(0.5).as_millis() as u64, "worst_ms": self.quantile(1.0).as_millis() as u64,
                "all_ms": all })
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
