//! Takes a step of the [sweep](shardloom_objects::sweep) before a call, in a batch of its own. So the log
//! decides once that a value is gone, and no owner with a slower clock shows it again (rule 37).

use shardloom_objects::erasure::Erasure;
use shardloom_objects::rows::GONE_SINCE;
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::EXPIRING;
use shardloom_sharding::protocol::rules::AllRules;

use super::changes::Changes;
use super::large_values::write;
use super::question_lock::{Object, Running};
use super::timer::done;
use super::{Errand, Job, Needs, Opened, TaskContext};
use crate::cluster::state::NotWritten;
use crate::view::Workload;

/// Has what has expired be gone for a call. If some of it is still there, says up to when it has expired.
pub(super) async fn expire_for_call(
    context: &TaskContext,
    (job, workload, opened): (&Job, &Workload, &Opened),
    needs: &Needs,
) -> Result<(Option<u64>, Running), NotWritten> {
    let object = context.objects.of(workload, opened.shard, job.key());
    let _leave = object.sweep().await;
    Ok((expire(context, (job, workload, opened), needs).await?, object.run()))
}

/// The same for a question, unless a call runs: that has seen to it, and its values must not go in its midst.
pub(super) async fn expire_for_question(
    context: &TaskContext,
    (job, workload, opened): (&Job, &Workload, &Opened),
    needs: &Needs,
    object: &Object,
) -> Result<(), NotWritten> {
    if !opened.may_expire()? {
        return Ok(());
    }
    let _leave = object.sweep().await;
    if !object.is_running() && !Erasure::of(job.key()).is_under_way(&*opened.view)? {
        expire(context, (job, workload, opened), needs).await?;
    }
    Ok(())
}

async fn expire(
    context: &TaskContext,
    (job, workload, opened): (&Job, &Workload, &Opened),
    needs: &Needs,
) -> Result<Option<u64>, NotWritten> {
    // Else an older build may own the shard next, and show what is left.
    let may_leave_some = context.cluster.view().formats.0 >= GONE_SINCE;
    let is_alarm = matches!(&needs.errand, Errand::Timer(turn) if turn.name == EXPIRING);
    let values_max = if may_leave_some && !is_alarm { Sweep::BEFORE_A_CALL } else { Sweep::AT_LEISURE };
    let sweep = Sweep::new(workload.spec.state_scope, &needs.request.key, values_max);
    // Nothing more expires before this node has heard what time it is.
    let now = context.time.now().unwrap_or(0);
    loop {
        let step = sweep.step(AllRules, &*opened.view, now)?;
        if step.is_empty() {
            return Ok(None);
        }
        let gone_until = step.gone_until;
        let writes = if may_leave_some { step.into_writes() } else { step.removals };
        let changes = Changes { writes, is_apart: true, ..Changes::default() };
        write(context, job, opened, changes, (workload.version, &done())).await?;
        if may_leave_some {
            return Ok(gone_until);
        }
    }
}
