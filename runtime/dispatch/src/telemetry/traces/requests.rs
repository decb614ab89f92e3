//! The spans of a guest's outgoing HTTP requests.

use futures::FutureExt;
use futures::future::BoxFuture;
use opentelemetry::trace::{
    Span, SpanContext, SpanKind, Status, TraceContextExt, TraceFlags, TraceState, Tracer,
};
use opentelemetry::{Context, KeyValue, SpanId, TraceId};
use opentelemetry_sdk::trace::SdkTracer;
use shardloom_host::{OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts};
use shardloom_objects::trace::TraceParent;

use super::Traces;

/// Adds the requests of one call to its trace.
#[derive(Clone, Debug)]
pub struct RequestTracer {
    tracer: SdkTracer,
    parent: TraceParent,
}

impl Traces {
    /// Returns `None` if no collector is configured.
    pub fn request_tracer(&self, parent: TraceParent) -> Option<RequestTracer> {
        Some(RequestTracer { tracer: self.0.get()?.tracer.clone(), parent })
    }
}

/// Sends a request. With a tracer, a span covers it up to the response head, and the request has that span
/// as a [`TraceParent`] extension. `hosts` decides whether the destination may see it.
pub fn send(
    tracer: Option<RequestTracer>,
    hosts: &dyn OutgoingHttp,
    mut request: http::Request<OutgoingBody>,
    timeouts: OutgoingTimeouts,
) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>> {
    let Some(RequestTracer { tracer, parent }) = tracer else { return hosts.send(request, timeouts) };
    let trace_id = TraceId::from_bytes(parent.trace_id.to_be_bytes());
    let parent_id = SpanId::from_bytes(parent.span_id.to_be_bytes());
    let context = SpanContext::new(trace_id, parent_id, TraceFlags::SAMPLED, true, TraceState::NONE);
    // The path is omitted, because that of a webhook is often a secret.
    let attributes = [
        KeyValue::new("http.request.method", request.method().to_string()),
        KeyValue::new("server.address", request.uri().host().unwrap_or_default().to_owned()),
    ];
    let builder = tracer.span_builder("request").with_kind(SpanKind::Client).with_attributes(attributes);
    let mut span = builder.start_with_context(&tracer, &Context::new().with_remote_span_context(context));
    let span_id = u64::from_be_bytes(span.span_context().span_id().to_bytes());
    request.extensions_mut().insert(TraceParent { span_id, ..parent });
    let end_span = move |result: &Result<OutgoingResponse, OutgoingError>| {
        match result.as_ref().map(|(response, _)| response.status()) {
            Ok(status) => {
                span.set_attribute(KeyValue::new("http.response.status_code", i64::from(status.as_u16())));
                if status.is_client_error() || status.is_server_error() {
                    span.set_status(Status::error(status.to_string()));
                }
            }
            Err(error) => span.set_status(Status::error(error.to_string())),
        }
        span.end();
    };
    hosts.send(request, timeouts).inspect(end_span).boxed()
}
