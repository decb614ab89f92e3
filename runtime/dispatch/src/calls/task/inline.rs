//! Runs the call of an idle object in the async task that received it.
//!
//! The object's [`ShardTask`] is registered as usual (rule 27), but it is polled once before it is spawned.
//! Most calls reach the output gate in that poll. The caller then waits for the commit itself, and the shard
//! task ends without having been spawned. It is spawned if the call has to wait for anything else, so a
//! caller that disconnects or stalls never affects a running call or its object.

use std::sync::Arc;

use futures::FutureExt;
use shardloom_threads::{run_on_call_threads, time_poll};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use super::ShardTask;
use super::gate::OutputGate;

impl ShardTask {
    pub fn spawn(self, tracker: &TaskTracker) {
        tracker.spawn(run_on_call_threads(self.run()));
    }

    /// Starts the first queued call. Returns its gate if the caller must wait there.
    pub fn start_inline(self, tracker: &TaskTracker) -> Option<CallerGate<'_>> {
        let mut first_call = Box::pin(self.run_first_call());
        let Some(mut task) = time_poll(|| first_call.as_mut().now_or_never()) else {
            tracker.spawn(run_on_call_threads(first_call.then(ShardTask::run)));
            return None;
        };
        let gate = task.gate.detach().map(|gate| CallerGate { gate, tracker });
        (task.on_finished)(usize::from(gate.is_some()));
        if !(task.queue.is_finished() && task.gate.is_empty()) {
            task.spawn(tracker);
        }
        gate
    }

    async fn run_first_call(mut self) -> ShardTask {
        let services = Arc::clone(&self.context);
        if let Some(call) = self.queue.recv().await {
            let finished_count = self.process(&services, call).await;
            (self.on_finished)(finished_count);
        }
        self
    }
}

/// An output gate with the result of one call, at which its caller waits.
pub struct CallerGate<'a> {
    gate: OutputGate,
    tracker: &'a TaskTracker,
}

impl CallerGate<'_> {
    /// Waits until the outcome has been sent to the call's reply channel. Cancel safe.
    pub async fn release(&mut self) {
        self.gate.drain().await;
    }
}

impl Drop for CallerGate<'_> {
    fn drop(&mut self) {
        // The call is still recorded when it commits, and a handover still waits for it.
        if !self.gate.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            let mut gate = std::mem::take(&mut self.gate);
            self.tracker.spawn_on(async move { gate.drain().await }, &runtime);
        }
    }
}
