//! Exports call traces to an OpenTelemetry collector.
//!
//! The node that receives a call from a client creates a span for it, and sets that span as the parent in the
//! call's `traceparent`. Every node that the call is forwarded to, and the guest itself, then adds to the
//! same trace. A message or a timer [stores its sender's span](shardloom_objects::trace), and each attempt
//! to run it is a child of that span. So is each of a guest's [`requests`].

pub mod requests;
pub(crate) mod span_queue;

use std::cell::Cell;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{
    Span, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt, TraceState, Tracer, TracerProvider,
};
use opentelemetry::{Context, KeyValue, SpanId, TraceId};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, Sampler, SdkTracer, SdkTracerProvider};
use prometheus_client::metrics::counter::Counter;
use shardloom_api::location::CallCause;
use shardloom_host::GuestSpan;
use shardloom_objects::trace::{HOPS_HEADER, TRACEPARENT, TraceParent};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::outbound::system_ca_certificates;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use self::span_queue::SpanQueue;
use crate::config::TraceConfig;

/// The collector's path for spans.
const PATH: &str = "v1/traces";
/// Timeout for exporting a batch of a few hundred spans.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for flushing the last spans at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates spans once a collector is configured. Until then, the cost per call is a single check.
#[derive(Debug, Default)]
pub struct Traces(OnceLock<TracePipeline>);

#[derive(Debug)]
struct TracePipeline {
    tracer: SdkTracer,
    provider: SdkTracerProvider,
}

/// The context of a sampled trace.
#[derive(Clone, Debug)]
pub struct TraceContext(Context);

/// The span of a call that a client sent to this node, or of an attempt to run a message or a timer.
#[derive(Debug)]
pub struct CallSpan(<SdkTracer as Tracer>::Span);

/// Adds the node's defaults to the attributes from `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`.
fn resource(detected_resource: &Resource, node: NodeId) -> Resource {
    // The SDK reports `unknown_service:BINARY` if the environment names no service.
    let configured_attributes = detected_resource.iter().filter(|(key, value)| {
        key.as_str() != "service.name" || !value.as_str().starts_with("unknown_service")
    });
    Resource::builder_empty()
        .with_service_name("shardloom")
        .with_attribute(KeyValue::new("service.instance.id", node.to_string()))
        .with_attributes(configured_attributes.map(|(key, value)| KeyValue::new(key.clone(), value.clone())))
        .build()
}

impl Traces {
    /// Starts exporting traces to the configured collector, if any. `dropped_counter` counts the spans that
    /// do not reach it. Fails if the collector's address is invalid.
    pub fn start(&self, config: &TraceConfig, node: NodeId, dropped_counter: Counter) -> anyhow::Result<()> {
        let Some(collector) = &config.collector else { return Ok(()) };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(ExportClient::default())
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(format!("{}/{PATH}", collector.trim_end_matches('/')))
            .with_timeout(EXPORT_TIMEOUT)
            .build()?;
        let provider = SdkTracerProvider::builder()
            .with_span_processor(SpanQueue::new(exporter, dropped_counter))
            .with_id_generator(SpanIdGenerator::default())
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(config.share))))
            .with_resource(resource(&Resource::builder().build(), node))
            .build();
        let _ = self.0.set(TracePipeline { tracer: provider.tracer("shardloom"), provider });
        Ok(())
    }

    /// Starts the span of a client's call, if the caller or the sampling ratio selects it, and updates
    /// `headers` to refer to that span.
    pub fn start_call(
        &self,
        workload: &str,
        method: &str,
        headers: &mut Vec<(String, String)>,
    ) -> Option<CallSpan> {
        let tracer = &self.0.get()?.tracer;
        let span = tracer.span_builder(format!("call {workload}")).with_kind(SpanKind::Server);
        CallSpan::start(tracer, span, workload, method, headers)
    }

    /// Like [`Traces::start_call`], for an attempt to run a message or a timer. Also returns the parent of
    /// the attempt's own messages, timers and requests.
    pub fn start_stored_call(
        &self,
        cause: CallCause,
        workload: &str,
        method: &str,
        queued_at: Instant,
        headers: &mut Vec<(String, String)>,
    ) -> Option<(CallSpan, TraceParent)> {
        let tracer = &self.0.get()?.tracer;
        let span = tracer.span_builder(format!("{} {workload}", cause.name())).with_kind(SpanKind::Consumer);
        let span = span.with_start_time(to_system_time(queued_at));
        let span = CallSpan::start(tracer, span, workload, method, headers)?;
        let parent = TraceParent::from_headers(headers)?;
        headers.retain(|(name, _)| name != HOPS_HEADER);
        Some((span, TraceParent { hops: parent.hops.saturating_add(1), ..parent }))
    }

    pub fn is_enabled(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns a call's trace context, if the call is sampled.
    pub fn context_from_headers(&self, headers: &[(String, String)]) -> Option<TraceContext> {
        self.0.get()?;
        let context = TraceContextPropagator::new().extract(&HeaderExtractor(headers));
        context.span().span_context().is_sampled().then_some(TraceContext(context))
    }

    /// Records a finished phase of a call as a child span.
    pub fn record_span(
        &self,
        parent: &TraceContext,
        name: &'static str,
        times: Range<Instant>,
        attributes: Vec<KeyValue>,
    ) {
        let Some(TracePipeline { tracer, .. }) = self.0.get() else { return };
        let span = tracer
            .span_builder(name)
            .with_start_time(to_system_time(times.start))
            .with_attributes(attributes);
        span.start_with_context(tracer, &parent.0).end_with_timestamp(to_system_time(times.end));
    }

    /// Records a span that a guest reported.
    pub fn record_guest_span(&self, span: GuestSpan) {
        let headers = [(TRACEPARENT.to_owned(), span.traceparent)];
        let (Some(TraceContext(call)), Some(TracePipeline { tracer, .. })) =
            (self.context_from_headers(&headers), self.0.get())
        else {
            return;
        };
        // The parent is in the same trace. It is either the call or another span of the guest.
        let call_context = call.span().span_context().clone();
        let parent = SpanId::from_hex(&span.parent).ok().filter(|id| *id != SpanId::INVALID);
        let parent = parent.unwrap_or(call_context.span_id());
        let parent = SpanContext::new(
            call_context.trace_id(),
            parent,
            call_context.trace_flags(),
            true,
            TraceState::NONE,
        );
        let parent = Context::new().with_remote_span_context(parent);
        let attributes = span.attributes.into_iter().map(|(key, value)| KeyValue::new(key, value));
        let builder = tracer.span_builder(span.name).with_start_time(span.time.0);
        let builder = builder.with_attributes(attributes.collect::<Vec<_>>());
        let mut started = match SpanId::from_hex(&span.id) {
            Ok(id) if id != SpanId::INVALID => {
                with_span_id(id, || builder.start_with_context(tracer, &parent))
            }
            _ => return,
        };
        if let Some(message) = span.error {
            started.set_status(Status::error(message));
        }
        started.end_with_timestamp(span.time.1);
    }

    /// Flushes pending spans. May block for two seconds.
    pub fn shutdown(&self) {
        if let Some(TracePipeline { provider, .. }) = self.0.get()
            && let Err(error) = provider.shutdown_with_timeout(FLUSH_TIMEOUT)
        {
            tracing::warn!(%error, "failed to flush traces to the collector");
        }
    }
}

impl CallSpan {
    fn start(
        tracer: &SdkTracer,
        span: SpanBuilder,
        workload: &str,
        method: &str,
        headers: &mut Vec<(String, String)>,
    ) -> Option<CallSpan> {
        let parent = TraceContextPropagator::new().extract(&HeaderExtractor(headers));
        let attributes = [
            KeyValue::new("shardloom.workload", workload.to_owned()),
            KeyValue::new("shardloom.method", method.to_owned()),
        ];
        let span = CallSpan(span.with_attributes(attributes).start_with_context(tracer, &parent));
        if !span.0.span_context().is_sampled() {
            return None;
        }
        TraceContextPropagator::new().inject_context(&span.context().0, &mut HeaderInjector(headers));
        Some(span)
    }

    /// Returns the context of the span's children.
    pub fn context(&self) -> TraceContext {
        TraceContext(Context::new().with_remote_span_context(self.0.span_context().clone()))
    }

    /// Ends the span. `is_failure` is set if the cluster or the guest caused an error.
    pub fn finish(mut self, outcome: &'static str, is_failure: bool) {
        self.0.set_attribute(KeyValue::new("shardloom.outcome", outcome));
        if is_failure {
            self.0.set_status(Status::error(outcome));
        }
        self.0.end();
    }
}

/// Converts an instant to the wall clock that spans use.
fn to_system_time(instant: Instant) -> SystemTime {
    SystemTime::now() - instant.elapsed()
}

struct HeaderExtractor<'a>(&'a [(String, String)]);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, header_name: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == header_name).map(|(_, value)| value.as_str())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name.as_str()).collect()
    }
}

struct HeaderInjector<'a>(&'a mut Vec<(String, String)>);

impl Injector for HeaderInjector<'_> {
    fn set(&mut self, name: &str, value: String) {
        // Leave the trace state of other vendors unchanged.
        if name == TRACEPARENT {
            self.0.retain(|(existing_name, _)| existing_name != name);
            self.0.push((name.to_owned(), value));
        }
    }
}

/// HTTP client that exports spans on the SDK's batch thread. It logs export failures, which the SDK would
/// hide.
#[derive(Debug)]
struct ExportClient {
    agent: ureq::Agent,
    is_failing: AtomicBool,
}

/// Returns the system CAs, or the CAs that browsers trust if the system has none.
fn trusted_roots() -> RootCerts {
    let roots =
        Vec::from_iter(system_ca_certificates().iter().map(|der| Certificate::from_der(der).to_owned()));
    if roots.is_empty() { RootCerts::WebPki } else { RootCerts::new_with_certs(&roots) }
}

impl Default for ExportClient {
    fn default() -> ExportClient {
        shardloom_transport::outbound::install_cryptography();
        let config =
            ureq::Agent::config_builder().timeout_global(Some(EXPORT_TIMEOUT)).http_status_as_error(false);
        ExportClient {
            agent: config.tls_config(TlsConfig::builder().root_certs(trusted_roots()).build()).build().into(),
            is_failing: AtomicBool::new(false),
        }
    }
}

impl ExportClient {
    fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, mut body) = self.agent.run(request.map(|body| body.to_vec()))?.into_parts();
        Ok(Response::from_parts(head, body.read_to_vec()?.into()))
    }

    /// Logs once when exports start to fail, and once when they recover.
    fn log_transition(&self, failure: Option<String>) {
        let was_failing = self.is_failing.swap(failure.is_some(), Ordering::Relaxed);
        match failure {
            Some(reason) if !was_failing => {
                tracing::warn!(
                    reason,
                    "failed to export traces; check that --traces points to an OTLP/HTTP collector"
                );
            }
            None if was_failing => tracing::info!("trace export recovered"),
            _ => {}
        }
    }
}

#[async_trait]
impl HttpClient for ExportClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let send_future = self.send(request);
        self.log_transition(match &send_future {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("collector returned {}", response.status())),
            Err(error) => Some(error.to_string()),
        });
        Ok(send_future?)
    }
}

thread_local! {
    /// ID of the next span started on this thread.
    static NEXT_SPAN_ID: Cell<Option<SpanId>> = const { Cell::new(None) };
}

/// Generates random IDs, except for guest spans, whose IDs the guest has already chosen. A generator is the
/// only way to give a span a specific ID.
#[derive(Debug, Default)]
struct SpanIdGenerator(RandomIdGenerator);

/// Runs `start`, giving this ID to the span that it starts.
fn with_span_id<T>(id: SpanId, start: impl FnOnce() -> T) -> T {
    NEXT_SPAN_ID.set(Some(id));
    let started = start();
    NEXT_SPAN_ID.set(None);
    started
}

impl IdGenerator for SpanIdGenerator {
    fn new_trace_id(&self) -> TraceId {
        self.0.new_trace_id()
    }

    fn new_span_id(&self) -> SpanId {
        NEXT_SPAN_ID.take().unwrap_or_else(|| self.0.new_span_id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn headers(parent: &str) -> Vec<(String, String)> {
        vec![("a".to_owned(), "b".to_owned()), (TRACEPARENT.to_owned(), parent.to_owned())]
    }

    fn traces(sample_ratio: f64) -> Traces {
        let traces = Traces::default();
        // Nothing listens on this port, so spans stay queued until the process exits.
        let config = TraceConfig { collector: Some("http://127.0.0.1:9/".to_owned()), share: sample_ratio };
        traces.start(&config, NodeId(1), Counter::default()).unwrap();
        traces
    }

    #[test]
    fn call_span_joins_caller_trace() {
        let (traces, mut headers) = (traces(0.0), headers(CALLER));
        assert!(traces.start_call("w", "m", &mut headers).is_some());
        let parent = &headers[1].1;
        assert!(parent.starts_with(&CALLER[..36]) && parent != CALLER && parent.ends_with("-01"), "{parent}");
        assert_eq!(headers.len(), 2);
        assert!(traces.context_from_headers(&headers).is_some());
    }

    #[test]
    fn sampling_respects_ratio_and_parent() {
        assert!(traces(0.0).start_call("w", "", &mut Vec::new()).is_none());
        assert!(traces(1.0).start_call("w", "", &mut Vec::new()).is_some());
        let mut unsampled_headers = headers(&CALLER.replace("-01", "-00"));
        assert!(traces(1.0).start_call("w", "", &mut unsampled_headers).is_none());
        assert_eq!(unsampled_headers, headers(&CALLER.replace("-01", "-00")));
        assert!(Traces::default().start_call("w", "", &mut headers(CALLER)).is_none());
        assert!(Traces::default().context_from_headers(&headers(CALLER)).is_none());
    }

    #[test]
    fn environment_overrides_resource_defaults() {
        let merged_value = |key: &'static str, detected: &'static str| {
            let detected = Resource::builder_empty().with_attribute(KeyValue::new(key, detected)).build();
            resource(&detected, NodeId(1)).get(&key.into()).unwrap().to_string()
        };
        assert_eq!(merged_value("service.name", "orders"), "orders");
        assert_eq!(merged_value("service.name", "unknown_service:node"), "shardloom");
        assert_eq!(merged_value("service.instance.id", "pod-1"), "pod-1");
    }
}
