//! Prometheus metric for the call threads.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use shardloom_threads::CallThreads;

/// Collector that reads the number of call threads in use on every scrape.
#[derive(Debug)]
pub struct CallThreadsCollector(pub CallThreads);

impl Collector for CallThreadsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let metric = ConstGauge::new(self.0.active_count() as u64);
        let help = "Threads in use for calls: either 1 or limits.call_threads";
        metric.encode(encoder.encode_descriptor("call_threads_in_use", help, None, metric.metric_type())?)
    }
}
