//! Executes calls with streamed bodies. Such a call occupies the shard until it returns the response head.
//! The guest then continues on its own without state access, and the shard's next call gets another instance.

use std::sync::Arc;
use std::time::Instant;

use shardloom_api::logs::Failure;
use shardloom_host::{
    BodyStreams, CallError, CallOutput, ErrorTail, HandlerInstance, Request, ResponseStreamError, StateView,
    TimeoutKind, meter_cpu,
};
use shardloom_objects::object::scope_writes;
use shardloom_protocol::call::GuestRequest;
use shardloom_threads::run_on_call_threads;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::ShardTask;
use super::call::AuthorizedCall;
use super::failure_report::format_diagnostics;
use super::gate::LogEffect;
use super::reply::CallCompletion;
use super::warm_instance::{WarmInstance, call_duration_max, to_host_request};
use super::write::CallChanges;
use crate::calls::outcome;
use crate::calls::records::CallRecords;
use crate::calls::records::failures::{FailureReport, request_failure};
use crate::calls::records::load_meter::Usage;
use crate::calls::records::version_counts::{SERVER_ERROR_STATUS_MIN, VersionCounters};
use crate::problem::Code;

/// Reports a streamed response that its guest aborts after the head.
pub struct StreamMonitor {
    pub records: Arc<CallRecords>,
    /// The report to record if the response is aborted. The reason is filled in then.
    pub report: FailureReport,
    pub counts: Option<Arc<VersionCounters>>,
}

impl ShardTask {
    /// Runs a call until it returns the response head. The guest stops when its caller disconnects.
    pub(super) async fn stream(
        &mut self,
        cx: &AuthorizedCall<'_>,
        request: &GuestRequest,
        warm: WarmInstance,
        streams: BodyStreams,
        view: Arc<dyn StateView>,
    ) -> CallCompletion {
        let workload = cx.workload;
        let started = Instant::now();
        let deadline = cx.call.deadline.min(started + call_duration_max(workload));
        let last_output = warm.instance.error_tail();
        warm.gate_requests(cx);
        let monitor = StreamMonitor {
            records: Arc::clone(&self.context.records),
            report: FailureReport {
                workload: workload.name.clone(),
                shard: Some(self.shard),
                failure: Failure {
                    version: Some(workload.version),
                    ..request_failure(request, Code::NoResponse.name())
                },
                reason: String::new(),
                diagnostics: String::new(),
                is_referenced: false,
            },
            counts: self.counts.clone(),
        };
        let (head, head_receiver) = oneshot::channel();
        let host_request = to_host_request(request);
        let mut run = Box::pin(async move {
            let mut warm = warm;
            monitor.run(&mut warm.instance, host_request, streams, deadline, view, head).await
        });
        let (load, name, key) = (Arc::clone(&self.load), workload.name.clone(), request.key.clone());
        let abort = CancellationToken::new();
        let aborted = abort.clone();
        self.context.streams.spawn(run_on_call_threads(async move {
            let metered = meter_cpu(run.as_mut(), |cpu| load.record(&name, Some(&key), Usage::cpu(cpu)));
            aborted.run_until_cancelled(metered).await;
        }));
        let head = tokio::select! {
            biased;
            head = head_receiver => head,
            () = cx.must_abort(self.queue.interrupts()) => {
                abort.cancel();
                return cx.complete_aborted();
            }
        };
        let CallOutput { result, writes } = head.unwrap_or_else(|_| CallOutput {
            result: Err(CallError::Host("the node is shutting down".into())),
            writes: Vec::new(),
        });
        let has_timed_out = matches!(result, Err(CallError::Timeout(TimeoutKind::Deadline)));
        let guest_result =
            self.classify_result(workload, result, || last_output).map_err(|problem| match has_timed_out {
                true => outcome::explain_timeout(problem, deadline - started, outcome::Waiter::Other),
                false => problem,
            });
        let write_result = match &guest_result {
            Ok(Ok(head)) if !writes.is_empty() && !request.is_preflight() => {
                let writes = scope_writes(workload.spec.state_scope, &request.key, writes);
                let changes = CallChanges { writes, ..CallChanges::default() };
                cx.write(changes, head).await
            }
            _ => Ok(LogEffect::Unchanged),
        };
        let write_result = cx.check_not_deleted(write_result);
        cx.complete(write_result, guest_result)
    }
}

impl StreamMonitor {
    /// Runs [`HandlerInstance::stream`] to its end.
    async fn run(
        self,
        instance: &mut HandlerInstance,
        request: Request,
        streams: BodyStreams,
        deadline: Instant,
        view: Arc<dyn StateView>,
        head: oneshot::Sender<CallOutput>,
    ) {
        let (head_sender, head_receiver) = oneshot::channel::<CallOutput>();
        let mut has_started = false;
        let forward_head = async {
            if let Ok(end) = head_receiver.await {
                has_started = end.result.as_ref().is_ok_and(|head| head.status < SERVER_ERROR_STATUS_MIN);
                let _ = head.send(end);
            }
        };
        let stream = Box::pin(instance.stream(request, streams, deadline, view, head_sender));
        let (result, ()) = tokio::join!(stream, forward_head);
        match result {
            Ok(()) => {}
            // A failure before the response head is reported to the caller instead.
            Err(error @ (ResponseStreamError::Call(_) | ResponseStreamError::GuestIdle(_)))
                if has_started =>
            {
                self.record_abort(&error, &instance.error_tail());
            }
            Err(broken) => {
                let report = self.report;
                tracing::debug!(failed.workload = report.workload, failed.shard = report.shard.map(tracing::field::display), %broken, "streamed response aborted");
            }
        }
    }

    /// Records a failure of the guest after its response head.
    pub fn record_abort(self, error: &ResponseStreamError, last_output: &ErrorTail) {
        let StreamMonitor { records, mut report, counts } = self;
        report.reason = error.to_string();
        let error = if let ResponseStreamError::Call(error) = error { Some(error) } else { None };
        if let Some(Err(problem)) = error.map(|error| outcome::classify(Err(error.clone()))) {
            problem.code.name().clone_into(&mut report.failure.outcome);
        }
        records
            .failures
            .record(&FailureReport { diagnostics: format_diagnostics(last_output, error), ..report });
        counts.inspect(|counts| counts.record_aborted_response());
    }
}
