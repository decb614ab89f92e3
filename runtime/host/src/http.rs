//! Calls to HTTP components with buffered request and response bodies.
//!
//! A call is complete when the export has returned, the response body has ended and, for wasi:http 0.3, all
//! of the component's tasks have finished. All writes up to that point form one transaction, and only then
//! may the response be sent. A 5xx response is a failure and discards the writes, like an error from a shard
//! handler. A gateway has no writes, so its response can be sent before its tasks have finished.

mod streamed;

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, Ready, poll_fn, ready, select};
use http::HeaderMap;
use http_body_util::combinators::WithTrailers;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use tokio::sync::oneshot;
use tokio::time::timeout;
use wasmtime::Store;
use wasmtime::component::{Component, InstancePre, ResourceTable};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::{WasiHttpView, p2, p3};

use crate::call::{CallError, GuestOutcome, Reply, ReplyLimits, Request};
use crate::fields;
use crate::guest::Guest;
use crate::stop::{LimitHit, truncate};

pub(crate) use streamed::ResponseSink;

/// The error message for a truncated response.
const INCOMPLETE_BODY: &str = "the response body is incomplete";

/// The error message for a missing response.
const NO_RESPONSE: &str = "the component returned no response";

/// Grace period for a component's tasks, after which its complete response is sent early. Most tasks only
/// clean up, and waiting for them frees the instance for the client's next request.
const CLEANUP_WAIT: Duration = Duration::from_millis(10);

/// A fully buffered request body.
type BufferedBody = WithTrailers<Full<Bytes>, Ready<Option<Result<HeaderMap, Infallible>>>>;

/// A linked HTTP component.
#[derive(Clone)]
pub(crate) enum HttpPre {
    /// Exports `wasi:http/incoming-handler@0.2`.
    P2(p2::bindings::ProxyPre<Guest>),
    /// Exports `wasi:http/handler@0.3`.
    P3(p3::bindings::ServicePre<Guest>),
}

/// The exports of an instantiated HTTP component.
pub(crate) enum HttpExports {
    P2(p2::bindings::Proxy),
    P3(p3::bindings::Service),
}

impl HttpPre {
    pub(crate) fn new(pre: InstancePre<Guest>) -> wasmtime::Result<HttpPre> {
        if exports_p3(pre.component()) {
            return Ok(HttpPre::P3(p3::bindings::ServicePre::new(pre)?));
        }
        Ok(HttpPre::P2(p2::bindings::ProxyPre::new(pre)?))
    }

    pub(crate) async fn instantiate(&self, store: &mut Store<Guest>) -> wasmtime::Result<HttpExports> {
        Ok(match self {
            HttpPre::P2(pre) => HttpExports::P2(pre.instantiate_async(store).await?),
            HttpPre::P3(pre) => HttpExports::P3(pre.instantiate_async(store).await?),
        })
    }
}

fn exports_p3(component: &Component) -> bool {
    let ty = component.component_type();
    ty.exports(component.engine()).any(|(name, _)| name.starts_with("wasi:http/handler@0.3."))
}

impl HttpExports {
    /// Sends a request to the component and buffers its response.
    ///
    /// An error means that the component trapped or was stopped, or that the host failed. The instance is
    /// then dead.
    pub(crate) async fn call(
        &self,
        store: &mut Store<Guest>,
        request: Request,
        limits: ReplyLimits,
    ) -> wasmtime::Result<GuestOutcome> {
        let scheme = scheme(&request);
        let options = ResponseOptions { limits, head: request.method == http::Method::HEAD.as_str() };
        let trailers = (!request.trailers.is_empty()).then(|| Ok(fields::to_http(&request.trailers)));
        let request = match to_http(request) {
            Ok(request) => request.map(|body| Full::new(body).with_trailers(ready(trailers))),
            Err(message) => return Ok(GuestOutcome { result: no_response(message), usable: true }),
        };
        match self {
            HttpExports::P2(proxy) => call_p2(proxy, store, request, scheme, options).await,
            HttpExports::P3(service) => call_p3(service, store, request, options).await,
        }
    }
}

async fn call_p2(
    proxy: &p2::bindings::Proxy,
    store: &mut Store<Guest>,
    request: http::Request<BufferedBody>,
    scheme: Scheme,
    options: ResponseOptions,
) -> wasmtime::Result<GuestOutcome> {
    let (sender, receiver) = oneshot::channel();
    let mut view = store.data_mut().http();
    let request = view.new_incoming_request(scheme, request)?;
    let outparam = view.new_response_outparam(sender)?;
    let buffered_response = Box::pin(async {
        match receiver.await {
            Ok(Ok(response)) => buffer_response(response, options).await,
            Ok(Err(code)) => no_response(error_code_message(&code)),
            Err(_) => no_response(NO_RESPONSE.into()),
        }
    });
    let handler = proxy.wasi_http_incoming_handler();
    let invocation = Box::pin(handler.call_handle(&mut *store, request, outparam));
    let buffered_response = match select(buffered_response, invocation).await {
        // Do not wait for a component whose response is too large. Drop it instead.
        Either::Left((result @ Err(CallError::Limit(_)), _)) => {
            return Ok(GuestOutcome { result, usable: false });
        }
        Either::Left((result, invocation)) => {
            invocation.await?;
            return Ok(GuestOutcome { result, usable: true });
        }
        Either::Right((invocation, buffered_response)) => {
            invocation?;
            buffered_response
        }
    };
    // The component has returned, so all of its output is available. This poll must bypass the task's coop
    // budget, because an exhausted budget would make a finished body look open.
    let mut buffered_response = tokio::task::unconstrained(buffered_response);
    if let Some(result) = poll_once(&mut buffered_response).await {
        return Ok(GuestOutcome { result, usable: true });
    }
    drop_resources(store);
    let result = match poll_once(&mut buffered_response).await {
        Some(result) => result.and_then(check_content_length),
        None => no_response(format!("{INCOMPLETE_BODY}: the component left it open")),
    };
    Ok(GuestOutcome { result, usable: false })
}

/// Drops the resources that a component left open when it returned. Some components never finish their
/// bodies, even though they are complete.
fn drop_resources(store: &mut Store<Guest>) {
    *store.data_mut().http().table = ResourceTable::new();
}

/// Accepts a body that the component did not finish, unless its length differs from `content-length`.
fn check_content_length(reply: Reply) -> Result<Reply, CallError> {
    let declared_length = reply.headers.iter().find(|(name, _)| name == "content-length");
    let declared_length = declared_length.and_then(|(_, length)| length.parse::<usize>().ok());
    match declared_length.filter(|declared_length| *declared_length != reply.body.len()) {
        Some(declared_length) => no_response(format!(
            "{INCOMPLETE_BODY}: received {} of {declared_length} bytes",
            reply.body.len()
        )),
        None => Ok(reply),
    }
}

async fn call_p3(
    service: &p3::bindings::Service,
    store: &mut Store<Guest>,
    request: http::Request<BufferedBody>,
    options: ResponseOptions,
) -> wasmtime::Result<GuestOutcome> {
    let early_reply = store.data_mut().early_reply.take();
    let run = store.run_concurrent(async |accessor| {
        let request = accessor.with(|mut store| {
            let view = store.data_mut().http();
            p3::Request::from_http(view.hooks, request).0
        });
        let response = match service.handle(accessor, request).await? {
            Ok(response) => response,
            Err(code) => {
                let result = no_response(error_code_message(&code));
                // The component's tasks may still be running, and would write into the next call's
                // transaction.
                return wasmtime::error::Ok(GuestOutcome { result, usable: false });
            }
        };
        let response = accessor.with(|store| response.into_http(store, async { Ok(()) }))?;
        let result = buffer_response(response, options).await;
        if matches!(result, Err(CallError::Limit(_))) {
            return Ok(GuestOutcome { result, usable: false });
        }
        let tasks_done = || poll_fn(|context| accessor.poll_no_interesting_tasks(context));
        if let (Some(sender), Ok(reply)) = (early_reply, &result)
            && timeout(CLEANUP_WAIT, tasks_done()).await.is_err()
        {
            let _ = sender.send(reply.clone());
        }
        tasks_done().await;
        Ok(GuestOutcome { result, usable: true })
    });
    run.await?
}

/// The properties of a request that affect how its response is read.
#[derive(Clone, Copy)]
struct ResponseOptions {
    limits: ReplyLimits,
    /// Whether this is a `HEAD` request.
    head: bool,
}

/// Reads a complete response into memory.
async fn buffer_response<B>(
    response: http::Response<B>,
    ResponseOptions { limits: bounds, head }: ResponseOptions,
) -> Result<Reply, CallError>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (parts, body) = response.into_parts();
    // These responses may declare the length of a body that they do not send.
    let has_no_body = head || parts.status == http::StatusCode::NOT_MODIFIED;
    let head = reply_from_head(parts)?;
    let bytes_max = usize::try_from(bounds.reply_bytes).unwrap_or(usize::MAX);
    let (body, trailers) = match Limited::new(body, bytes_max).collect().await {
        Ok(collected) => {
            let trailers = collected.trailers().map(fields::from_http).unwrap_or_default();
            (collected.to_bytes().into(), trailers)
        }
        Err(error) if error.is::<LengthLimitError>() => {
            return Err(CallError::Limit(LimitHit::Reply(bounds.reply_bytes)));
        }
        Err(_) if has_no_body => Default::default(),
        Err(error) => return no_response(body_error_message(&*error)),
    };
    bounds.check(Reply { body, trailers, ..head }).map_err(CallError::Limit)
}

/// Converts a response head to a reply with an empty body.
fn reply_from_head(parts: http::response::Parts) -> Result<Reply, CallError> {
    if parts.status.is_informational() {
        return no_response(format!("the component returned {}, which is not a final status", parts.status));
    }
    let headers = fields::from_http(&parts.headers);
    Ok(Reply { status: parts.status.as_u16(), headers, body: Vec::new(), trailers: Vec::new() })
}

/// Returns the scheme that the caller used.
fn scheme(request: &Request) -> Scheme {
    match &request.http {
        Some(target) if target.tls => Scheme::Https,
        _ => Scheme::Http,
    }
}

/// Converts a request to the form that wasmtime expects.
fn to_http(request: Request) -> Result<http::Request<Bytes>, String> {
    let Request { method, headers, body, http, .. } = request;
    let target = http.ok_or("the call has no HTTP target")?;
    let scheme = if target.tls { "https" } else { "http" };
    let uri = http::Uri::builder()
        .scheme(scheme)
        .authority(target.authority)
        .path_and_query(target.path_and_query)
        .build();
    let mut builder = http::Request::builder()
        .method(method.as_str())
        .uri(uri.map_err(|error| format!("invalid request target: {error}"))?);
    for (name, value) in &headers {
        builder = builder.header(name, &*fields::to_bytes(value));
    }
    builder.body(Bytes::from(body)).map_err(|error| format!("invalid request: {error}"))
}

/// Formats the message for a component that returned an error code instead of a response.
fn error_code_message(code: &dyn std::fmt::Debug) -> String {
    format!("the component returned an error: {code:?}")
}

/// Formats the message for a response body that ended with an error.
fn body_error_message(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref() {
        // wasmtime's own message speaks of a limit.
        Some(wasmtime_wasi_http::Error::HttpResponseBodySize(Some(bytes))) => {
            format!("the response body has {bytes} bytes, which differs from its content-length")
        }
        _ => format!("{INCOMPLETE_BODY}: {error}"),
    }
}

/// Returns a `NoResponse` error. The message is truncated because it may contain text from the component.
fn no_response(message: String) -> Result<Reply, CallError> {
    Err(CallError::NoResponse(truncate(message)))
}

async fn poll_once<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    use std::task::Poll;
    poll_fn(|context| match std::pin::Pin::new(&mut *future).poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}
