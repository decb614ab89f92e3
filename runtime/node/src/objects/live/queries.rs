//! Queries that a node makes on behalf of a handler or an admin.

use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use shardloom::calls::outcome::failure_problem;
use shardloom::calls::records::failures::truncate_text;
use shardloom::calls::request::CallRequest;
use shardloom::calls::task::{QUERY_TIMEOUT, http_target};
use shardloom_host::{GuestQuery, GuestQueryError};
use shardloom_protocol::call::{GuestRequest, HttpTarget};
use shardloom_protocol::live::{ObjectName, QuerySource};
use shardloom_protocol::operation::Operation;
use shardloom_threads::run_on_call_threads;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Executes the queries of this node's guests. Their number is limited by the number of running calls.
pub async fn run(server: Arc<NodeServer>) {
    let (mut receiver, mut in_flight) =
        (server.router.follow_up.queries.waiting.lock().await, JoinSet::new());
    loop {
        let (GuestQuery { from, to, method, body }, mut reply) = tokio::select! {
            Some(next) = receiver.recv() => next,
            Some(_) = in_flight.join_next() => continue,
            else => return,
        };
        let server = Arc::clone(&server);
        in_flight.spawn(run_on_call_threads(async move {
            tokio::select! {
                answer = query_object(&server, QuerySource::Object(from), to, method, body.into()) => {
                    drop(reply.send(answer.map(Vec::from)));
                }
                () = reply.closed() => {}
            }
        }));
    }
}

/// Queries an object.
pub async fn query_object(
    server: &NodeServer,
    origin: QuerySource,
    ObjectName { workload, key }: ObjectName,
    method: String,
    body: Bytes,
) -> Result<Bytes, GuestQueryError> {
    let view = server.cluster.view();
    let Some(target) = view.workloads.get(&workload) else {
        return Err(GuestQueryError::NotDeployed(format!("workload {workload:?} not found")));
    };
    let (method, http) = match target.spec.http.as_ref().map(|_| http_target(&method)) {
        Some(to) if to.path_and_query.parse::<PathAndQuery>().is_err() => {
            return Err(GuestQueryError::Invalid(format!(
                "{method:?} is not a valid path: percent-encode it"
            )));
        }
        Some(to) => (
            "GET".to_owned(),
            Some(HttpTarget { tls: to.tls, authority: to.authority, path_and_query: to.path_and_query }),
        ),
        None => (method, None),
    };
    let open_call = server.router.register_call();
    let request = GuestRequest { key, method, headers: Vec::new(), body, http };
    let (operation, deadline) = (Operation::Query(Arc::new(origin)), Instant::now() + QUERY_TIMEOUT);
    let call = CallRequest::internal(open_call.id(), request, operation, view.this_node, deadline);
    let response = server
        .router
        .call(&workload, None, call)
        .await
        .map_err(|problem| GuestQueryError::Failed(problem.detail))?;
    let text = |body: &[u8]| truncate_text(&String::from_utf8_lossy(body));
    match response.result {
        Ok(reply) if reply.status < 300 => Ok(reply.body),
        Ok(reply) if reply.status < 500 => Err(GuestQueryError::Declined(text(&reply.body))),
        Ok(reply) => Err(GuestQueryError::Failed(format!("status {}: {}", reply.status, text(&reply.body)))),
        Err(failure) => Err(GuestQueryError::Declined(failure_problem(failure).detail)),
    }
}
