//! Advice for a conversion that cannot continue. If release 0.2.0 has started it, the cluster may have
//! deleted the original rows, and only the backup has them.

use shardloom_api::operations::{AdminOperation, OperationState};

use super::ToObjects;
use crate::client::Client;
use crate::operation_client::{self, abort_advice};
use crate::shell::quote;

impl ToObjects {
    /// Explains how to continue an interrupted conversion whose patterns differ from this command's.
    pub(super) fn changed_patterns_advice(&self, operation: &AdminOperation) -> String {
        let (id, abort) = (operation.summary.id, abort_advice(operation));
        let options = Vec::from_iter(operation.options.iter().map(|option| quote(option))).join(" ");
        let steps = match operation.abort_deletes_state() {
            false => format!("To change them, run {abort}"),
            true => format!(
                "Keep {}: it holds the only complete copy of the state. To change the patterns, run {abort}, \
                 and recover the state with {}",
                self.directory.display(),
                self.restore_command()
            ),
        };
        format!(
            "operation {id} was started with other patterns ({options}). To keep them, run `shardloom \
             operations resume {id}`. {steps}. Then repeat the conversion with another directory"
        )
    }

    /// Adds the workload's current state to an error. Another command may have ended the operation.
    pub(super) fn explain_failure(&self, client: &Client, id: u64, error: anyhow::Error) -> anyhow::Error {
        let (name, list) = (&self.name, operation_client::list(client).unwrap_or_default());
        let offline = format!("{name} stays offline until you run `shardloom operations resume {id}`");
        let found =
            list.get(id).map(|operation| (operation.state, operation.abort_deletes_state(), operation));
        error.context(match found {
            Some((OperationState::Running, false, operation)) => format!(
                "{offline}. To cancel the conversion, or if files of the backup are lost, run {}. Cause",
                abort_advice(operation)
            ),
            Some((OperationState::Running, true, _)) => {
                format!("{offline}, which needs the complete backup. Cause")
            }
            Some((OperationState::Aborted, false, _)) => {
                format!("operation {id} was aborted, which redeployed {name} with its state unchanged")
            }
            Some((OperationState::Aborted, true, _)) => format!(
                "operation {id} was aborted, which left {name} without state. To recover the original state, \
                 run {}. Cause",
                self.restore_command()
            ),
            _ => format!("{name} may be offline; run `shardloom operations` to check operation {id}"),
        })
    }

    /// Returns the command that restores the original state from the conversion's backup.
    fn restore_command(&self) -> String {
        format!("`shardloom restore {} --workload {}`", crate::hints::path(&self.directory), self.name)
    }
}
