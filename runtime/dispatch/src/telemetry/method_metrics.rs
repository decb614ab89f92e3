//! Call and error counters by workload and method. Only a method that a component declares gets its own
//! series, so callers cannot create any.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use shardloom_api::workloads::OTHER_METHOD;

/// The most methods of one workload that get series, over all of its versions. A class has a few dozen.
const METHODS_MAX: usize = 256;
/// The longest name of such a method, in bytes. Every scrape repeats it.
const NAME_BYTES_MAX: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabels {
    workload: String,
    method: String,
}

/// The counters of one method, which outlast the versions of its workload.
#[derive(Debug)]
pub struct MethodSeries {
    pub calls: Counter,
    pub errors: Counter,
}

#[derive(Debug, Default)]
pub struct MethodMetrics {
    /// The methods that have series, by workload.
    methods: Mutex<BTreeMap<String, BTreeSet<String>>>,
    calls: Family<MethodLabels, Counter>,
    errors: Family<MethodLabels, Counter>,
}

/// Returns the declared methods that can have series, in name order. The encoder does not escape labels.
pub fn labelled_methods(declared: BTreeSet<String>) -> impl Iterator<Item = String> {
    let is_label = |name: &String| {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name != OTHER_METHOD
            && !name.contains(|character: char| character.is_control() || matches!(character, '"' | '\\'))
    };
    declared.into_iter().filter(is_label).take(METHODS_MAX)
}

impl MethodMetrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register("method_calls", "Calls, messages and timers that ran here", self.calls.clone());
        registry.register(
            "method_errors",
            "Calls, messages and timers that failed here",
            self.errors.clone(),
        );
    }

    /// Returns the counters of a method. New series start at 0, so that an alert sees the first failure.
    pub fn series(&self, workload: &str, method: &str) -> MethodSeries {
        let mut by_workload = self.methods.lock();
        let methods = by_workload.entry(workload.to_owned()).or_default();
        let has_room = methods.len() <= METHODS_MAX || methods.contains(method);
        let method = if has_room { method } else { OTHER_METHOD };
        methods.insert(method.to_owned());
        let labels = MethodLabels { workload: workload.to_owned(), method: method.to_owned() };
        let calls = self.calls.get_or_create(&labels).clone();
        let errors = self.errors.get_or_create(&labels).clone();
        MethodSeries { calls, errors }
    }

    /// Removes the series of the workloads for which `keep` returns false.
    pub fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.methods.lock().retain(|workload, methods| {
            if keep(workload) {
                return true;
            }
            for method in std::mem::take(methods) {
                let labels = MethodLabels { workload: workload.clone(), method };
                self.calls.remove(&labels);
                self.errors.remove(&labels);
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_would_corrupt_a_scrape_get_no_series() {
        let long = "m".repeat(NAME_BYTES_MAX + 1);
        let declared =
            ["", "$turn", OTHER_METHOD, "a\"} 1", "a\\", "a\nb", "grüße", &long].map(str::to_owned);
        assert_eq!(Vec::from_iter(labelled_methods(declared.into())), ["$turn", "grüße"]);
    }

    #[test]
    fn series_are_bounded_over_many_versions() {
        let metrics = MethodMetrics::default();
        let other = metrics.series("w", OTHER_METHOD);
        for method in 0..METHODS_MAX + 7 {
            metrics.series("w", &method.to_string()).calls.inc();
        }
        assert_eq!((other.calls.get(), metrics.series("w", "0").calls.get()), (7, 1));
    }
}
