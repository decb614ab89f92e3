//! Runs a request in a gateway's handler.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures::FutureExt;
use shardloom_host::{CallError, GatewayRequest, Reply, Request, TimeoutKind, meter_cpu};
use shardloom_protocol::call::{Executed, GuestRequest};
use shardloom_threads::{run_on_call_threads, time_poll};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::deadline::Deadline;
use super::egress::{Egress, InnerCalls};
use super::reply::{Answer, ReplyChannel, failure_report};
use super::upload::{self, RequestBody, Upload};
use crate::calls::gateways::{Gateway, GatewayInstance};
use crate::calls::in_flight::InFlightPermit;
use crate::calls::outcome::CallResponse;
use crate::calls::records::load_meter::Usage;
use crate::calls::task::warm_instance::to_host_request;
use crate::ingress::calls::web::stream::response_body;
use crate::ingress::calls::{self, CallTarget, Fields, grpc};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::Workload;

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
    /// Counts the request against `limits.gateway_requests_max`.
    permit: OwnedSemaphorePermit,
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
    let mut reservation = server.gateways.in_flight.reserve(0)?;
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
    let admission = async { Ok((gateway.admit()?, server.gateways.acquire(gateway, &server.router).await?)) };
    let admission = tokio::time::timeout_at(started + timeout, admission).await.unwrap_or_else(|_| {
        let message = format!("the deadline passed while this node was loading {}", version.name);
        Err(Problem::new(Code::DeadlineExceeded, message).executed(Executed::No))
    });
    let (permit, instance) = admission.inspect_err(|problem| {
        let report = failure_report(version, &summary, problem.code.name(), problem.detail.clone());
        server.router.records.failures.record(&report);
    })?;

    let handler_timeout = timeout.max(calls::timeout(&server.timings, version, &HeaderMap::new())?);
    let idle_max = Duration::from_millis(server.timings.body_idle_ms);
    let deadline = Arc::new(Deadline::new(started, handler_timeout, idle_max));
    let (egress, inner_calls) = Egress::attach(server, version, &instance, &request.headers, &deadline);
    let (channel, answer) = ReplyChannel::new(egress, summary, instance.handler.error_tail(), reservation);
    let mut guest = Box::pin(run_guest(Arc::clone(gateway), instance, request, upload, Arc::clone(&channel)));
    let mut run = HandlerRun { channel, permit, cpu: Duration::ZERO };
    // A handler that waits for nothing needs no task and no timer.
    match time_poll(|| meter_cpu(guest.as_mut(), |used| run.cpu += used).now_or_never()) {
        Some(result) => run.end(result),
        None => drop(server.gateways.tasks.spawn(run_on_call_threads(run.supervise(guest, inner_calls)))),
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
    /// Runs the guest until it ends or its deadline passes, and its inner calls beside it.
    async fn supervise(
        mut self,
        mut guest: Pin<Box<impl Future<Output = Result<Reply, CallError>>>>,
        inner_calls: InnerCalls,
    ) {
        let egress = Arc::clone(&self.channel.egress);
        let mut inner_calls = pin!(inner_calls.run());
        let result = tokio::select! {
            biased;
            result = meter_cpu(guest.as_mut(), |used| self.cpu += used) => result,
            () = egress.deadline.expired(Duration::ZERO) => Err(CallError::Timeout(TimeoutKind::Deadline)),
            () = &mut inner_calls => unreachable!("the queue is open"),
        };
        drop(guest);
        self.end(result);
        // A guest can return without awaiting or cancelling a call.
        egress.close();
        inner_calls.await;
    }

    fn end(self, result: Result<Reply, CallError>) {
        let Egress { server, gateway, .. } = &*self.channel.egress;
        server.gateways.load.record(&gateway.name, None, Usage::call(false, self.cpu));
        // The client's next request must find the permit free.
        drop(self.permit);
        self.channel.end(result);
    }
}
