//! Requests to gateways. The files answer first, then the handler, then the fallback file.
//!
//! `run` executes the handler on this node, at most once and within its `deadline`. `upload` receives the
//! request body, and `reply` sends the response. `egress` takes the handler's outgoing requests and calls.
//! `inner` passes requests for objects, and forwarded sockets and feeds, to the handlers of the client API,
//! and `invoke` does the same for the `objects` import. `keys` lists a workload's objects.

mod deadline;
mod egress;
mod inner;
mod invoke;
mod keys;
mod reply;
mod run;
mod upload;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use shardloom::calls::gateways::files::FileRequest;
use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};
use shardloom_protocol::call::{Executed, HttpTarget};
use tokio::time::Instant;

use super::headers::{self, OriginWideHeaders};
use super::live::{feed, upgrade};
use super::web::{self, WebRoute, component_response};
use super::{CallTarget, admit, conformance, record_metrics, respond};
use crate::ingress::auth::CATCH_UP_TIMEOUT;
use crate::ingress::forwarded;
use crate::ingress::hosts::normalize_host;
use crate::server::NodeServer;

/// `ANY /w/{workload}/...`: serves a gateway here, and passes any other component's request to [`web`].
pub(crate) async fn serve(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let route = match web::resolve(&server, request).await {
        Ok(route) if route.version.spec.is_gateway() => route,
        Ok(route) => return Box::pin(web::serve(server, route)).await,
        Err(response) => return response,
    };
    let (version, started) = (Arc::clone(&route.version), route.started);
    let result = handle(&server, route).await;
    let mut response =
        result.unwrap_or_else(|problem| respond(&server, &version.name, Err(problem), None, started));
    headers::remove_routing(response.headers_mut());
    if let Some(OriginWideHeaders(fields)) = response.extensions_mut().remove::<OriginWideHeaders>()
        && has_own_origin(&server.cluster.view(), &version)
    {
        response.headers_mut().extend(fields);
    }
    response
}

/// Returns whether no other workload is served on the gateway's hostnames, as they all are on a node's.
fn has_own_origin(view: &View, version: &Workload) -> bool {
    let hosts = &version.spec.hosts;
    !hosts.is_empty() && hosts.iter().all(|host| view.member_with_host(host.as_str()).is_none())
}

async fn handle(server: &Arc<NodeServer>, route: WebRoute) -> Result<Response, Problem> {
    let WebRoute { view, ref version, target, mut request, started } = route;
    forwarded::set_connecting_ip(request.headers_mut(), &target.forwarded_headers);
    let lease_wait = CATCH_UP_TIMEOUT.min(super::timeout(&server.timings, version, request.headers())?);
    let view = require_lease(server, view, version, started + lease_wait).await?;
    let mut guest_headers = admit(server, &view, version, &target, request.headers()).await?.headers;
    drop(view);
    check_host(version, &target)?;
    check_origin(server, version, &request)?;

    let (head, body) = request.into_parts();
    let is_socket = upgrade::is_requested(&head.headers);
    let subscribes = head.method == Method::GET && (is_socket || feed::is_requested(&head.headers));
    let is_head = head.method == Method::HEAD;
    let gateway = server.gateways.get(version);
    let files = server.gateways.files(&gateway).await?;
    let send_file = |mut response| {
        server.metrics.workloads.observe_call(&version.name, "ok", started.elapsed());
        if files.is_some_and(|files| files.has_header_rules()) {
            headers::restrict(&mut response);
        }
        conformance::strip_body(&mut response, false);
        Ok(response)
    };
    let mut fallback = None;
    if let (Some(files), Some(http)) = (files, &target.http) {
        if let Some(response) = files.serve(&file_request(&head, http), subscribes) {
            return send_file(response);
        }
        fallback = (files.has_fallback() && !subscribes).then(|| (files, Box::new(http.clone())));
    }

    if is_socket {
        guest_headers.push((header::UPGRADE.to_string(), "websocket".to_owned()));
    }
    let (answer, body) =
        run::execute(server, version, &gateway, target, guest_headers, &head.headers, body).await?;
    if let Ok(reply) = &answer.result {
        if let Some(forward) = inner::Forward::from_reply(version, reply)? {
            drop(body);
            if !subscribes {
                let message = "this path serves only WebSockets and feeds (`accept: text/event-stream`)";
                return Err(Problem::new(Code::BadRequest, message).executed(Executed::Unknown));
            }
            record_metrics(server, &version.name, &Ok(answer), started);
            return Ok(forward.open(Arc::clone(server), Request::from_parts(head, Body::empty())).await);
        }
        if reply.status == StatusCode::NOT_FOUND
            && let Some((files, http)) = &fallback
            && let Some(response) = files.fallback(&file_request(&head, http))
        {
            return send_file(response);
        }
    }
    Ok(component_response(server, &version.name, Ok(answer), body, is_head, started))
}

fn file_request<'a>(head: &'a Parts, target: &'a HttpTarget) -> FileRequest<'a> {
    FileRequest::new(&head.method, &target.authority, &target.path_and_query, &head.headers)
}

/// Returns a view with a live lease. Without one, this version or the caller's token may have been withdrawn,
/// and no owner checks them later.
async fn require_lease(
    server: &NodeServer,
    view: Arc<View>,
    version: &Workload,
    deadline: Instant,
) -> Result<Arc<View>, Problem> {
    if view.lease_live {
        return Ok(view);
    }
    let view = server.cluster.view_when(|view| view.lease_live, deadline).await;
    if view.lease_live
        && view.workloads.get(&version.name).is_some_and(|now| now.revision() == version.revision())
    {
        return Ok(view);
    }
    Err(Problem::new(Code::NoLeader, "this node has no lease: retry, or use another node"))
}

/// Keeps a gateway with hostnames off `/w/`, where its cookies would be shared with other workloads.
fn check_host(version: &Workload, target: &CallTarget) -> Result<(), Problem> {
    let hosts = Vec::from_iter(version.spec.hosts.iter().map(|host| host.as_str()));
    let requested = target.http.as_ref().and_then(|http| normalize_host(&http.authority));
    if hosts.is_empty() || requested.is_some_and(|host| hosts.contains(&host.as_str())) {
        return Ok(());
    }
    let message =
        format!("the gateway {} is served only on its hostnames: {}", version.name, hosts.join(", "));
    Err(Problem::new(Code::UnknownRoute, message))
}

/// Rejects forms and sockets from other sites, which browsers send with the visitor's cookies.
fn check_origin(server: &NodeServer, version: &Workload, request: &Request) -> Result<(), Problem> {
    let headers = request.headers();
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let is_allowed = (request.method().is_safe() && !upgrade::is_requested(headers))
        // Under `referrer-policy: no-referrer`, a page's own forms have the origin `null`.
        || headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin")
        || upgrade::is_origin_allowed(server, version, request, origin.to_str().unwrap_or_default());
    if is_allowed {
        return Ok(());
    }
    let message =
        format!("the origin {origin:?} may not send this request: deploy {} with --origin", version.name);
    Err(Problem::new(Code::Forbidden, message))
}
