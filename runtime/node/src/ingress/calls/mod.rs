//! `POST /v1/call/{workload}/{key}?method=NAME`: calls a workload's handler.
//!
//! [`messages`] handles `/v1/send`, [`web`] handles requests to wasi:http components, and [`live`] handles
//! queries, feeds and WebSockets. All of them forward [`headers`] and trailers by the same rules.
//! `error_headers` and `login` cover the responses that a node sends on a workload's behalf. `gateway` runs
//! components that have no key, and passes their calls to these handlers.

mod class_check;
pub(crate) mod conformance;
pub(crate) mod error_headers;
pub(crate) mod gateway;
pub(crate) mod grpc;
pub mod headers;
mod interrupt;
mod layout_header;
pub mod live;
pub(crate) mod login;
pub mod messages;
pub mod object_calls;
pub mod web;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::{Extensions, HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use shardloom::access::{Identity, RunRequest, Trigger, check_access};
use shardloom::admission::KeyPermit;
use shardloom::calls::idempotency;
use shardloom::calls::in_flight::{InFlightPermit, SMALL_REPLY_BYTES};
use shardloom::calls::lookup::{check_not_gateway, not_deployed};
use shardloom::calls::outcome::{CallResponse, failure_outcome, failure_problem};
use shardloom::calls::overload::Scope;
use shardloom::calls::records::current_interval;
use shardloom::calls::records::version_counts::SERVER_ERROR_STATUS_MIN;
use shardloom::calls::request::CallRequest;
use shardloom::config::limits::{Limits, Timings};
use shardloom::problem::{Code, INVALID_TOKEN, Problem};
use shardloom::telemetry::traces::CallSpan;
use shardloom::telemetry::workload_metrics::STATUS_5XX;
use shardloom::view::{View, Workload};
use shardloom_api::calls::CallParams;
use shardloom_host::fields;
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::call::{CALLER, Executed, GuestRequest, HttpTarget, is_preflight};
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::gateway::GatewayCaller;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::live::PARAMS_HEADER;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::trailers::{append_trailers, take_trailers};
use tokio::time::{Instant, timeout_at};

use super::auth::{CATCH_UP_TIMEOUT, bearer};
use super::forwarded;
use crate::ingress::paths::CALL_PREFIX;
use crate::server::NodeServer;

/// Total time allowed for reading a body. Enough to upload the largest body over a mobile connection.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// The content type of a response if the guest sets none.
pub(super) const DEFAULT_TYPE: &str = "application/octet-stream";

/// Handles a call request.
pub async fn call(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let started = Instant::now();
    let mut target = match CallTarget::parse(&request, CALL_PREFIX, &server.limits) {
        Ok(target) => target,
        Err(problem) => return problem.into_response(),
    };
    target.forwarded_headers.extend(request.extensions().get().copied().map(Scope::header));
    let workload = target.workload.clone();
    let view = server.router.view_for_workload(&workload).await;
    let result = execute(&server, &view, target, request).await;
    respond(&server, &workload, result, Some(DEFAULT_TYPE), started)
}

/// The destination of a call, parsed from the request line.
#[derive(Clone)]
pub(crate) struct CallTarget {
    pub(super) workload: String,
    pub(super) key: String,
    pub(super) method: String,
    /// The part of the request that the key came from, for wasi:http components.
    pub(super) key_from: Option<KeyFrom>,
    /// The request target, for wasi:http components.
    pub(super) http: Option<HttpTarget>,
    pub(super) operation: Operation,
    /// Headers that the node adds for the guest, such as those that say how the request reached the node.
    pub(super) forwarded_headers: Vec<(String, String)>,
    /// Whether the request looks like a CORS preflight, which carries no credentials.
    pub(super) is_preflight: bool,
    /// Whether the connection is from this machine.
    pub(super) is_loopback: bool,
    /// The gateway that makes the call, if any. Such a request carries this value as an extension.
    pub(super) gateway: Option<Arc<GatewayCaller>>,
}

impl CallTarget {
    /// Returns the method name, or the path and query for a wasi:http component.
    pub(super) fn method_or_path(&self) -> &str {
        self.http.as_ref().map_or(&self.method, |http| &http.path_and_query)
    }

    /// Parses a path of the form `{prefix}WORKLOAD/KEY`. Rejects unknown URL parameters, which are more
    /// likely a typo than meant for the handler.
    pub(super) fn parse(request: &Request, prefix: &str, limits: &Limits) -> Result<CallTarget, Problem> {
        let target = CallTarget::parse_with_params(request, prefix, limits)?;
        if !target.forwarded_headers.is_empty() {
            return Err(unexpected_parameters());
        }
        Ok(target)
    }

    /// Like [`CallTarget::parse`], but passes other URL parameters to the handler in a header. Browsers
    /// cannot set headers on a feed or a WebSocket.
    pub(super) fn parse_with_params(
        request: &Request,
        prefix: &str,
        limits: &Limits,
    ) -> Result<CallTarget, Problem> {
        let path = request.uri().path().strip_prefix(prefix).unwrap_or_default();
        let parts = path.split_once('/').filter(|(workload, key)| !workload.is_empty() && !key.contains('/'));
        let Some((workload, key)) = parts else {
            return Err(Problem::new(
                Code::UnknownRoute,
                format!("the path must be {prefix}WORKLOAD/KEY; encode a slash in the key as %2F"),
            ));
        };
        let (query, params) = parse_query(request.uri())?;
        let key = match query.key {
            None => percent_decode(key, "the key")?,
            Some(from_query) if key.is_empty() => from_query,
            Some(_) => {
                return Err(Problem::new(
                    Code::BadRequest,
                    "the key is in both the path and the query string",
                ));
            }
        };
        check_key(&key, limits)?;
        Ok(CallTarget {
            workload: workload_name(workload, request.extensions())?,
            key,
            method: query.method,
            key_from: None,
            http: None,
            operation: Operation::Call,
            forwarded_headers: Vec::from_iter(
                (!params.is_empty()).then(|| (PARAMS_HEADER.to_owned(), params.join("&"))),
            ),
            is_preflight: false,
            is_loopback: forwarded::is_from_loopback(request.extensions()),
            gateway: request.extensions().get().cloned(),
        })
    }
}

/// The extension of a request whose path a gateway's code has written.
#[derive(Clone)]
pub(super) struct WrittenBy(pub(super) Arc<Workload>);

/// Returns the full name of the workload in a path segment. Every route that a gateway can use must get the
/// name from here. The path itself keeps the code's name, because components see parts of it.
pub(super) fn workload_name(segment: &str, extensions: &Extensions) -> Result<String, Problem> {
    let name = percent_decode(segment, "the workload's name")?;
    let Some(WrittenBy(gateway)) = extensions.get::<WrittenBy>() else { return Ok(name) };
    let full_name =
        gateway.names().resolve(&name).map_err(|error| Problem::new(Code::Forbidden, error.to_string()))?;
    let translated = (full_name != name).then(|| full_name.into_owned());
    Ok(translated.unwrap_or(name))
}

fn unexpected_parameters() -> Problem {
    Problem::new(Code::BadRequest, "the query string of a call accepts only `method` and `key`")
}

/// Parses the query string of a call: `method`, and `key` for clients that cannot put it in the path. Also
/// returns the other pairs, undecoded.
fn parse_query(uri: &Uri) -> Result<(CallParams, Vec<&str>), Problem> {
    let (mut query, mut others) = (CallParams::default(), Vec::new());
    for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=') {
            Some(("method", name)) => query.method = form_decode(name, "the method")?,
            Some(("key", key)) => query.key = Some(form_decode(key, "the key")?),
            _ => others.push(pair),
        }
    }
    Ok((query, others))
}

/// Checks a key against `limits.key_bytes_max`.
pub(super) fn check_key(key: &str, limits: &Limits) -> Result<(), Problem> {
    let max = limits.key_bytes_max;
    if key.len() as u64 > max {
        let message =
            format!("the key is {} bytes long; the limit is {max} (`limits.key_bytes_max`)", key.len());
        return Err(Problem::new(Code::KeyTooLarge, message));
    }
    Ok(())
}

/// Percent-decodes part of a path or query string. Fails if the result is not UTF-8.
pub(super) fn percent_decode(part: &str, description: &str) -> Result<String, Problem> {
    let bytes = percent_decode_str(part).decode_utf8();
    bytes.map(String::from).map_err(|_| {
        Problem::new(Code::BadRequest, format!("{description} is not UTF-8 after percent-decoding"))
    })
}

/// Like [`percent_decode`], but `+` is a space.
fn form_decode(part: &str, description: &str) -> Result<String, Problem> {
    match part.contains('+') {
        true => percent_decode(&part.replace('+', " "), description),
        false => percent_decode(part, description),
    }
}

/// Admits a call, reads its body and executes it. A guest's own errors are returned in `Ok`.
pub(super) async fn execute(
    server: &NodeServer,
    view: &View,
    target: CallTarget,
    request: Request,
) -> Result<CallResponse, Problem> {
    let Some(workload) = view.workloads.get(&target.workload) else {
        return Err(not_deployed(view, &target.workload));
    };
    match (workload.spec.http.is_some(), target.http.is_some()) {
        // A message to a wasi:http component uses its method as the path.
        _ if matches!(target.operation, Operation::Send) => {}
        (true, false) => {
            check_not_gateway(workload)?;
            let message = format!("{0} is an HTTP component: send requests to /w/{0}/", target.workload);
            return Err(Problem::new(Code::BadRequest, message));
        }
        (false, true) => {
            let message = format!("{0} is a shard handler: send calls to /v1/call/{0}/KEY", target.workload);
            return Err(Problem::new(Code::BadRequest, message));
        }
        _ => {}
    }
    let version = &server.router.version_for(view, workload, &target.key).await?;
    let call_timeout = timeout(&server.timings, version, request.headers())?;
    let body_max = server.limits.body_bytes_max;
    let declared_length = content_length(request.headers())?;
    let has_body = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING]
        .iter()
        .any(|name| request.headers().contains_key(name));
    if declared_length.is_some_and(|bytes| bytes > body_max) {
        return Err(body_too_large(body_max));
    }
    let AdmittedCall { headers: mut guest_headers, identity, permit: _permit } =
        admit(server, view, version, &target, request.headers()).await?;
    let mut reservation = server.router.in_flight.share_of(&target.workload).reserve(0)?;
    idempotency::check(&guest_headers)?;
    let idle_max = Duration::from_millis(server.timings.body_idle_ms);
    let (parts, body) = request.into_parts();
    let (body, trailers) = read_body(body, body_max, idle_max, &mut reservation).await?;
    // Upload time depends on the caller's connection, so the call's timeout starts after the body has
    // arrived.
    let deadline = Instant::now() + call_timeout;
    let CallTarget { workload, key, key_from, method, http, operation, .. } = target;
    if http.is_some() && has_body {
        // The body is now fully buffered, whatever its transfer encoding was.
        guest_headers.push((header::CONTENT_LENGTH.as_str().to_owned(), body.len().to_string()));
    }
    if http.is_some() && matches!(operation, Operation::Call) {
        append_trailers(&mut guest_headers, trailers);
    }
    let span = server.router.records.traces.start_call(&workload, &method, &mut guest_headers);
    let request = GuestRequest { key, method, headers: guest_headers, body, http };
    let open_call = server.router.register_call();
    let mut call = CallRequest {
        id: open_call.id(),
        request: Arc::new(request),
        operation,
        identity,
        streamed_bodies: None,
        in_flight: Some(Arc::new(reservation)),
        deadline,
    };
    let bearer = bearer(&parts.headers);
    let mut rejection = None;
    if version.spec.interrupting.contains(&call.request.method) {
        rejection = Box::pin(interrupt::check(server, version, bearer, &mut call)).await;
    }
    let result = match rejection {
        Some(rejection) => rejection,
        None if matches!(call.operation, Operation::Send) => {
            Box::pin(class_check::send(server, version, bearer, call)).await
        }
        None => match route_call(server, version, key_from.as_ref(), bearer, call.clone()).await {
            Ok(response) if class_check::is_replay(&call, &response) => {
                Box::pin(class_check::authorize_replay(server, version, bearer, call))
                    .await
                    .map(|()| response)
            }
            result => result,
        },
    };
    drop(open_call);
    if let Some(span) = span {
        end_span(span, &result);
    }
    result
}

/// An admitted call.
pub(super) struct AdmittedCall {
    /// The headers to pass to the guest.
    pub(super) headers: Vec<(String, String)>,
    pub(super) identity: Identity,
    /// The permit that counts the call against its key's limit.
    pub(super) permit: Option<KeyPermit>,
}

/// Admits a call, unless this node already knows that the shard's owner would reject it, or the key has too
/// many calls. Also fails if callers cannot be authenticated at the moment.
pub(super) async fn admit(
    server: &NodeServer,
    view: &View,
    workload: &Arc<Workload>,
    target: &CallTarget,
    request_headers: &HeaderMap,
) -> Result<AdmittedCall, Problem> {
    let mut guest_headers = headers::for_guest(request_headers, &view.access);
    // Detect a preflight from the guest's headers, as the shard's owner does. It needs no authentication,
    // because the owner persists nothing from a preflight.
    let (identity, trigger) = match target.is_preflight && is_preflight(&target.method, &guest_headers) {
        true => (Identity::Client(Credentials::Nothing), Trigger::Preflight),
        false => {
            let gateway = target.gateway.as_deref();
            (identify(server, workload, gateway, target.is_loopback, request_headers).await?, Trigger::Client)
        }
    };
    let mut caller = None;
    // Without a lease, this node's tokens and workload versions may be stale.
    if view.lease_live {
        caller = check_access(
            &identity,
            RunRequest::new(Arc::clone(workload), trigger, target.method_or_path()).with_grants(view),
            &view.access,
        )?
        .caller();
    }
    let permit = server.admission.acquire_key_permit(&server.cluster, workload, &target.key).await?;
    if workload.spec.http.is_some() {
        guest_headers.retain(|(name, _)| !forwarded::NAMES.contains(&name.as_str()));
        if headers::accepts_trailers(request_headers) {
            guest_headers.push((header::TE.as_str().to_owned(), "trailers".to_owned()));
        }
    }
    guest_headers.extend(target.forwarded_headers.iter().cloned());
    guest_headers.extend(caller.map(|caller| (CALLER.to_owned(), caller)));
    Ok(AdmittedCall { headers: guest_headers, identity, permit })
}

/// Identifies the caller. A gateway's call never has another identity, whatever headers it passes on.
async fn identify(
    server: &NodeServer,
    workload: &Workload,
    gateway: Option<&GatewayCaller>,
    is_loopback: bool,
    headers: &HeaderMap,
) -> Result<Identity, Problem> {
    // On a node behind a proxy, any connection from this machine may be the proxy's.
    let is_local = workload.spec.callers == AuthMode::Local
        && is_loopback
        && !forwarded::is_forwarded(headers)
        && server.http.get().is_none_or(|http| http.trusted_proxies.is_empty());
    match gateway {
        Some(caller) => Ok(Identity::Client(Credentials::Gateway(caller.clone()))),
        None => server.admission.identify(workload, bearer(headers), is_local).await,
    }
}

/// Routes a call to its shard's owner. If the owner rejects a caller that this node admitted, it is running a
/// different version than the one this node checked. The caller is then authenticated against that version,
/// and the call is retried once.
pub(super) async fn route_call(
    server: &NodeServer,
    version: &Workload,
    key_from: Option<&KeyFrom>,
    bearer: Option<&[u8]>,
    mut call: CallRequest,
) -> Result<CallResponse, Problem> {
    if bearer.is_none() {
        return server.router.call(&version.name, key_from, call).await;
    }
    let rejection = match server.router.call(&version.name, key_from, call.clone()).await {
        // A remote node returns only the error code.
        Err(problem) if problem.code == Code::Unauthenticated => {
            Problem { challenge: Some(INVALID_TOKEN.to_owned()), ..problem }
        }
        result => return result,
    };
    let catch_up_deadline = call.deadline.min(Instant::now() + CATCH_UP_TIMEOUT);
    let newer_version = |view: &View| {
        view.workloads.get(&version.name).filter(|current| current.activation != version.activation).cloned()
    };
    let view = server.cluster.view_when(|view| newer_version(view).is_some(), catch_up_deadline).await;
    let Some(current) = newer_version(&view) else { return Err(rejection) };
    let current = server.router.version_for(&view, &current, &call.request.key).await?;
    call.identity = server.admission.identify(&current, bearer, false).await?;
    server.router.call(&version.name, key_from, call).await
}

/// Returns the call's timeout. Fails if the timeout header is invalid.
pub(super) fn timeout(
    timings: &Timings,
    workload: &Workload,
    headers: &HeaderMap,
) -> Result<Duration, Problem> {
    let call_max = Duration::from_millis(timings.call_max_ms).max(workload.spec.wait_max());
    let Some(value) = headers.get(headers::TIMEOUT_MS) else {
        if let Some(grpc_timeout) = grpc::timeout(headers).filter(|_| workload.spec.http.is_some()) {
            return Ok(grpc_timeout.min(call_max));
        }
        let default_ms = workload.spec.timeout_ms.map_or(timings.call_default_ms, u64::from);
        return Ok(Duration::from_millis(default_ms).min(call_max));
    };
    let requested_ms = value.to_str().ok().and_then(|text| text.parse::<u64>().ok()).filter(|ms| *ms > 0);
    let requested_ms = requested_ms.ok_or_else(|| {
        Problem::new(Code::BadRequest, format!("{} must be a positive integer", headers::TIMEOUT_MS))
    })?;
    Ok(Duration::from_millis(requested_ms).min(call_max))
}

/// Returns the declared body length, or `None` for a chunked body. Fails if `content-length` is not a number.
pub(super) fn content_length(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(value) = headers.get(header::CONTENT_LENGTH) else {
        let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
        return Ok(if is_chunked { None } else { Some(0) });
    };
    let bytes = value.to_str().ok().and_then(|text| text.parse().ok());
    bytes.map(Some).ok_or_else(|| Problem::new(Code::BadRequest, "content-length is not a number"))
}

fn body_too_large(body_max: u64) -> Problem {
    Problem::new(Code::BodyTooLarge, format!("the body exceeds {body_max} bytes (`limits.body_bytes_max`)"))
}

/// HTTP fields in the form that guests receive.
type Fields = Vec<(String, String)>;

/// Buffers a body of up to `body_max` bytes and its trailers, growing the in-flight reservation as data
/// arrives. Fails if the body stalls.
async fn read_body(
    mut body: Body,
    body_max: u64,
    idle_max: Duration,
    reservation: &mut InFlightPermit,
) -> Result<(Bytes, Fields), Problem> {
    let mut buffer = BytesMut::new();
    let mut trailers = Fields::new();
    let mut now = Instant::now();
    let end = now + UPLOAD_TIMEOUT;
    let timed_out =
        |_| Problem::new(Code::DeadlineExceeded, "timed out reading the body").executed(Executed::No);
    while let Some(frame) = timeout_at(end.min(now + idle_max), body.frame()).await.map_err(timed_out)? {
        let broken = |error| Problem::new(Code::BadRequest, format!("cannot read the body: {error}"));
        let data = match frame.map_err(broken)?.into_data() {
            Ok(data) => data,
            Err(frame) => {
                trailers = frame.trailers_ref().map(fields::from_http).unwrap_or_default();
                continue;
            }
        };
        if (buffer.len() + data.len()) as u64 > body_max {
            return Err(body_too_large(body_max));
        }
        reservation.grow(data.len() as u64)?;
        if buffer.is_empty() && body.is_end_stream() {
            // Most bodies arrive in a single frame, which needs no copy.
            return Ok((data, trailers));
        }
        buffer.extend_from_slice(&data);
        now = Instant::now();
    }
    Ok((buffer.freeze(), trailers))
}

/// Records a call's metrics and builds its response. `default_type` is the content type to use if the guest
/// sets none.
pub(super) fn respond(
    server: &NodeServer,
    workload: &str,
    result: Result<CallResponse, Problem>,
    default_type: Option<&'static str>,
    started: Instant,
) -> Response {
    let result = result.and_then(|answer| reserve_reply_bytes(server, workload, answer));
    let view = record_metrics(server, workload, &result, started);
    match result {
        Ok(answer) => guest_response(workload, answer, default_type, &view),
        Err(problem) => problem_response(problem),
    }
}

/// Records a call's metrics and returns the current view.
pub(super) fn record_metrics(
    server: &NodeServer,
    workload: &str,
    result: &Result<CallResponse, Problem>,
    started: Instant,
) -> Arc<View> {
    let outcome = outcome_label(result);
    if let Err(problem) = result {
        server.metrics.count_refusal(problem);
    }
    if matches!(result, Err(problem) if problem.code.status() >= 500 && problem.executed == Executed::No) {
        server.router.records.traffic.record_rejection(current_interval());
    }
    // Use a fresh view: the node that answered may have joined after the call was accepted.
    let view = server.cluster.view();
    // Workloads that are not deployed get no time series, or callers could create arbitrarily many.
    if view.workloads.contains_key(workload) {
        server.metrics.workloads.observe_call(workload, outcome, started.elapsed());
    }
    view
}

/// Counts the reply body against the in-flight limit until the caller has read it.
fn reserve_reply_bytes(
    server: &NodeServer,
    workload: &str,
    mut call_response: CallResponse,
) -> Result<CallResponse, Problem> {
    if let Ok(reply) = &mut call_response.result
        && reply.body.len() > SMALL_REPLY_BYTES
    {
        let is_gateway = server.cluster.view().workloads.get(workload).is_some_and(|it| it.spec.is_gateway());
        let limiter = if is_gateway { &server.gateways.in_flight } else { &server.router.in_flight };
        reply.body = limiter.share_of(workload).track_reply(std::mem::take(&mut reply.body))?;
    }
    Ok(call_response)
}

/// Ends a call's trace span.
pub(super) fn end_span(span: CallSpan, result: &Result<CallResponse, Problem>) {
    let is_failure = matches!(result, Err(problem) if problem.code.status() >= 500);
    span.finish(outcome_label(result), is_failure);
}

/// Returns the outcome label for metrics and traces.
fn outcome_label(result: &Result<CallResponse, Problem>) -> &'static str {
    match result {
        Ok(CallResponse { result: Ok(reply), .. }) if reply.status >= SERVER_ERROR_STATUS_MIN => STATUS_5XX,
        Ok(CallResponse { result: Ok(_), .. }) => "ok",
        Ok(CallResponse { result: Err(failure), .. }) => failure_outcome(failure),
        Err(problem) => problem.code.name(),
    }
}

/// Builds the response for a call that no guest answered.
fn problem_response(problem: Problem) -> Response {
    let epoch = problem.epoch;
    let mut response = problem.into_response();
    if epoch.0 > 0 {
        headers::add_epoch(response.headers_mut(), epoch);
    }
    response
}

/// Converts a guest's answer to an HTTP response.
fn guest_response(
    workload: &str,
    call_response: CallResponse,
    default_type: Option<&'static str>,
    view: &View,
) -> Response {
    let location = call_response.location;
    let mut response = match call_response.result {
        Ok(mut reply) => {
            let trailer_fields = take_trailers(&mut reply.headers);
            let body = reply.body;
            let mut response = Response::default();
            *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY);
            headers::set_from_guest(&mut response, reply.headers, default_type);
            match trailer_fields.is_empty() {
                true => *response.body_mut() = Body::from(body),
                false => headers::set_body_with_trailers(&mut response, body, trailer_fields),
            }
            response
        }
        Err(failure) => failure_problem(failure).with_epoch(location.epoch).into_response(),
    };
    headers::add_location(response.headers_mut(), workload, &location, view);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_is_optional_and_percent_decoded() {
        let parse_method =
            |uri: &'static str| parse_query(&Uri::from_static(uri)).map(|(query, _)| query.method);
        assert_eq!(parse_method("/x").unwrap(), "");
        assert_eq!(parse_method("/x?method=get%20it").unwrap(), "get it");
        assert_eq!(parse_method("/x?method=").unwrap(), "");
        assert_eq!(parse_query(&Uri::from_static("/x?a=%20&method=m&b")).unwrap().1, ["a=%20", "b"]);
        assert_eq!(parse_method("/x?method=%ff").unwrap_err().code, Code::BadRequest);
    }
}
