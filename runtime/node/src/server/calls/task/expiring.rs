//! Takes a step of the [sweep](shardloom_objects::sweep) before a call, in a batch of its own. So the log decides once
//! that a value is gone, and no owner with a slower clock shows it again (rule 37).

use shardloom_objects::rows::GONE_SINCE;
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::EXPIRING;
use shardloom_sharding::protocol::rules::AllRules;

use super::dividing::write;
use super::timer::done;
use super::writing::Changes;
use super::{Errand, Job, Needs, Opened, TaskContext};
use crate::server::state::NotWritten;
use crate::server::view::Workload;

/// Has what has expired be gone for a call. If some of it is still there, says up to when it has expired.
pub(super) async fn expire(
    context: &TaskContext,
    (job, workload, opened): (&Job, &Workload, &Opened),
    needs: &Needs,
) -> Result<Option<u64>, NotWritten> {
    // Else an older build may own the shard next, and show what is left.
    let may_leave_some = context.fabric.view().formats.0 >= GONE_SINCE;
    let is_alarm = matches!(&needs.errand, Errand::Timer(turn) if turn.name == EXPIRING);
    let values_max = if may_leave_some && !is_alarm { Sweep::BEFORE_A_CALL } else { Sweep::AT_LEISURE };
    let sweep = Sweep::new(workload.spec.state_scope, &needs.request.key, values_max);
    // Nothing more expires before this node has heard what time it is.
    let now = context.time.now().unwrap_or(0);
    while !sweep.step(AllRules, &*opened.view, now)?.is_empty() {
        // Others may read the object beside this call: one of them at a time takes a step.
        let _leave = opened.shared_rows().await;
        let step = sweep.step(AllRules, &*opened.view, now)?;
        let gone_until = step.gone_until;
        let writes = if may_leave_some { step.into_writes() } else { step.removals };
        let changes = Changes { writes, is_apart: true, ..Changes::default() };
        write(context, job, opened, changes, (workload.version, &done())).await?;
        if may_leave_some {
            return Ok(gone_until);
        }
    }
    Ok(None)
}
