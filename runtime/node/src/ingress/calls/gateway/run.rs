//! Runs a request in a gateway's handler.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures::FutureExt;
use shardloom::calls::gateways::{Gateway, GatewayInstance, RequestPermit};
use shardloom::calls::in_flight::InFlightPermit;
use shardloom::calls::outcome::CallResponse;
use shardloom::calls::records::load_meter::Usage;
use shardloom::calls::task::warm_instance::to_host_request;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_host::{CallError, GatewayRequest, Reply, Request, TimeoutKind, meter_cpu};
use shardloom_protocol::call::{Executed, GuestRequest};
use shardloom_threads::{run_on_call_threads, time_poll};
use tokio::time::Instant;

use super::deadline::Deadline;
use super::egress::{Egress, InnerCalls};
use super::reply::{Answer, ReplyChannel, failure_report};
use super::upload::{self, RequestBody, Upload};
use crate::ingress::calls::web::stream::response_body;
use crate::ingress::calls::{self, CallTarget, Fields, grpc};
use crate::server::NodeServer;

/// The number of inner calls that may finish in their connection's task before the handler gets a task of
/// its own, and other connections get a turn.
const INLINE_CALLS_MAX: usize = 4;

/// A request that is ready for its handler.
struct ReceivedRequest {
    /// The method and the target, for failure reports.
    summary: GuestRequest,
    request: Request,
    upload: Option<Upload>,
    reservation: InFlightPermit,
}

/// A request whose handler has started.
struct HandlerRun {
    channel: Arc<ReplyChannel>,
    inner_calls: InnerCalls,
    permit: RequestPermit,
    cpu: Duration,
}

/// Returns the handler's answer, and the rest of its body if that is streamed.
///
/// # Cancel safety
/// A handler runs to its end, so that neither a client's disconnect nor its timeout stops it between two
/// writes.
pub(super) async fn execute(
    server: &Arc<NodeServer>,
    version: &Arc<Workload>,
    gateway: &Arc<Gateway>,
    target: CallTarget,
    mut headers: Fields,
    client_headers: &HeaderMap,
    body: Body,
) -> Result<(CallResponse, Option<Body>), Problem> {
    let timeout = calls::timeout(&server.timings, version, client_headers)?;
    let mut reservation = gateway.in_flight.reserve(0)?;
    let (body, length) = upload::receive(server, version, client_headers, body, &mut reservation).await?;
    headers.splice(..0, length.map(|bytes| (header::CONTENT_LENGTH.to_string(), bytes.to_string())));
    let span = server.router.records.traces.start_call(&version.name, &target.method, &mut headers);

    let CallTarget { key, method, http, .. } = target;
    let summary = GuestRequest { key, method, headers: Fields::new(), body: Bytes::new(), http };
    let request = Request { headers, ..to_host_request(&summary) };
    let (request, upload) = match body {
        RequestBody::Complete { bytes, trailers } => {
            (Request { body: bytes.into(), trailers, ..request }, None)
        }
        RequestBody::Streamed(upload) => (request, Some(upload)),
    };
    let received = ReceivedRequest { summary, request, upload, reservation };
    let (result, rest) = match start(server, version, gateway, received, timeout).await {
        Ok(Answer { response, rest }) => (Ok(response), rest),
        Err(problem) => (Err(problem), None),
    };
    if let Some(span) = span {
        calls::end_span(span, &result);
    }
    let response = result?;
    let rest = rest.map(|(parts, reservation)| match &response.result {
        Ok(head) if grpc::is_trailers_only(&head.headers) => Body::empty(),
        _ => response_body(parts, reservation, None, grpc::unfinished_trailers(client_headers)),
    });
    Ok((response, rest))
}

/// Starts the handler, and waits up to the client's `timeout` for its response head.
async fn start(
    server: &Arc<NodeServer>,
    version: &Arc<Workload>,
    gateway: &Arc<Gateway>,
    ReceivedRequest { summary, request, upload, reservation }: ReceivedRequest,
    timeout: Duration,
) -> Result<Answer, Problem> {
    let started = Instant::now();
    let admission = async {
        server.gateways.wait_for_cpu(gateway, started, started + timeout).await?;
        Ok((server.gateways.admit(gateway)?, server.gateways.acquire(gateway, &server.router).await?))
    };
    let admission = tokio::time::timeout_at(started + timeout, admission).await.unwrap_or_else(|_| {
        let message = format!("the deadline passed before this node could load and start {}", version.name);
        Err(Problem::new(Code::DeadlineExceeded, message).executed(Executed::No))
    });
    let (permit, instance) = admission.inspect_err(|problem| {
        let report = failure_report(version, &summary, problem.code.name(), problem.detail.clone());
        server.router.records.failures.record(&report);
    })?;

    let handler_timeout = timeout.max(calls::timeout(&server.timings, version, &HeaderMap::new())?);
    let idle_max = Duration::from_millis(server.timings.body_idle_ms);
    let deadline = Arc::new(Deadline::new(started, handler_timeout, idle_max));
    let (egress, inner_calls) =
        Egress::attach(server, version, gateway, &instance, &request.headers, &deadline);
    let (channel, answer) = ReplyChannel::new(egress, summary, instance.handler.error_tail(), reservation);
    let mut guest = Box::pin(run_guest(Arc::clone(gateway), instance, request, upload, Arc::clone(&channel)));
    let mut run = HandlerRun { channel, inner_calls, permit, cpu: Duration::ZERO };
    match time_poll(|| run.poll_inline(guest.as_mut())) {
        Some(result) => {
            let mut inner_calls = run.end(result);
            if inner_calls.run().now_or_never().is_none() {
                server.gateways.tasks.spawn(run_on_call_threads(async move { inner_calls.run().await }));
            }
        }
        None => drop(server.gateways.tasks.spawn(run_on_call_threads(run.supervise(guest)))),
    }
    tokio::select! {
        biased;
        answer = answer => {
            answer.unwrap_or_else(|_| Err(Problem::new(Code::OwnerLost, "the node is shutting down")))
        }
        // At its own deadline, the handler reports a more specific error.
        () = deadline.expired(handler_timeout - timeout), if timeout < handler_timeout => {
            let message = "the client's timeout has passed, but the gateway continues with the request";
            Err(Problem::new(Code::DeadlineExceeded, message).executed(Executed::Unknown))
        }
    }
}

/// Runs the guest to its end, and releases its instance.
async fn run_guest(
    gateway: Arc<Gateway>,
    mut instance: GatewayInstance,
    request: Request,
    upload: Option<Upload>,
    channel: Arc<ReplyChannel>,
) -> Result<Reply, CallError> {
    let egress = Arc::clone(&channel.egress);
    let (streamed_body, upload) = upload.map(|upload| upload.start(Arc::clone(&egress.deadline))).unzip();
    let gateway_request = GatewayRequest { streamed_body, responder: channel, objects: egress };
    let result;
    (instance.handler, result) = instance.handler.serve(request, gateway_request).await;
    // The next request must not be able to read the body of this one.
    if !upload.is_some_and(|upload| upload.is_open()) {
        gateway.release(instance);
    }
    result
}

impl HandlerRun {
    /// Runs the guest as far as it gets without waiting. A handler that only reads from this node's objects
    /// then needs no task and no timer, and frees its instance while that is still in the CPU's cache.
    fn poll_inline(
        &mut self,
        mut guest: Pin<&mut impl Future<Output = Result<Reply, CallError>>>,
    ) -> Option<Result<Reply, CallError>> {
        for _ in 0..INLINE_CALLS_MAX {
            if let Some(result) = meter_cpu(guest.as_mut(), |used| self.cpu += used).now_or_never() {
                return Some(result);
            }
            self.inner_calls.next().now_or_never()?;
        }
        None
    }

    /// Runs the guest until it ends or its deadline passes, and its inner calls beside it.
    async fn supervise(mut self, mut guest: Pin<Box<impl Future<Output = Result<Reply, CallError>>>>) {
        let deadline = &self.channel.egress.deadline;
        let result = tokio::select! {
            biased;
            () = self.inner_calls.run() => unreachable!("the queue is open"),
            result = meter_cpu(guest.as_mut(), |used| self.cpu += used) => result,
            () = deadline.expired(Duration::ZERO) => Err(CallError::Timeout(TimeoutKind::Deadline)),
        };
        drop(guest);
        self.end(result).run().await;
    }

    /// Returns the calls that are left, because a guest can return without awaiting or cancelling them.
    fn end(self, result: Result<Reply, CallError>) -> InnerCalls {
        let Egress { server, gateway, .. } = &*self.channel.egress;
        server.gateways.load.record(&gateway.name, None, Usage::call(false, self.cpu));
        // The client's next request must find the permit free.
        drop(self.permit);
        self.channel.end(result);
        self.channel.egress.close();
        self.inner_calls
    }
}
