//! The calls and errors of one version by method. Counting a call takes no lock and allocates nothing.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use shardloom_api::workloads::OTHER_METHOD;
use shardloom_protocol::peer::MethodCount;

use crate::telemetry::method_metrics::{MethodMetrics, MethodSeries};

/// A method's position in its version's declared list. The default stands for all other methods.
#[derive(Debug, Clone, Copy, Default)]
pub struct MethodIndex(Option<usize>);

#[derive(Debug)]
pub struct MethodCounts {
    /// In name order. Set before the version's first call runs on this node.
    declared: OnceLock<Box<[MethodCounters]>>,
    other: MethodCounters,
}

#[derive(Debug)]
struct MethodCounters {
    name: String,
    calls: AtomicU64,
    errors: AtomicU64,
    series: MethodSeries,
}

impl MethodCounters {
    fn new(metrics: &MethodMetrics, workload: &str, method: &str) -> MethodCounters {
        let (name, series) = (method.to_owned(), metrics.series(workload, method));
        MethodCounters { name, calls: AtomicU64::new(0), errors: AtomicU64::new(0), series }
    }
}

impl MethodCounts {
    pub fn new(metrics: &MethodMetrics, workload: &str) -> MethodCounts {
        MethodCounts {
            declared: OnceLock::new(),
            other: MethodCounters::new(metrics, workload, OTHER_METHOD),
        }
    }

    pub fn is_declared(&self) -> bool {
        self.declared.get().is_some()
    }

    /// Sets the version's methods, which must be in name order.
    pub fn declare(&self, metrics: &MethodMetrics, workload: &str, methods: &[String]) {
        let counters = |method: &String| MethodCounters::new(metrics, workload, method);
        self.declared.get_or_init(|| methods.iter().map(counters).collect());
    }

    pub fn find(&self, method: &str) -> MethodIndex {
        MethodIndex(self.declared().binary_search_by(|counters| counters.name.as_str().cmp(method)).ok())
    }

    pub fn count_call(&self, method: MethodIndex) {
        let counters = self.get(method);
        counters.calls.fetch_add(1, Ordering::Relaxed);
        counters.series.calls.inc();
    }

    pub fn count_error(&self, method: MethodIndex) {
        let counters = self.get(method);
        counters.errors.fetch_add(1, Ordering::Relaxed);
        counters.series.errors.inc();
    }

    /// Returns the counts of the methods that have had calls.
    pub fn read(&self) -> Vec<MethodCount> {
        let read = |counters: &MethodCounters| MethodCount {
            method: counters.name.clone(),
            calls: counters.calls.load(Ordering::Relaxed),
            errors: counters.errors.load(Ordering::Relaxed),
        };
        self.declared().iter().chain([&self.other]).map(read).filter(|count| count.calls > 0).collect()
    }

    fn declared(&self) -> &[MethodCounters] {
        self.declared.get().map(Box::as_ref).unwrap_or_default()
    }

    fn get(&self, MethodIndex(index): MethodIndex) -> &MethodCounters {
        index.and_then(|index| self.declared().get(index)).unwrap_or(&self.other)
    }
}
