//! Passes a gateway's response to its client, and records the result of the request.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use shardloom::calls::in_flight::InFlightPermit;
use shardloom::calls::outcome::{self, CallLocation, CallOutcome, CallResponse, Waiter};
use shardloom::calls::records::CallRecorder;
use shardloom::calls::records::failures::{FailureReport, request_failure};
use shardloom::calls::records::method_counts::MethodIndex;
use shardloom::calls::records::version_counts::{CallTracker, SERVER_ERROR_STATUS_MIN, is_version_error};
use shardloom::calls::task::failure_report::{describe_failure, format_diagnostics, log_hint};
use shardloom::calls::task::streamed::StreamMonitor;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_api::logs::Failure;
use shardloom_host::{
    BodyPart, BodySink, CallError, ErrorTail, Reply, Responder, ResponseStreamError, TimeoutKind,
};
use shardloom_protocol::call::{Executed, GuestFailure, GuestReply, GuestRequest, ReplySource};
use shardloom_sharding::ids::{Epoch, ShardId};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::egress::Egress;
use crate::ingress::calls::web::stream::{CHUNKS_MAX, RESERVED_BYTES};

/// A handler's response.
pub(super) struct Answer {
    pub(super) response: CallResponse,
    /// The rest of a streamed body, and the request's share of the in-flight limits.
    pub(super) rest: Option<(mpsc::Receiver<BodyPart>, InFlightPermit)>,
}

/// The way from a running handler to its client.
pub(super) struct ReplyChannel {
    pub(super) egress: Arc<Egress>,
    request: GuestRequest,
    last_output: ErrorTail,
    phase: Mutex<ReplyPhase>,
}

#[derive(Default)]
enum ReplyPhase {
    /// Nothing has been sent.
    Pending { client: oneshot::Sender<Result<Answer, Problem>>, reservation: InFlightPermit },
    /// A complete response has been sent, and the request is recorded when the handler ends.
    Sent { _reservation: InFlightPermit },
    /// The request was recorded with its response head, and a later failure aborts the response.
    Streaming,
    /// The request has been recorded, and a later failure is not reported. Either the response was an error
    /// already, or its client has left, and a guest that traps on the failed write is not at fault.
    #[default]
    Closed,
}

impl ReplyChannel {
    pub(super) fn new(
        egress: Arc<Egress>,
        request: GuestRequest,
        last_output: ErrorTail,
        reservation: InFlightPermit,
    ) -> (Arc<ReplyChannel>, oneshot::Receiver<Result<Answer, Problem>>) {
        let (client, answer) = oneshot::channel();
        let phase = Mutex::new(ReplyPhase::Pending { client, reservation });
        (Arc::new(ReplyChannel { egress, request, last_output, phase }), answer)
    }

    /// Records the result of a handler that has ended, and sends it if the client is still waiting.
    pub(super) fn end(&self, result: Result<Reply, CallError>) {
        let phase = std::mem::take(&mut *self.phase.lock());
        match (phase, result) {
            (ReplyPhase::Pending { client, reservation }, result) => {
                drop(reservation);
                let answer =
                    self.record_result(result, false).map(|response| Answer { response, rest: None });
                let _ = client.send(answer);
            }
            (ReplyPhase::Sent { .. }, result) => drop(self.record_result(result, true)),
            (ReplyPhase::Streaming, Err(error)) => self.record_abort(error),
            (ReplyPhase::Streaming | ReplyPhase::Closed, _) => {}
        }
    }

    /// With `stream`, a handler that has responded only has to keep making progress.
    fn note_progress(&self) {
        if self.egress.gateway.streams() {
            self.egress.deadline.lift();
        }
    }

    /// Records the guest's result, and converts it for the client.
    fn record_result(
        &self,
        result: Result<Reply, CallError>,
        has_replied: bool,
    ) -> Result<CallResponse, Problem> {
        let error = result.as_ref().err().cloned();
        match outcome::classify(result) {
            Ok(answer) => {
                let response = self.to_response(answer);
                let CallLocation { epoch, version, reply_source, .. } = response.location;
                let answer = response.result.clone();
                let outcome = CallOutcome::Ran { epoch, version, given: reply_source, answer };
                let failure =
                    (is_version_error(&outcome) == Some(true)).then(|| describe_failure(&response.result));
                self.record(&outcome, failure.map(|(name, reason)| self.report(name, reason, None)));
                Ok(response)
            }
            Err(mut problem) => {
                if error == Some(CallError::Timeout(TimeoutKind::Deadline)) {
                    problem = outcome::explain_timeout(problem, self.egress.deadline.timeout, Waiter::Other);
                    problem = outcome::to_deadline_exceeded(problem);
                }
                if has_replied {
                    problem.detail.insert_str(0, "the response was sent, but a background task failed: ");
                }
                let report = self.report(problem.code.name(), problem.detail.clone(), error.as_ref());
                problem.detail.push_str(&log_hint(&self.egress.gateway.name, &report.failure.id));
                self.record(&CallOutcome::Failed(problem.clone()), Some(report));
                // Each inner call is its own transaction, so nothing is rolled back.
                Err(if self.egress.has_sent() { problem.executed(Executed::Unknown) } else { problem })
            }
        }
    }

    fn record_abort(&self, error: CallError) {
        let Egress { server, gateway, deadline, .. } = &*self.egress;
        let monitor = StreamMonitor {
            records: Arc::clone(&server.router.records),
            report: failure_report(gateway, &self.request, Code::NoResponse.name(), String::new()),
            counts: Some(server.router.version_counts.for_version(gateway)),
        };
        let error = match error {
            CallError::Timeout(TimeoutKind::Deadline) if gateway.streams() => {
                ResponseStreamError::GuestIdle(deadline.idle_max)
            }
            error => error.into(),
        };
        monitor.record_abort(&error, &self.last_output);
    }

    /// A gateway runs on no shard, so its shard and epoch are zero.
    fn to_response(&self, result: Result<GuestReply, GuestFailure>) -> CallResponse {
        let location = CallLocation {
            node: self.egress.server.cluster.view().this_node,
            shard: ShardId(0),
            epoch: Epoch(0),
            version: self.egress.gateway.version,
            reply_source: ReplySource::Now,
        };
        CallResponse { location, result }
    }

    fn report(&self, outcome: &str, reason: String, error: Option<&CallError>) -> Box<FailureReport> {
        Box::new(FailureReport {
            diagnostics: format_diagnostics(&self.last_output, error),
            is_referenced: error.is_some(),
            ..failure_report(&self.egress.gateway, &self.request, outcome, reason)
        })
    }

    fn record(&self, outcome: &CallOutcome, failure: Option<Box<FailureReport>>) {
        let Egress { server, gateway, deadline, .. } = &*self.egress;
        let tracker = CallTracker {
            counts: server.router.version_counts.for_version(gateway),
            recorder: CallRecorder::for_gateway(&server.router.records, gateway),
            method: MethodIndex::default(),
            started_at: deadline.started.into_std(),
            failure,
        };
        tracker.record(outcome, std::time::Instant::now());
    }
}

impl Responder for ReplyChannel {
    fn send_complete(&self, reply: Reply) {
        let mut phase = self.phase.lock();
        let ReplyPhase::Pending { client, reservation } = std::mem::take(&mut *phase) else { return };
        *phase = ReplyPhase::Sent { _reservation: reservation };
        let result = outcome::classify(Ok(reply));
        let _ = client.send(result.map(|result| Answer { response: self.to_response(result), rest: None }));
        self.note_progress();
    }

    fn start_stream(self: Arc<Self>, start: Reply) -> Box<dyn BodySink> {
        let (parts, part_receiver) = mpsc::channel(CHUNKS_MAX);
        let next =
            if start.status < SERVER_ERROR_STATUS_MIN { ReplyPhase::Streaming } else { ReplyPhase::Closed };
        let phase = std::mem::replace(&mut *self.phase.lock(), next);
        if let ReplyPhase::Pending { client, mut reservation } = phase {
            reservation.cover(RESERVED_BYTES);
            let rest = Some((part_receiver, reservation));
            let _ =
                client.send(self.record_result(Ok(start), false).map(|response| Answer { response, rest }));
        }
        self.note_progress();
        Box::new(ResponseStream { channel: self, parts, slow_client: None })
    }
}

/// The rest of a streamed response body.
struct ResponseStream {
    channel: Arc<ReplyChannel>,
    parts: mpsc::Sender<BodyPart>,
    /// Held once the client has fallen behind, or the response has outlasted the timeout.
    slow_client: Option<OwnedSemaphorePermit>,
}

impl ResponseStream {
    /// Returns whether this response may occupy its instance for as long as it makes progress.
    fn admit_slow_transfer(&mut self) -> bool {
        let Egress { server, gateway, .. } = &*self.channel.egress;
        if self.slow_client.is_none() && !gateway.streams() {
            self.slow_client = server.gateways.admit_slow_client();
        }
        gateway.streams() || self.slow_client.is_some()
    }

    /// Restarts the timeout after a part has been sent. Short responses leave the permits to long ones.
    fn restart_timeout(&mut self) {
        let deadline = &self.channel.egress.deadline;
        if deadline.started.elapsed() < deadline.timeout || self.admit_slow_transfer() {
            self.channel.egress.deadline.restart();
        }
    }

    /// Sends a part that the client is not ready for. The wait counts against the request's timeout only if
    /// too many instances already wait for their clients.
    async fn send_slowly(&mut self, part: BodyPart) -> bool {
        let is_admitted = self.admit_slow_transfer();
        let deadline = &self.channel.egress.deadline;
        let send = self.parts.send_timeout(part, deadline.idle_max);
        match is_admitted {
            true => deadline.pause(send).await.is_ok(),
            false => send.await.is_ok(),
        }
    }
}

impl BodySink for ResponseStream {
    fn send(&mut self, part: BodyPart) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // A client can leave as soon as it has the declared length.
            let is_last = part == BodyPart::End;
            let is_sent = match self.parts.try_send(part) {
                Err(TrySendError::Full(part)) => self.send_slowly(part).await,
                result => result.is_ok(),
            };
            if is_sent {
                self.restart_timeout();
            } else if !is_last {
                *self.channel.phase.lock() = ReplyPhase::Closed;
            }
            self.channel.note_progress();
            is_sent
        })
    }
}

pub(super) fn failure_report(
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
