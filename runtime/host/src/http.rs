//! Calls to HTTP components.
//!
//! A call is complete when the export has returned, the response body has ended and, for wasi:http 0.3, all
//! of the component's tasks have finished. All writes up to that point form one transaction, and only then
//! may the response be sent. A 5xx response is a failure and discards the writes, like an error from a shard
//! handler. A gateway has no writes, so its response can be sent before its tasks have finished.
//!
//! `reader` receives the response, `buffered` calls the `http-handler` export, and `streamed` runs the calls
//! that stream both bodies and have state.

mod buffered;
mod reader;
mod streamed;

use std::pin::pin;

use bytes::Bytes;
use futures::future::{Either, poll_fn, ready, select};
use http::HeaderValue;
use http_body_util::{BodyExt, Full};
use tokio::sync::oneshot;
use wasmtime::Store;
use wasmtime::component::{Accessor, Component, ComponentExportIndex, InstancePre, ResourceTable};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::body::{HostOutgoingBody, StreamContext};
use wasmtime_wasi_http::{WasiHttpView, p2, p3};

use self::buffered::BufferedHandle;
use self::reader::ResponseReader;
use crate::async_handler::start_at_once;
use crate::call::{CallError, GuestOutcome, Reply, ReplyLimits, Request};
use crate::fields;
use crate::guest::Guest;
use crate::stop::truncate;
use crate::streams::IncomingBody;

pub use buffered::BUFFERED_REQUEST_BYTES_MAX;
pub(crate) use streamed::ResponseSink;

/// The error message for a truncated response.
const INCOMPLETE_BODY: &str = "the response body is incomplete";

/// The error message for a missing response.
const NO_RESPONSE: &str = "the component returned no response";

/// The error message for a call that is not an HTTP request.
const NO_TARGET: &str = "the call has no HTTP target";

/// A linked HTTP component.
#[derive(Clone)]
pub(crate) enum HttpPre {
    /// Exports `wasi:http/incoming-handler@0.2`.
    P2(p2::bindings::ProxyPre<Guest>),
    /// Exports `wasi:http/handler@0.3`, and optionally `http-handler`.
    P3(p3::bindings::ServicePre<Guest>, Option<ComponentExportIndex>),
}

/// The exports of an instantiated HTTP component.
pub(crate) enum HttpExports {
    P2(p2::bindings::Proxy),
    P3(P3Exports),
}

pub(crate) struct P3Exports {
    service: p3::bindings::Service,
    buffered: Option<BufferedHandle>,
}

impl HttpPre {
    pub(crate) fn new(pre: InstancePre<Guest>) -> wasmtime::Result<HttpPre> {
        let buffered = buffered::find_export(&pre)?;
        if exports_p3(pre.component()) {
            return Ok(HttpPre::P3(p3::bindings::ServicePre::new(pre)?, buffered));
        }
        wasmtime::ensure!(buffered.is_none(), "`http-handler` requires the export `wasi:http/handler@0.3.0`");
        Ok(HttpPre::P2(p2::bindings::ProxyPre::new(pre)?))
    }

    pub(crate) async fn instantiate(&self, store: &mut Store<Guest>) -> wasmtime::Result<HttpExports> {
        Ok(match self {
            HttpPre::P2(pre) => HttpExports::P2(pre.instantiate_async(store).await?),
            HttpPre::P3(pre, buffered) => {
                let instance = pre.instance_pre().instantiate_async(&mut *store).await?;
                let buffered =
                    buffered.map(|index| instance.get_typed_func(&mut *store, index)).transpose()?;
                HttpExports::P3(P3Exports {
                    service: p3::bindings::Service::new(store, &instance)?,
                    buffered,
                })
            }
        })
    }
}

fn exports_p3(component: &Component) -> bool {
    let ty = component.component_type();
    ty.exports(component.engine()).any(|(name, _)| name.starts_with("wasi:http/handler@0.3."))
}

impl HttpExports {
    /// Sends a request to the component and reads its response.
    ///
    /// An error means that the component trapped or was stopped, or that the host failed. The instance is
    /// then dead.
    pub(crate) async fn call(
        &self,
        store: &mut Store<Guest>,
        request: Request,
        limits: ReplyLimits,
    ) -> wasmtime::Result<GuestOutcome> {
        let guest = store.data_mut();
        let gateway_request = guest.gateway_request.as_mut();
        let (responder, streamed_body) =
            gateway_request.map(|gateway| (gateway.responder.clone(), gateway.streamed_body.take())).unzip();
        let streamed_body = streamed_body.flatten();
        let is_head = request.method == http::Method::HEAD.as_str();
        let reader = ResponseReader::new(limits, is_head, responder, guest.time_limiter.clock());
        match self {
            HttpExports::P3(P3Exports { buffered: Some(handle), .. })
                if streamed_body.is_none() && buffered::accepts(&request) =>
            {
                buffered::call(handle, store, request, &reader).await
            }
            // Boxed so that the buffered export does not pay for the size of this future.
            _ => Box::pin(self.call_wasi(store, request, streamed_body, &reader)).await,
        }
    }

    async fn call_wasi(
        &self,
        store: &mut Store<Guest>,
        request: Request,
        streamed_body: Option<IncomingBody>,
        reader: &ResponseReader,
    ) -> wasmtime::Result<GuestOutcome> {
        let scheme = scheme(&request);
        let trailers = (!request.trailers.is_empty()).then(|| Ok(fields::to_http(&request.trailers)));
        let request = match to_http(request) {
            Ok(request) => request,
            Err(message) => return Ok(GuestOutcome { result: no_response(message), usable: true }),
        };
        let clock = store.data().time_limiter.clock();
        let request = request.map(|bytes| match streamed_body {
            // A body can have any size, so the CPU time limit applies to each part.
            Some(body) => body.inspect_frame(move |_| clock.reset_usage()).boxed_unsync(),
            None => {
                Full::new(bytes).map_err(|never| match never {}).with_trailers(ready(trailers)).boxed_unsync()
            }
        });
        match self {
            HttpExports::P2(proxy) => call_p2(proxy, store, request, scheme, reader).await,
            HttpExports::P3(exports) => call_p3(exports, store, request, reader).await,
        }
    }
}

async fn call_p2(
    proxy: &p2::bindings::Proxy,
    store: &mut Store<Guest>,
    request: http::Request<IncomingBody>,
    scheme: Scheme,
    reader: &ResponseReader,
) -> wasmtime::Result<GuestOutcome> {
    let (sender, receiver) = oneshot::channel();
    let mut view = store.data_mut().http();
    let request = view.new_incoming_request(scheme, request)?;
    let outparam = view.new_response_outparam(sender)?;
    let read = Box::pin(async {
        match receiver.await {
            Ok(Ok(response)) => reader.read(response).await,
            Ok(Err(code)) => no_response(error_code_message(&code)),
            Err(_) => no_response(NO_RESPONSE.into()),
        }
    });
    let handler = proxy.wasi_http_incoming_handler();
    let invocation = Box::pin(handler.call_handle(&mut *store, request, outparam));
    let read = match select(read, invocation).await {
        // Do not wait for a component whose response is too large. Drop it instead.
        Either::Left((result @ Err(CallError::Limit(_)), _)) => {
            return Ok(GuestOutcome { result, usable: false });
        }
        Either::Left((result, invocation)) => {
            reader.await_guest(&result, invocation).await?;
            return Ok(GuestOutcome { result, usable: true });
        }
        Either::Right((invocation, read)) => {
            invocation?;
            read
        }
    };
    // The component has returned, so all of its output is available. Reading it must bypass the task's coop
    // budget, because an exhausted budget would make a finished body look open.
    let mut read = tokio::task::unconstrained(read);
    if let Some(result) = reader.unless_starved(&mut read).await {
        return Ok(GuestOutcome { result, usable: true });
    }
    drop_resources(store);
    let result = match reader.unless_starved(&mut read).await {
        // The client's connection checks the length of a streamed body.
        Some(result) if reader.is_streaming() => result,
        Some(result) => result.and_then(check_content_length),
        None => no_response(format!("{INCOMPLETE_BODY}: the component left it open")),
    };
    Ok(GuestOutcome { result, usable: false })
}

/// Drops the resources that a component left open when it returned. Some components never finish their
/// bodies, even though they are complete.
fn drop_resources(store: &mut Store<Guest>) {
    let mut table = std::mem::replace(store.data_mut().http().table, ResourceTable::new());
    for (_, entry) in table.iter_mut() {
        if let Some(body) = entry.into_entry_mut().downcast_mut::<HostOutgoingBody>() {
            let (placeholder, _) = HostOutgoingBody::new(StreamContext::Response, None, 1, 1);
            // A body with the wrong length fails, and its reader reports that.
            let _ = std::mem::replace(body, placeholder).finish(None);
        }
    }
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
    exports: &P3Exports,
    store: &mut Store<Guest>,
    request: http::Request<IncomingBody>,
    reader: &ResponseReader,
) -> wasmtime::Result<GuestOutcome> {
    let request = exports.new_request(store, request)?;
    let run =
        store.run_concurrent(async |accessor| match exports.service.handle(accessor, request).await? {
            Ok(response) => Ok(finish_p3(accessor, read_p3(accessor, response, reader).await?, reader).await),
            // The component's tasks may still be running, and would write into the next call's transaction.
            Err(code) => Ok(GuestOutcome { result: no_response(error_code_message(&code)), usable: false }),
        });
    start_at_once(pin!(run)).await?
}

impl P3Exports {
    /// Converts a request for `wasi:http`, which hides `host`. A component with both exports sees that header
    /// in either. Others do not expect it, and would fail when they copy it to an outgoing request.
    fn new_request(
        &self,
        store: &mut Store<Guest>,
        request: http::Request<IncomingBody>,
    ) -> wasmtime::Result<p3::Request> {
        let (mut request, _) = p3::Request::from_http(store.data_mut().http().hooks, request);
        if let (Some(_), Some(authority)) = (&self.buffered, &request.authority) {
            request.headers.set_mutable(usize::MAX);
            request.headers.append_raw(http::header::HOST, HeaderValue::from_str(authority.as_str())?)?;
            request.headers.set_immutable();
        }
        Ok(request)
    }
}

async fn read_p3(
    accessor: &Accessor<Guest>,
    response: p3::Response,
    reader: &ResponseReader,
) -> wasmtime::Result<Result<Reply, CallError>> {
    let response = accessor.with(|store| response.into_http(store, async { Ok(()) }))?;
    Ok(reader.read(response).await)
}

/// Waits for the tasks of a component that has responded, unless its response is too large.
async fn finish_p3(
    accessor: &Accessor<Guest>,
    result: Result<Reply, CallError>,
    reader: &ResponseReader,
) -> GuestOutcome {
    let usable = !matches!(result, Err(CallError::Limit(_)));
    if usable {
        reader.await_guest(&result, poll_fn(|context| accessor.poll_no_interesting_tasks(context))).await;
    }
    GuestOutcome { result, usable }
}

/// Converts a response head to a reply with an empty body.
fn reply_from_head(parts: http::response::Parts) -> Result<Reply, CallError> {
    check_final_status(parts.status)?;
    let headers = fields::from_http(&parts.headers);
    Ok(Reply { status: parts.status.as_u16(), headers, body: Vec::new(), trailers: Vec::new() })
}

fn check_final_status(status: http::StatusCode) -> Result<(), CallError> {
    if status.is_informational() {
        return no_response(format!("the component returned {status}, which is not a final status"));
    }
    Ok(())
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
    let target = http.ok_or(NO_TARGET)?;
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
fn no_response<T>(message: String) -> Result<T, CallError> {
    Err(CallError::NoResponse(truncate(message)))
}
