//! Batches the shell's input from peers and calls.
//!
//! A step of the core costs one message per peer, and a sync costs one acknowledgement per peer, regardless
//! of their size. So the shell yields to other tasks before each of them. It never waits for a timer, and the
//! yields return at once on an idle node.

use std::time::{Duration, Instant};

use shardloom_transport::yield_shared;

use super::{Shell, ShellMessage};
use crate::ClusterError;
use crate::shards::state::Submission;
use crate::shards::state::limits::ITERATION_BATCHES_MAX;

/// The maximum number of messages per step. Messages that arrive together share a write.
pub(super) const ITERATION_MESSAGES_MAX: usize = 64;

/// The maximum number of yields to gather writes before the first step. On a busy node, nearly all writes
/// from a round of calls have arrived by then, and the tick must not be delayed for long.
const GATHER_YIELDS_MAX: usize = 8;

/// The maximum number of further steps whose writes join the same sync. A flood of input must not delay the
/// tick.
const EXTRA_STEPS_MAX: usize = 2;

/// The time after which the shell stops yielding for further steps. A yield lasts as long as the other ready
/// tasks run, and among slow calls it would cost more than the sync that it saves.
const SYNC_DELAY_MAX: Duration = Duration::from_millis(2);

/// The number of yields that a packet needs to reach the shell: one to poll the socket, and one to run the
/// transport's tasks.
const PACKET_YIELDS: usize = 2;

/// Input that the shell has received but not processed.
#[derive(Debug, Default)]
pub(super) struct PendingInputs {
    pub(super) messages: Vec<ShellMessage>,
    pub(super) batches: Vec<Submission>,
}

impl PendingInputs {
    fn len(&self) -> usize {
        self.messages.len() + self.batches.len()
    }
}

impl Shell {
    /// Processes the input, and any that arrives in the meantime. The log writer is woken last, because it
    /// would preempt this thread on a busy machine, and sync before the appends are even sent.
    pub(super) async fn on_inputs(&mut self, inputs: &mut PendingInputs) -> Result<(), ClusterError> {
        // Input from peers is already batched.
        if !inputs.batches.is_empty() {
            self.gather_writes(inputs).await;
        }
        self.write_group = Some(self.parts.wal.group());
        let result = self.step_until_idle(inputs).await;
        self.write_group = None;
        result
    }

    /// Yields to calls that are about to submit, for as long as more input arrives. With 256 clients this
    /// cuts the syncs per write to a third.
    async fn gather_writes(&mut self, inputs: &mut PendingInputs) {
        for _ in 0..GATHER_YIELDS_MAX {
            yield_shared().await;
            if !self.receive_ready(inputs) {
                break;
            }
        }
    }

    async fn step_until_idle(&mut self, inputs: &mut PendingInputs) -> Result<(), ClusterError> {
        self.step_inputs(inputs).await?;
        if self.write_group.as_ref().is_some_and(|group| group.is_empty()) {
            return Ok(());
        }
        let deadline = Instant::now() + SYNC_DELAY_MAX;
        for _ in 0..EXTRA_STEPS_MAX {
            for _ in 0..PACKET_YIELDS {
                if Instant::now() >= deadline {
                    return Ok(());
                }
                yield_shared().await;
            }
            if !self.receive_ready(inputs) {
                break;
            }
            self.step_inputs(inputs).await?;
        }
        Ok(())
    }

    async fn step_inputs(&mut self, inputs: &mut PendingInputs) -> Result<(), ClusterError> {
        for message in inputs.messages.drain(..) {
            self.on_incoming(message);
        }
        if !inputs.batches.is_empty() {
            self.on_batches(std::mem::take(&mut inputs.batches));
        }
        self.run_commands().await
    }

    /// Adds the queued input to `inputs`, up to the limits of one step. Returns whether there was any.
    fn receive_ready(&mut self, inputs: &mut PendingInputs) -> bool {
        let count_before = inputs.len();
        while inputs.messages.len() < ITERATION_MESSAGES_MAX
            && let Ok(message) = self.parts.incoming.try_recv()
        {
            inputs.messages.push(message);
        }
        while inputs.batches.len() < ITERATION_BATCHES_MAX
            && let Ok(batch) = self.parts.state.batches.try_recv()
        {
            inputs.batches.push(batch);
        }
        inputs.len() > count_before
    }
}
