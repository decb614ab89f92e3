//! Runs a request in a gateway's handler, and records the result.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use shardloom_api::logs::Failure;
use shardloom_host::{BodyStreams, CallError, ErrorTail, NoState, Reply, TimeoutKind, meter_cpu};
use shardloom_protocol::call::{Executed, GuestRequest, ReplySource};
use shardloom_protocol::trailers::append_trailers;
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_threads::run_on_call_threads;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::egress::Egress;
use crate::calls::gateways::{Gateway, GatewayInstance};
use crate::calls::in_flight::InFlightPermit;
use crate::calls::outcome::{self, CallLocation, CallOutcome, CallResponse, Waiter};
use crate::calls::records::CallRecorder;
use crate::calls::records::failures::{FailureReport, request_failure};
use crate::calls::records::load_meter::Usage;
use crate::calls::records::version_counts::{CallTracker, is_version_error};
use crate::calls::task::failure_report::{describe_failure, format_diagnostics, log_hint};
use crate::calls::task::streamed::StreamMonitor;
use crate::calls::task::warm_instance::to_host_request;
use crate::ingress::calls::web::stream::{CHUNKS_MAX, RESERVED_BYTES, request_body, response_body};
use crate::ingress::calls::{self, CallTarget, Fields, grpc};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::Workload;

type RunResult = Result<CallResponse, Problem>;

/// A request that has its instance.
struct HandlerRun {
    server: Arc<NodeServer>,
    version: Arc<Workload>,
    request: GuestRequest,
    egress: Arc<Egress>,
    last_output: ErrorTail,
    started: Instant,
    deadline: Instant,
}

/// Returns the handler's answer, and its body if that is streamed.
///
/// # Cancel safety
/// A buffered request runs to its end, so that neither a client's disconnect nor its timeout stops it between
/// two writes.
pub(super) async fn execute(
    server: &Arc<NodeServer>,
    version: &Arc<Workload>,
    gateway: &Arc<Gateway>,
    target: CallTarget,
    headers: Fields,
    client_headers: &HeaderMap,
    body: Body,
) -> Result<(CallResponse, Option<Body>), Problem> {
    let timeout = calls::timeout(&server.timings, version, client_headers)?;
    let idle_max = Duration::from_millis(server.timings.body_idle_ms);
    let mut request = GuestRequest {
        key: target.key,
        method: target.method,
        headers,
        body: Bytes::new(),
        http: target.http,
    };
    let mut reservation = server.gateways.in_flight.reserve(0)?;
    let mut length = calls::content_length(client_headers)?
        .filter(|_| client_headers.contains_key(header::CONTENT_LENGTH));
    let (streams, part_receiver) = if version.streams() {
        reservation.grow(RESERVED_BYTES)?;
        let (parts, part_receiver) = mpsc::channel(CHUNKS_MAX);
        (Some(BodyStreams { body: request_body(body, idle_max), parts, idle_max }), Some(part_receiver))
    } else {
        let body_max = server.limits.body_bytes_max;
        if length > Some(body_max) {
            return Err(calls::body_too_large(body_max));
        }
        let (body, trailers) = calls::read_body(body, body_max, idle_max, &mut reservation).await?;
        length = length.or((!body.is_empty()).then_some(body.len() as u64));
        append_trailers(&mut request.headers, trailers);
        request.body = body;
        (None, None)
    };
    request.headers.splice(..0, length.map(|bytes| (header::CONTENT_LENGTH.to_string(), bytes.to_string())));

    let span = server.router.records.traces.start_call(&version.name, &request.method, &mut request.headers);
    // A buffered body stays with its run, and a streamed one with the response.
    let (for_run, for_response) =
        if streams.is_none() { (Some(reservation), None) } else { (None, Some(reservation)) };
    let result = start(server, version, Arc::clone(gateway), request, streams, for_run, timeout).await;
    if let Some(span) = span {
        calls::end_span(span, &result);
    }
    let answer = result?;
    let body = part_receiver.zip(for_response).map(|(parts, reservation)| match &answer.result {
        Ok(head) if grpc::is_trailers_only(&head.headers) => Body::empty(),
        _ => response_body(parts, reservation, None, grpc::unfinished_trailers(client_headers)),
    });
    Ok((answer, body))
}

/// Starts the handler in a task of its own, and waits up to the client's `timeout` for its response head.
async fn start(
    server: &Arc<NodeServer>,
    version: &Arc<Workload>,
    gateway: Arc<Gateway>,
    request: GuestRequest,
    streams: Option<BodyStreams>,
    reservation: Option<InFlightPermit>,
    timeout: Duration,
) -> RunResult {
    let started = Instant::now();
    let client_deadline = started + timeout;
    let deadline = started + timeout.max(calls::timeout(&server.timings, version, &HeaderMap::new())?);
    let admission =
        async { Ok((gateway.admit()?, server.gateways.acquire(&gateway, &server.router).await?)) };
    let admission = tokio::time::timeout_at(client_deadline, admission).await.unwrap_or_else(|_| {
        let message = format!("the deadline passed while this node was loading {}", version.name);
        Err(Problem::new(Code::DeadlineExceeded, message).executed(Executed::No))
    });
    let (permit, instance) = admission.inspect_err(|problem| {
        let report = failure_report(version, &request, problem.code.name(), problem.detail.clone());
        server.router.records.failures.record(&report);
    })?;
    let run = HandlerRun {
        server: Arc::clone(server),
        version: Arc::clone(version),
        egress: Egress::attach(server, version, &instance, &request.headers, deadline),
        last_output: instance.handler.error_tail(),
        request,
        started,
        deadline,
    };
    let (reply, result) = oneshot::channel();
    let handle = async move {
        match streams {
            Some(streams) => Box::pin(run.stream(instance, streams, reply)).await,
            None => {
                let mut reply = Some(reply);
                let result = run.call(instance, &gateway, &mut reply).await;
                // The client's next request must find the permit free.
                drop((permit, reservation));
                if let Some(reply) = reply {
                    let _ = reply.send(result);
                }
            }
        }
    };
    let (node, version) = (Arc::clone(server), Arc::clone(version));
    server.gateways.tasks.spawn(run_on_call_threads(async move {
        let mut cpu = Duration::ZERO;
        meter_cpu(Box::pin(handle).as_mut(), |used| cpu += used).await;
        node.gateways.load.record(&version.name, None, Usage::call(false, cpu));
    }));
    tokio::select! {
        biased;
        result = result => {
            result.unwrap_or_else(|_| Err(Problem::new(Code::OwnerLost, "the node is shutting down")))
        }
        // At its own deadline, the handler reports a more specific error.
        () = tokio::time::sleep_until(client_deadline), if client_deadline < deadline => {
            let message = "the client's timeout has passed, but the gateway continues with the request";
            Err(Problem::new(Code::DeadlineExceeded, message).executed(Executed::Unknown))
        }
    }
}

impl HandlerRun {
    /// Runs the handler to its end. Takes `reply` if the response is complete before that.
    async fn call(
        self,
        mut instance: GatewayInstance,
        gateway: &Gateway,
        reply: &mut Option<oneshot::Sender<RunResult>>,
    ) -> RunResult {
        let early_reply = instance.handler.early_reply();
        let (request, deadline) = (to_host_request(&self.request), self.deadline.into_std());
        let mut call = pin!(instance.handler.call_owned(request, deadline, Arc::new(NoState)));
        let (handler, output) = tokio::select! {
            biased;
            end = &mut call => end,
            Ok(response) = early_reply => {
                if let Some(reply) = reply.take() {
                    let location = self.location();
                    let result = outcome::classify(Ok(response));
                    let _ = reply.send(result.map(|result| CallResponse { location, result }));
                }
                call.await
            }
        };
        instance.handler = handler;
        let result = self.finish(output.result, reply.is_none());
        gateway.release(instance);
        result
    }

    async fn stream(
        self,
        mut instance: GatewayInstance,
        streams: BodyStreams,
        reply: oneshot::Sender<RunResult>,
    ) {
        let router = &self.server.router;
        let monitor = StreamMonitor {
            records: Arc::clone(&router.records),
            report: failure_report(&self.version, &self.request, Code::NoResponse.name(), String::new()),
            counts: Some(router.version_counts.for_version(&self.version)),
        };
        let (head_sender, head) = oneshot::channel();
        let (request, deadline) = (to_host_request(&self.request), self.deadline.into_std());
        let run =
            monitor.run(&mut instance.handler, request, streams, deadline, Arc::new(NoState), head_sender);
        let send_head = async {
            let Ok(output) = head.await else { return };
            self.egress.lift_deadline();
            // The client may have disconnected.
            let _ = reply.send(self.finish(output.result, false));
        };
        tokio::join!(run, send_head);
    }

    /// Records the guest's result, and converts it for the client.
    fn finish(&self, result: Result<Reply, CallError>, has_replied: bool) -> RunResult {
        let error = result.as_ref().err().cloned();
        match outcome::classify(result) {
            Ok(answer) => {
                let location = self.location();
                let CallLocation { epoch, version, reply_source, .. } = location;
                let outcome =
                    CallOutcome::Ran { epoch, version, given: reply_source, answer: answer.clone() };
                let failure = (is_version_error(&outcome) == Some(true)).then(|| describe_failure(&answer));
                self.record(&outcome, failure.map(|(name, reason)| self.report(name, reason, None)));
                Ok(CallResponse { location, result: answer })
            }
            Err(mut problem) => {
                if error == Some(CallError::Timeout(TimeoutKind::Deadline)) {
                    problem = outcome::explain_timeout(problem, self.deadline - self.started, Waiter::Other);
                    problem = outcome::to_deadline_exceeded(problem);
                }
                if has_replied {
                    problem.detail.insert_str(0, "the response was sent, but a background task failed: ");
                }
                let report = self.report(problem.code.name(), problem.detail.clone(), error.as_ref());
                problem.detail.push_str(&log_hint(&self.version.name, &report.failure.id));
                self.record(&CallOutcome::Failed(problem.clone()), Some(report));
                // Each inner call is its own transaction, so nothing is rolled back.
                Err(if self.egress.has_sent() { problem.executed(Executed::Unknown) } else { problem })
            }
        }
    }

    /// A gateway runs on no shard, so its shard and epoch are zero.
    fn location(&self) -> CallLocation {
        CallLocation {
            node: self.server.cluster.view().this_node,
            shard: ShardId(0),
            epoch: Epoch(0),
            version: self.version.version,
            reply_source: ReplySource::Now,
        }
    }

    fn report(&self, outcome: &str, reason: String, error: Option<&CallError>) -> Box<FailureReport> {
        Box::new(FailureReport {
            diagnostics: format_diagnostics(&self.last_output, error),
            is_referenced: error.is_some(),
            ..failure_report(&self.version, &self.request, outcome, reason)
        })
    }

    fn record(&self, outcome: &CallOutcome, failure: Option<Box<FailureReport>>) {
        let router = &self.server.router;
        let tracker = CallTracker {
            counts: router.version_counts.for_version(&self.version),
            recorder: CallRecorder::for_gateway(&router.records, &self.version),
            started_at: self.started.into_std(),
            failure,
        };
        tracker.record(outcome, std::time::Instant::now());
    }
}

fn failure_report(
    version: &Workload,
    request: &GuestRequest,
    outcome: &str,
    reason: String,
) -> FailureReport {
    FailureReport {
        workload: version.name.clone(),
        shard: None,
        failure: Failure { version: Some(version.version), key: None, ..request_failure(request, outcome) },
        reason,
        diagnostics: String::new(),
        is_referenced: false,
    }
}
