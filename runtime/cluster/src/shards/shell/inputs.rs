//! The shell's part of a turn of the transport's turn loop.
//!
//! Messages are handled as they arrive, because they may commit calls whose replies then leave in the same
//! turn. The writes of calls are appended in one step, which costs one message per peer regardless of its
//! size. All of them share one sync.

use std::pin::pin;

use shardloom_transport::Phase;

use super::{Shell, ShellMessage};
use crate::ClusterError;
use crate::shards::state::Submission;
use crate::shards::state::limits::ITERATION_BATCHES_MAX;

/// The maximum number of messages per step. Messages that arrive together share a write.
pub(super) const ITERATION_MESSAGES_MAX: usize = 64;

/// Input that the shell has received but not processed.
#[derive(Debug, Default)]
pub(super) struct PendingInputs {
    pub(super) messages: Vec<ShellMessage>,
    pub(super) batches: Vec<Submission>,
}

impl Shell {
    /// Processes the input, and any that arrives during the current turn.
    pub(super) async fn on_inputs(&mut self, inputs: &mut PendingInputs) -> Result<(), ClusterError> {
        self.write_group = Some(self.parts.wal.group());
        let result = self.run_turn(inputs).await;
        self.write_group = None;
        result
    }

    async fn run_turn(&mut self, inputs: &mut PendingInputs) -> Result<(), ClusterError> {
        let threads = self.parts.outbox.threads().clone();
        let mut append_phase = pin!(threads.wait_for(Phase::Append));
        loop {
            for message in inputs.messages.drain(..) {
                self.on_incoming(message);
            }
            self.run_commands().await?;
            let capacity = ITERATION_BATCHES_MAX - inputs.batches.len();
            tokio::select! {
                biased;
                () = &mut append_phase => break,
                1.. = self.parts.incoming.recv_many(&mut inputs.messages, ITERATION_MESSAGES_MAX) => {}
                1.. = self.parts.state.batches.recv_many(&mut inputs.batches, capacity) => {}
            }
        }
        while inputs.batches.len() < ITERATION_BATCHES_MAX
            && let Ok(batch) = self.parts.state.batches.try_recv()
        {
            inputs.batches.push(batch);
        }
        // The acknowledgements for a sync that has just finished leave with the appends.
        self.on_durable(self.parts.wal.progress().durable()).await?;
        if !inputs.batches.is_empty() {
            self.on_batches(std::mem::take(&mut inputs.batches));
            self.run_commands().await?;
        }
        if self.write_group.as_ref().is_some_and(|group| !group.is_empty()) {
            threads.wait_for(Phase::Sync).await;
        }
        Ok(())
    }
}
