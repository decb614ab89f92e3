//! The steps of a reshard, an [admin operation](crate::admin_operations) that gives a workload another
//! layout.
//!
//! ```text
//! Begin --> (calls finish, messages arrive) --> Seal --> (rows are copied) --> Switch --> (all nodes know) --> End
//!   '--> End, at any time before the switch: the old state continues
//! ```
//!
//! The copy fills a new namespace, so the old state is complete until the switch. Writes resume only at the
//! end, when no node can still serve the old state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::layout::Layout;
use shardloom_protocol::placement::KeyPlacement;
use shardloom_protocol::workload::WorkloadKind;

use crate::admin_operations::{EndReason, OperationError, OperationKind, Reshard, ReshardPhase};
use crate::level::{FormatLevel, POOLS};
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardStep {
    Begin {
        name: String,
        /// The workload's activation for which the layout was checked.
        activation: u64,
        layout: Layout,
    },
    Renew(u64),
    Seal(u64),
    Switch(u64),
    /// Completes a reshard that has switched, and aborts any other.
    End(u64),
}

impl Operation for ReshardStep {
    fn level(&self) -> FormatLevel {
        POOLS
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let index = context.index;
        match *self {
            ReshardStep::Begin { ref name, activation, ref layout } => {
                state.begin_reshard(context, name, activation, layout)?;
            }
            ReshardStep::Renew(id) => state.reshard_mut(id)?.renewed = index,
            ReshardStep::Seal(id) => {
                let reshard = state.reshard_mut(id)?;
                if reshard.phase == ReshardPhase::Draining {
                    (reshard.phase, reshard.renewed) = (ReshardPhase::Copying(index), index);
                }
            }
            ReshardStep::Switch(id) => state.switch_layout(index, id)?,
            ReshardStep::End(id) => state.end_reshard(index, id)?,
        }
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        matches!(self, ReshardStep::Begin { .. } | ReshardStep::Seal(_) | ReshardStep::Switch(_))
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        match self {
            ReshardStep::Begin { name, layout, .. } => {
                Some((format!("reshard {name} to {}", layout.pools), layout.shard_function))
            }
            ReshardStep::Switch(id) => plain_summary(format!("switch to the layout of operation {id}")),
            ReshardStep::Renew(_) | ReshardStep::Seal(_) | ReshardStep::End(_) => None,
        }
    }
}

fn invalid(reason: String) -> ControlRejection {
    OperationError::Invalid { reason }.into()
}

/// Checks that a workload with this placement can change to `layout`, apart from the pools' existence.
pub fn check_reshard(name: &str, placement: KeyPlacement<'_>, has_canary: bool) -> Result<(), String> {
    match placement.kind() {
        WorkloadKind::Gateway => {
            Err(format!("{name} is a gateway, and has no objects: reshard the workloads that it calls"))
        }
        WorkloadKind::Shards => Err(format!(
            "{name} has shard scope, so its state cannot be divided by key: convert it with `shardloom to-objects` first"
        )),
        WorkloadKind::Objects if has_canary => Err(format!(
            "{name} has a canary, which runs on particular shards: run `shardloom promote {name}` or `shardloom \
             rollback {name}` first"
        )),
        WorkloadKind::Objects => Ok(()),
    }
}

impl ControlState {
    fn begin_reshard(
        &mut self,
        context: &ApplyContext,
        name: &str,
        activation: u64,
        layout: &Layout,
    ) -> Result<(), ControlRejection> {
        let unknown = || ControlRejection::UnknownWorkload { name: name.to_owned() };
        let workload = self.workloads.get(name).ok_or_else(unknown)?;
        if workload.activation != activation {
            return Err(ControlRejection::DeployConflict {
                name: name.to_owned(),
                version: workload.current.version,
            });
        }
        let placement = KeyPlacement { layout: layout.as_ref(), ..workload.current.spec.placement() };
        check_reshard(name, placement, workload.canary.is_some()).map_err(invalid)?;
        placement.check_pools(name, &self.pools).map_err(invalid)?;
        let (id, phase) = (context.index, ReshardPhase::Draining);
        let reshard = Reshard { id, name: name.to_owned(), layout: layout.clone(), phase, renewed: id };
        self.start_operation(context, OperationKind::Reshard(Arc::new(reshard)))?;
        // A deploy that has compared layouts must not commit afterwards.
        self.movable.remove(name);
        self.last_reshard_step = id;
        Ok(())
    }

    fn reshard_mut(&mut self, id: u64) -> Result<&mut Reshard, ControlRejection> {
        self.admin_operations.get(id)?;
        match self.operations_mut().kind_mut(id) {
            Some(OperationKind::Reshard(reshard)) => Ok(Arc::make_mut(reshard)),
            _ => Err(invalid(format!("operation {id} is not a reshard"))),
        }
    }

    fn switch_layout(&mut self, index: u64, id: u64) -> Result<(), ControlRejection> {
        let reshard = self.reshard_mut(id)?;
        let namespace = match reshard.phase {
            ReshardPhase::Draining => return Err(invalid(format!("operation {id} has copied nothing"))),
            ReshardPhase::Copying(namespace) => namespace,
            ReshardPhase::Switched => return Ok(()),
        };
        (reshard.phase, reshard.renewed) = (ReshardPhase::Switched, index);
        let Reshard { name, layout, .. } = reshard.clone();
        if let Some(workload) = self.workloads.get_mut(&name) {
            workload.set_layout(&layout);
            workload.activation = index;
        }
        self.erasures.relocate(name, namespace);
        self.supersede_backups(index);
        Ok(())
    }

    pub(super) fn end_reshard(&mut self, index: u64, id: u64) -> Result<(), ControlRejection> {
        if self.admin_operations.end_reason(id).is_some() {
            return Ok(());
        }
        let Reshard { name, phase, .. } = self.reshard_mut(id)?.clone();
        let end_reason = match phase {
            ReshardPhase::Switched => EndReason::Completed,
            ReshardPhase::Draining | ReshardPhase::Copying(_) => {
                Arc::make_mut(&mut self.restores).staging.aborted.insert(name, index);
                EndReason::Aborted
            }
        };
        self.operations_mut().end(id, index, end_reason);
        self.last_reshard_step = index;
        Ok(())
    }
}
