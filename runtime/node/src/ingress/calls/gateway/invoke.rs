//! Passes the calls of the `objects` import to the code behind `/v1/call/`, without a URL or a response.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use shardloom::calls::outcome::CallResponse;
use shardloom::calls::overload::Scope;
use shardloom::config::limits::Limits;
use shardloom::problem::{Code, Problem};
use shardloom_host::{ObjectCall, ObjectCallFailure, fields};
use shardloom_protocol::gateway::GatewayCaller;
use shardloom_protocol::operation::Operation;
use tokio::time::Instant;

use crate::ingress::calls::live::queries;
use crate::ingress::calls::{self, CallTarget, DEFAULT_TYPE};
use crate::server::NodeServer;

/// Returns the size of the parts of a call that an HTTP request would have in its head.
pub(super) fn head_bytes(call: &ObjectCall) -> usize {
    let names = [&call.workload, &call.key, &call.method, &call.subject];
    let pair_bytes = call.headers.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
    names.into_iter().map(String::len).chain(pair_bytes).sum()
}

/// Makes the checks that parsing makes of an HTTP request, and returns the call's headers.
pub(super) fn parse(call: &ObjectCall, limits: &Limits) -> Result<HeaderMap, Problem> {
    let bad_request = |message: String| Problem::new(Code::BadRequest, message);
    calls::check_key(&call.key, limits)?;
    let bytes_max = limits.header_bytes_max;
    if (head_bytes(call) - call.key.len()) as u64 > bytes_max {
        let limit = "`limits.header_bytes_max`";
        return Err(bad_request(format!("the call's names and headers exceed {bytes_max} bytes ({limit})")));
    }
    if call.is_query && !call.body.is_empty() {
        return Err(bad_request("a query must not have a body".to_owned()));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in &call.headers {
        let field = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let appended = field.and_then(|(name, value)| headers.try_append(name, value).ok());
        appended.ok_or_else(|| bad_request(format!("the header {name:?} has an invalid name or value")))?;
    }
    Ok(headers)
}

/// Executes a call as `caller`. Returns the body of its reply, or the client API's response to its failure.
pub(super) async fn execute(
    server: Arc<NodeServer>,
    caller: Arc<GatewayCaller>,
    call: ObjectCall,
    headers: HeaderMap,
    overload: Option<Scope>,
) -> Result<Vec<u8>, Response> {
    let started = Instant::now();
    let ObjectCall { workload, key, method, is_query, body, .. } = call;
    let target = CallTarget {
        workload: workload.clone(),
        key,
        method,
        key_from: None,
        http: None,
        operation: Operation::Call,
        forwarded_headers: Vec::from_iter(overload.map(Scope::header)),
        is_preflight: false,
        is_loopback: false,
        gateway: Some(caller),
    };
    let result = if is_query {
        queries::execute(Arc::clone(&server), target, headers).await
    } else {
        let mut request = Request::new(Body::from(body));
        *request.headers_mut() = headers;
        let view = server.router.view_for_workload(&workload).await;
        calls::execute(&server, &view, target, request).await
    };
    if result.as_ref().is_ok_and(|response| response.result.is_ok()) {
        calls::record_metrics(&server, &workload, &result, started);
    }
    match result {
        Ok(CallResponse { result: Ok(reply), .. }) => Ok(reply.body.into()),
        failure => Err(calls::respond(&server, &workload, failure, Some(DEFAULT_TYPE), started)),
    }
}

pub(super) async fn to_failure(response: Response) -> ObjectCallFailure {
    let (head, body) = response.into_parts();
    // The body is a problem that is already in memory.
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    ObjectCallFailure {
        status: head.status.as_u16(),
        headers: fields::from_http(&head.headers),
        body: body.into(),
    }
}
