//! Passes the result of an export to the host.

use shardloom_engine_abi::{Export, SLOT_COUNT};

use crate::flat::flatten;
use crate::host::{self, Slots};
use crate::jobs;
use crate::lower::Lowering;
use crate::value::Result;

pub(crate) fn return_from_task(export: &Export, outcome: Result) {
    let (_lowering, mut slots) = lower_result(export, outcome);
    if let Some(task_return) = export.task_return {
        host::call_with_slots(task_return, &mut slots);
    }
}

/// Traps if the outcome does not fit the export's type.
pub(crate) fn lower_result(export: &Export, outcome: Result) -> (Lowering, Slots) {
    let (lowering, mut slots) = (Lowering::new(), [0; SLOT_COUNT]);
    let lowered = match export.signature.result {
        None => outcome.map(drop),
        Some(ty) => {
            let memory = lowering.allocate(ty);
            slots[0] = memory.as_ptr() as u64;
            let lowered = lowering.lower_outcome(ty, outcome, memory);
            if export.signature.is_result_flat {
                flatten(ty, memory, &mut slots);
            }
            lowered
        }
    };
    if let Err(thrown) = lowered {
        jobs::abort(thrown);
    }
    lowering.transfer_handles();
    (lowering, slots)
}
