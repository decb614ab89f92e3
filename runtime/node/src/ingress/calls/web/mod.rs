//! `ANY /w/{workload}/...`: requests to wasi:http components.

pub mod key;
pub(crate) mod session;
pub(crate) mod stream;

use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, Version, header};
use axum::response::{IntoResponse, Redirect, Response};
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use shardloom::calls::lookup::not_deployed;
use shardloom::calls::outcome::CallResponse;
use shardloom::problem::{Code, NodeResponseMarker, Problem};
use shardloom::view::{View, Workload};
use shardloom_protocol::call::HttpTarget;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::live::FEED_HEADER;
use shardloom_protocol::operation::Operation;
use tokio::time::Instant;

use super::live::subscription::StoredRequest;
use super::live::{feed, upgrade};
use super::{CallTarget, check_key, conformance, respond, workload_name};
use crate::ingress::calls;
use crate::ingress::forwarded::{self, ForwardingInfo};
use crate::ingress::hosts::RoutedByHost;
use crate::ingress::paths::WEB_PREFIX;
use crate::server::NodeServer;

/// The destination of a request.
pub(super) struct WebRoute {
    pub(super) view: Arc<View>,
    pub(super) version: Arc<Workload>,
    pub(super) target: CallTarget,
    pub(super) request: Request,
    pub(super) started: Instant,
}

/// Finds the version and the key for a request. The error is the response to send instead.
pub(super) async fn resolve(server: &NodeServer, request: Request) -> Result<WebRoute, Response> {
    let started = Instant::now();
    if let Some(location) = trailing_slash_redirect(&request) {
        return Err(Redirect::temporary(&location).into_response());
    }
    let name = request.uri().path().strip_prefix(WEB_PREFIX).unwrap_or_default().split('/').next();
    let name =
        workload_name(name.unwrap_or_default(), request.extensions()).map_err(Problem::into_response)?;
    let view = server.router.view_for_workload(&name).await;
    let target = parse_target(server, &view, name, &request).map_err(Problem::into_response)?;
    let host = request.extensions().get::<RoutedByHost>().map(|root| root.host.as_str());
    match resolve_version(server, &view, &target, host).await {
        Ok(version) => Ok(WebRoute { view, version, target, request, started }),
        Err(problem) => Err(respond(server, &target.workload, Err(problem), None, started)),
    }
}

/// Runs a request on the owner of its key, and relays the component's response.
pub(super) async fn serve(server: Arc<NodeServer>, route: WebRoute) -> Response {
    let WebRoute { view, version, target, mut request, started } = route;
    let session = session::strip_key(&target, request.headers_mut());
    let mut response = match upgrade::is_requested(request.headers()) {
        true => Box::pin(upgrade::open(server, target, request, started)).await,
        false => relay(server, &view, &version, target, request, started).await,
    };
    if let Some(session) = session {
        session.append_key(response.headers_mut());
    }
    response
}

/// Runs a request in the component, and returns its response or opens its feed.
async fn relay(
    server: Arc<NodeServer>,
    view: &View,
    version: &Arc<Workload>,
    target: CallTarget,
    request: Request,
    started: Instant,
) -> Response {
    let head = request.method() == Method::HEAD;
    // Only the response shows whether this is a feed, since the component may stream events itself.
    let feed_request = (request.method() == Method::GET && feed::is_requested(request.headers()))
        .then(|| Box::new((target.clone(), request.headers().clone())));
    let workload = target.workload.clone();
    let call_result = if version.streams() {
        stream::execute(&server, view, version, target, request, started).await
    } else {
        calls::execute(&server, view, target, request).await.map(|answer| (answer, None))
    };
    let (result, body) = match call_result {
        Ok((answer, body)) => (Ok(answer), body),
        Err(problem) => (Err(problem), None),
    };
    let reply = result.as_ref().ok().and_then(|answer| answer.result.as_ref().ok());
    if let Some(feed_request) = feed_request
        && (reply.is_some_and(|reply| reply.header(FEED_HEADER).is_some())
            || feed::is_transient_on_reconnect(&feed_request.1, &result))
    {
        drop(body);
        let (target, headers) = *feed_request;
        let mut stored_request = StoredRequest::new(server, target, headers.clone());
        stored_request.is_counted = reply.is_some();
        return Box::pin(feed::open(stored_request, &headers, started)).await;
    }
    component_response(&server, &workload, result, body, head, started)
}

/// Builds the response from a component's answer, and from the rest of its `body` if that is streamed.
/// `head` says whether the request's method was `HEAD`.
pub(super) fn component_response(
    server: &NodeServer,
    workload: &str,
    result: Result<CallResponse, Problem>,
    body: Option<Body>,
    head: bool,
    started: Instant,
) -> Response {
    let reply = result.as_ref().ok().and_then(|answer| answer.result.as_ref().ok());
    let is_streamed = body.is_some();
    // The length of a buffered body is computed instead.
    let uses_component_length = |status: u16| head || is_streamed || status == StatusCode::NOT_MODIFIED;
    let reply_header = |name: &HeaderName| {
        let value = reply?.headers.iter().find(|(field, _)| field == name.as_str())?;
        HeaderValue::from_bytes(value.1.as_bytes()).ok()
    };
    let length =
        reply.filter(|reply| uses_component_length(reply.status)).and(reply_header(&header::CONTENT_LENGTH));
    let trailer = reply_header(&header::TRAILER).filter(|_| is_streamed);
    let mut response = respond(server, workload, result, None, started);
    // The node rejects a response whose start it cannot buffer.
    if response.extensions().get::<NodeResponseMarker>().is_some() {
        return response;
    }
    if let Some(rest) = body {
        response = response.map(|start| match start.is_end_stream() {
            true => rest,
            false => Body::new(StreamBody::new(BodyStream::new(start).chain(BodyStream::new(rest)))),
        });
    }
    for (name, value) in [(header::CONTENT_LENGTH, length), (header::TRAILER, trailer)] {
        if let Some(value) = value {
            response.headers_mut().insert(name, value);
        }
    }
    forbid_sniffing(&mut response);
    conformance::strip_body(&mut response, head);
    response
}

/// Marks a body without a type as text. A browser would otherwise run a visitor's `<script>` that it echoes.
fn forbid_sniffing(response: &mut Response) {
    // The headers of a 304 would replace those of the cached response.
    let has_body = !matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
        && response.body().size_hint().exact() != Some(0);
    let headers = response.headers_mut();
    if has_body && headers.get(header::CONTENT_TYPE).is_none_or(HeaderValue::is_empty) {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
}

/// Returns the version that runs for the request's key. `host` is the `--host` that routed the request, if
/// any: a canary and the current version each serve only their own hosts.
async fn resolve_version(
    server: &NodeServer,
    view: &View,
    target: &CallTarget,
    host: Option<&str>,
) -> Result<Arc<Workload>, Problem> {
    let version = server.router.version_by_name(view, &target.workload, &target.key).await?;
    match host {
        Some(host) if !version.spec.hosts.iter().any(|own| own.as_str() == host) => {
            let (name, number) = (&version.name, version.version);
            let detail = format!("version {number} of {name} serves this key, but has no `--host {host}`");
            Err(Problem::new(Code::UnknownRoute, detail))
        }
        _ => Ok(version),
    }
}

/// Returns the redirect target for a workload root that was requested without a trailing slash, so that
/// relative links resolve correctly.
fn trailing_slash_redirect(request: &Request) -> Option<String> {
    let name = request.uri().path().strip_prefix(WEB_PREFIX).filter(|name| !name.contains('/'))?;
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    // Relative, because a proxy may expose this location under another path.
    (matches!(*request.method(), Method::GET | Method::HEAD) && !name.is_empty())
        .then(|| format!("{name}/{query}"))
}

/// Returns whether a request looks like a CORS preflight. A preflight has no body and omits the header or
/// cookie that holds the key.
pub(crate) fn is_preflight(request: &Request) -> bool {
    *request.method() == Method::OPTIONS
        && request.headers().contains_key(header::ORIGIN)
        && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
        && request.body().is_end_stream()
}

fn parse_target(
    server: &NodeServer,
    view: &View,
    name: String,
    request: &Request,
) -> Result<CallTarget, Problem> {
    let uri = request.uri();
    let rest = uri.path().strip_prefix(WEB_PREFIX).unwrap_or_default();
    let path = format!("/{}", rest.split_once('/').map_or("", |(_, path)| path));
    let workload = view.workloads.get(&name).ok_or_else(|| not_deployed(view, &name))?;
    let key = match &workload.spec.http {
        Some(http) if is_preflight(request) => {
            let with_fallback = KeyFrom::OrRandom(Box::new(http.key_from.clone()));
            key::find(&with_fallback, &path, uri.query(), request.headers())?
        }
        Some(http) => key::find(&http.key_from, &path, uri.query(), request.headers())?,
        // A shard handler. The request is rejected later with the correct URL for calls.
        None => String::new(),
    };
    check_key(&key, &server.limits)?;
    let path_and_query = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let base = match request.extensions().get::<RoutedByHost>() {
        Some(_) => String::new(),
        None => {
            format!("{WEB_PREFIX}{}", uri.path()[WEB_PREFIX.len()..].split('/').next().unwrap_or_default())
        }
    };
    let trusted_proxies = server.http.get().map_or(&[][..], |http| &http.trusted_proxies);
    let forwarding_info = ForwardingInfo::from_request(request, trusted_proxies);
    let forwarded_host = forwarding_info.host.as_deref().and_then(|host| host.parse::<Authority>().ok());
    let host = match forwarded_host {
        Some(host) => host.as_str().to_owned(),
        None => authority(request, view)?,
    };
    let tls = forwarding_info.scheme == "https";
    let forwarded_headers = forwarding_info.into_headers(&base, &host);
    let http = HttpTarget { tls, authority: host, path_and_query };
    let key_from = workload.spec.http.as_ref().map(|http| http.key_from.clone());
    let method = request.method().as_str().to_owned();
    let gateway = request.extensions().get().cloned();
    let is_preflight = is_preflight(request) && gateway.is_none();
    let operation = Operation::Call;
    Ok(CallTarget {
        workload: name,
        key,
        key_from,
        method,
        http: Some(http),
        operation,
        forwarded_headers,
        is_preflight,
        is_loopback: forwarded::is_from_loopback(request.extensions()),
        gateway,
    })
}

/// Returns the host that the request is addressed to.
fn authority(request: &Request, view: &View) -> Result<String, Problem> {
    let bad_request = |message: &str| Problem::new(Code::BadRequest, message);
    if let Some(authority) = request.uri().authority() {
        return Ok(authority.as_str().to_owned());
    }
    let Some(host) = request.headers().get(header::HOST) else {
        // HTTP/1.0 has no host header, so use this node's address.
        let this_member = view.members.get(&view.this_node).filter(|_| request.version() < Version::HTTP_11);
        return this_member
            .map(|this_member| this_member.http.clone())
            .ok_or_else(|| bad_request("a host header is required"));
    };
    let host = host.to_str().ok().and_then(|host| host.parse::<Authority>().ok());
    host.map(|host| host.as_str().to_owned()).ok_or_else(|| bad_request("the host header is invalid"))
}
