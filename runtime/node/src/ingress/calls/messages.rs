//! `/v1/send` and `/v1/sent`, where clients send messages and check their status, and
//! `/v1/workloads/{name}/messages`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use shardloom::access::{RunRequest, Trigger, check_access};
use shardloom::calls::message_ids;
use shardloom::problem::{Code, Problem};
use shardloom_api::endpoint::encode_segment;
use shardloom_api::messages::{
    FateQuery, ManyMessages, MessageAck, MessageChange, MessageListQuery, Messages, MessagesChanged, Sent,
};
use shardloom_protocol::call::Executed;
use shardloom_protocol::gateway::GatewayCaller;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::messages::SentStatus;
use shardloom_protocol::operation::Operation;
use tokio::time::Instant;

use super::web::key;
use super::{CallTarget, DEFAULT_TYPE, execute, headers, percent_decode, respond, workload_name};
use crate::ingress::admin_request::{AdminRequest, parse_query};
use crate::ingress::auth::CATCH_UP_TIMEOUT;
use crate::ingress::forwarded;
use crate::ingress::paths::{SEND_PREFIX, SENT_PREFIX, workload_from_path};
use crate::objects::messages::{listing, sent};
use crate::server::NodeServer;

/// `POST /v1/send/{workload}/{key}?method=NAME`
pub async fn send(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let started = Instant::now();
    let target = match CallTarget::parse(&request, SEND_PREFIX, &server.limits) {
        Ok(target) => CallTarget { operation: Operation::Send, ..target },
        Err(problem) => return problem.into_response(),
    };
    let (workload, key) = (target.workload.clone(), target.key.clone());
    // A gateway can follow the location only if it has the name that its code uses.
    let name = workload_from_path(request.uri().path()).map(|(name, _)| encode_segment(&name));
    let view = server.router.view_for_workload(&workload).await;
    let call_response = async {
        if let Some(http) = view.workloads.get(&workload).and_then(|workload| workload.spec.http.as_ref()) {
            check_key_matches(&http.key_from, &target, request.headers())?;
        }
        execute(&server, &view, target, request).await
    };
    let call_response = match call_response.await {
        Ok(call_response) => call_response,
        failure => return respond(&server, &workload, failure, None, started),
    };
    let Ok(reply) = &call_response.result else {
        return respond(&server, &workload, Ok(call_response), None, started);
    };
    let id = String::from_utf8_lossy(&reply.body).into_owned();
    let location = format!("{SENT_PREFIX}{}/{}/{id}", name.unwrap_or_default(), encode_segment(&key));
    let mut response = (StatusCode::ACCEPTED, Json(Sent { id })).into_response();
    if let Ok(location) = HeaderValue::try_from(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    headers::add_location(response.headers_mut(), &workload, &call_response.location, &view);
    response
}

/// Checks that a message to a wasi:http component carries no conflicting key. The component receives the
/// message as a request whose path is the message's method. If that request contains a key, it must match the
/// message's key, or a client could use one key to reach another key's data.
fn check_key_matches(key_from: &KeyFrom, target: &CallTarget, headers: &HeaderMap) -> Result<(), Problem> {
    let path_and_query = target.method.strip_prefix('/').unwrap_or(&target.method);
    let (path, query) =
        path_and_query.split_once('?').map_or((path_and_query, None), |(path, query)| (path, Some(query)));
    let embedded_key = key::explicit_key(key_from, &format!("/{path}"), query, headers)?;
    match embedded_key.filter(|embedded_key| *embedded_key != target.key) {
        None => Ok(()),
        Some(embedded_key) => {
            let message = format!(
                "the message is for {:?}, but its {key_from} is {embedded_key:?}: they must be the same",
                target.key
            );
            Err(Problem::new(Code::BadRequest, message))
        }
    }
}

/// `GET /v1/sent/{workload}/{key}/{id}?wait_ms=MS`
pub async fn status(State(server): State<Arc<NodeServer>>, request: Parts) -> Response {
    lookup_status(&server, &request).await.unwrap_or_else(Problem::into_response)
}

async fn lookup_status(server: &NodeServer, request: &Parts) -> Result<Response, Problem> {
    let uri = &request.uri;
    let gateway = request.extensions.get::<Arc<GatewayCaller>>().map(Arc::as_ref);
    let path = uri.path().strip_prefix(SENT_PREFIX).unwrap_or_default();
    let parts: Vec<&str> = path.split('/').collect();
    let &[workload, key, id] = &parts[..] else {
        return Err(Problem::new(Code::UnknownRoute, "the path must be /v1/sent/WORKLOAD/KEY/ID"));
    };
    let FateQuery { wait_ms } = parse_query(uri.query().unwrap_or_default())?;
    let (workload, key) = (workload_name(workload, &request.extensions)?, percent_decode(key, "the key")?);
    let view = server.cluster.view_when(|view| view.lease_live, Instant::now() + CATCH_UP_TIMEOUT).await;
    if !view.lease_live {
        return Err(Problem::new(
            Code::NoLeader,
            "cannot authorize the request because this node has no lease: retry, or use another node",
        ));
    }
    let mut caller = None;
    if let Some(deployed) = view.workloads.get(&workload) {
        // Only callers that could have sent the message may read its reply.
        let version = server.router.version_for(&view, deployed, &key).await?;
        let is_loopback = forwarded::is_from_loopback(&request.extensions);
        let identity = super::identify(server, &version, gateway, is_loopback, &request.headers).await?;
        let run = RunRequest::new(version, Trigger::MessageStatus, "").with_grants(&view);
        caller = check_access(&identity, run, &view.access)?.caller();
    }
    // Its record may have expired after it was executed.
    let unknown = || {
        let detail = format!("there is no record of message {id} for {key:?}");
        Problem::new(Code::NotFound, detail).executed(Executed::Unknown)
    };
    let message_id = u64::from_str_radix(id, 16).map_err(|_| unknown())?;
    let ticket = message_ids::ticket(message_id, caller.as_deref());
    let deadline = Instant::now() + Duration::from_millis(wait_ms.min(server.timings.call_max_ms));
    Ok(match sent::wait_for_status(server, &workload, &key, ticket, deadline).await? {
        SentStatus::Waits(_) if view.paused.contains(&workload) => {
            let reason = format!("delivery is paused; run `shardloom resume {workload}` to resume it\n");
            (StatusCode::ACCEPTED, reason).into_response()
        }
        SentStatus::Waits(last_error) => {
            let message = last_error.map_or_else(String::new, |last_error| {
                format!("the message will be retried: {last_error}\n")
            });
            (StatusCode::ACCEPTED, message).into_response()
        }
        SentStatus::Done(Some(reply)) => {
            let mut response = Response::new(Body::from(reply.body));
            *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY);
            *response.headers_mut() = headers::from_guest(reply.headers, Some(DEFAULT_TYPE));
            response
        }
        // The message was executed, but its reply was not stored.
        SentStatus::Done(None) => StatusCode::NO_CONTENT.into_response(),
        SentStatus::GivenUp(last_error) => return Err(Problem::new(Code::Failed, last_error)),
        SentStatus::Unknown => return Err(unknown()),
    })
}

/// `GET /v1/workloads/{name}/messages`
pub async fn list(
    server: Arc<NodeServer>,
    request: AdminRequest<MessageListQuery>,
) -> Result<Messages, Problem> {
    listing::list(&server, &request.parameter, request.query).await
}

/// `POST /v1/workloads/{name}/messages`
pub async fn change(
    server: Arc<NodeServer>,
    request: AdminRequest<(), MessageChange>,
) -> Result<MessageAck, Problem> {
    listing::change(&server, &request.authorization, &request.parameter, request.body).await
}

/// `POST /v1/workloads/{name}/messages/many`
pub async fn change_many(
    server: Arc<NodeServer>,
    request: AdminRequest<(), ManyMessages>,
) -> Result<MessagesChanged, Problem> {
    let outcome =
        listing::change_many(&server, &request.authorization, &request.parameter, request.body.changes)
            .await?;
    Ok(MessagesChanged { changed: outcome })
}
