//! `GET /v1/call/{workload}/{key}?method=NAME`: a query, feed or WebSocket. Also handles queries to all
//! objects of a workload.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use shardloom::calls::outcome::CallResponse;
use shardloom::problem::{Code, Problem};
use shardloom_api::objects::AskQuery;
use shardloom_objects::queries;
use shardloom_protocol::live::QuerySource;
use shardloom_protocol::operation::Operation;
use tokio::time::Instant;

use super::subscription::StoredRequest;
use super::{feed, upgrade};
use crate::ingress::admin_request::{PathParam, parse_query, read_body};
use crate::ingress::auth::Authorized;
use crate::ingress::calls::{CallTarget, DEFAULT_TYPE, respond};
use crate::ingress::paths::CALL_PREFIX;
use crate::objects::inspect::object_scoped_workload;
use crate::objects::live::all_objects;
use crate::server::NodeServer;

/// Handles a client's query, or opens a feed or WebSocket.
pub async fn handle_query(
    State(server): State<Arc<NodeServer>>,
    request: Request,
) -> Result<Response, Problem> {
    let subscribes = upgrade::is_requested(request.headers()) || feed::is_requested(request.headers());
    let parse = if subscribes { CallTarget::parse_with_params } else { CallTarget::parse };
    let (started, target) = (Instant::now(), parse(&request, CALL_PREFIX, &server.limits)?);
    if upgrade::is_requested(request.headers()) {
        return Ok(upgrade::open(server, target, request, started).await);
    }
    if !axum::body::HttpBody::is_end_stream(request.body()) {
        let message =
            "a GET request must not have a body: use POST with a method that is deployed with --read-only";
        return Err(Problem::new(Code::BadRequest, message));
    }
    let parts = request.into_parts().0;
    if parts.method == Method::GET && feed::is_requested(&parts.headers) {
        return Ok(feed::open(
            StoredRequest::new(server, target, parts.headers.clone()),
            &parts.headers,
            started,
        )
        .await);
    }
    let workload = target.workload.clone();
    let result = execute(Arc::clone(&server), target, parts.headers).await;
    let mut response = respond(&server, &workload, result, Some(DEFAULT_TYPE), started);
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Executes a client's query.
pub(crate) async fn execute(
    server: Arc<NodeServer>,
    target: CallTarget,
    headers: HeaderMap,
) -> Result<CallResponse, Problem> {
    let operation = Operation::Query(Arc::new(QuerySource::Client));
    StoredRequest::new(server, target, headers).call(operation, None, None).await
}

/// `POST /v1/workloads/{name}/ask`
pub async fn query_all(
    State(server): State<Arc<NodeServer>>,
    Authorized(authorization): Authorized,
    PathParam(name): PathParam,
    RawQuery(options): RawQuery,
    body: Body,
) -> Result<Response, Problem> {
    let (options, body): (AskQuery, _) =
        (parse_query(options.as_deref().unwrap_or_default())?, read_body(body).await?);
    object_scoped_workload(&server, &name)?;
    let validation = queries::check("", &options.method, &body);
    validation.map_err(|message| Problem::new(Code::BadRequest, message.to_string()))?;
    server
        .cluster
        .record_audit(
            &authorization,
            format!("query the objects of {name} with method {:?}", options.method),
            None,
            None,
        )
        .await;
    let lines = all_objects::lines(server, name, options, body).map(|line| {
        let mut line = serde_json::to_vec(&line).unwrap_or_default();
        line.push(b'\n');
        Ok::<_, Infallible>(line)
    });
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}
