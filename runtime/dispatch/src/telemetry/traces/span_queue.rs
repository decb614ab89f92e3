//! Counts the spans that overflow the queue while a collector is slow. The SDK would drop them silently.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor,
};
use prometheus_client::metrics::counter::Counter;

/// Maximum number of queued spans. This is a few seconds' worth on a node that traces every call.
const WAITING_MAX: usize = 16_384;

/// Wraps the SDK's queue, and never lets it overflow.
#[derive(Debug)]
pub(crate) struct SpanQueue {
    queue: BatchSpanProcessor,
    waiting: Arc<AtomicUsize>,
    dropped: Counter,
    has_warned: AtomicBool,
}

/// An exporter that counts the spans it takes from the queue.
#[derive(Debug)]
struct CountingExporter<E> {
    exporter: E,
    waiting: Arc<AtomicUsize>,
    dropped: Counter,
}

impl SpanQueue {
    /// Creates a queue in front of `exporter`. `dropped_counter` counts the spans that do not reach the
    /// collector.
    pub(crate) fn new(exporter: impl SpanExporter + 'static, dropped_counter: Counter) -> SpanQueue {
        let queue_length = Arc::<AtomicUsize>::default();
        let exporter = CountingExporter {
            exporter,
            waiting: Arc::clone(&queue_length),
            dropped: dropped_counter.clone(),
        };
        let config = BatchConfigBuilder::default().with_max_queue_size(WAITING_MAX).build();
        let queue = BatchSpanProcessor::builder(exporter).with_batch_config(config).build();
        SpanQueue {
            queue,
            waiting: queue_length,
            dropped: dropped_counter,
            has_warned: AtomicBool::new(false),
        }
    }
}

impl SpanProcessor for SpanQueue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.waiting.fetch_add(1, Ordering::Relaxed) < WAITING_MAX {
            return self.queue.on_end(span);
        }
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        self.dropped.inc();
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "dropping spans because the collector is too slow; see shardloom_spans_dropped_total"
            );
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.queue.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.queue.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.queue.set_resource(resource);
    }
}

impl<E: SpanExporter> SpanExporter for CountingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        self.waiting.fetch_sub(count, Ordering::Relaxed);
        let export_result = self.exporter.export(batch).await;
        self.dropped.inc_by(if export_result.is_ok() { 0 } else { count as u64 });
        export_result
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::RwLock;

    use opentelemetry::trace::{Tracer, TracerProvider};
    use opentelemetry_sdk::trace::SdkTracerProvider;

    use super::*;

    /// An exporter that blocks while its lock is held for writing.
    #[derive(Debug, Default, Clone)]
    struct SlowExporter(Arc<RwLock<()>>, Counter);

    impl SpanExporter for SlowExporter {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            drop(self.0.read().unwrap());
            self.1.inc_by(batch.len() as u64);
            Ok(())
        }
    }

    #[test]
    fn spans_are_exported_or_counted() {
        let (collector, dropped_counter) = (SlowExporter::default(), Counter::default());
        let queue = SpanQueue::new(collector.clone(), dropped_counter.clone());
        let provider = SdkTracerProvider::builder().with_span_processor(queue).build();
        let (tracer, stall_guard) = (provider.tracer("test"), collector.0.write().unwrap());
        (0..2 * WAITING_MAX).for_each(|_| drop(tracer.start("span")));
        drop(stall_guard);
        provider.shutdown_with_timeout(Duration::from_secs(60)).unwrap();
        assert!(dropped_counter.get() > 0);
        assert_eq!(collector.1.get() + dropped_counter.get(), 2 * WAITING_MAX as u64);
    }
}
