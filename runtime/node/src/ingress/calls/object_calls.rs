//! Executes the calls of this node's Durable Objects. They pass the same checks and limits as those of the
//! objects' Worker, and run under its grant.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use shardloom::calls::follow_up::object_calls::OutgoingCall;
use shardloom::calls::outcome::failure_problem;
use shardloom::problem::Problem;
use shardloom_protocol::durable_objects::worker_of;
use shardloom_protocol::gateway::GatewayCaller;
use shardloom_protocol::operation::Operation;
use shardloom_threads::run_on_call_threads;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{CallTarget, check_key, execute, record_metrics};
use crate::objects::deadlock;
use crate::server::NodeServer;

/// Executes the calls, from a task of its own, since it is woken for each of them.
///
/// # Cancel safety
/// Dropping the future abandons the calls.
pub async fn run(server: &Arc<NodeServer>) {
    let mut task = JoinSet::new();
    task.spawn(run_on_call_threads(start_calls(Arc::clone(server))));
    if let Some(Err(error)) = task.join_next().await
        && error.is_panic()
    {
        std::panic::resume_unwind(error.into_panic());
    }
}

/// The requests that each running event may have in flight limit the number of calls.
async fn start_calls(server: Arc<NodeServer>) {
    let mut receiver = server.router.follow_up.object_calls.waiting.lock().await;
    let mut in_flight = JoinSet::new();
    loop {
        let (call, mut reply) = tokio::select! {
            Some(next) = receiver.recv() => next,
            Some(_) = in_flight.join_next() => continue,
            else => return,
        };
        let server = Arc::clone(&server);
        in_flight.spawn(run_on_call_threads(async move {
            let (from, key) = (call.from.clone(), call.key.clone());
            let result = tokio::select! {
                biased;
                () = reply.closed() => return,
                result = call_object(&server, call) => result,
                problem = deadlock::detect(&server, &from, &key) => Err(problem),
            };
            let _ = reply.send(result);
        }));
    }
}

async fn call_object(server: &NodeServer, call: OutgoingCall) -> Result<Vec<u8>, Problem> {
    let (started, view) = (Instant::now(), server.cluster.view());
    let OutgoingCall { from, key, method, headers, body } = call;
    check_key(&key, &server.limits)?;
    let worker = worker_of(&from.workload).unwrap_or_else(|| from.workload.clone());
    let activation = view.workloads.get(&worker).map_or(0, |worker| worker.activation);
    let caller = GatewayCaller { gateway: worker, activation, subject: String::new() };
    let target = CallTarget {
        workload: from.workload.clone(),
        key,
        method,
        key_from: None,
        http: None,
        operation: Operation::Call,
        forwarded_headers: headers,
        is_preflight: false,
        is_loopback: false,
        gateway: Some(Arc::new(caller)),
    };
    let result = execute(server, &view, target, Request::new(Body::from(body))).await;
    record_metrics(server, &from.workload, &result, started);
    Ok(result?.result.map_err(failure_problem)?.body.into())
}
