//! Gives changes their place in the log, unless the workload's keys are looked for elsewhere by then.

use std::sync::Arc;

use bytes::Bytes;
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetMovable;
use shardloom_protocol::batch::{Change, WriteBatch};
use tokio::time::timeout_at;

use super::question_lock::Alone;
use super::{Job, Opened, TaskContext, Wrote, is_deleted};
use crate::access::{Act, Identity, allow};
use crate::cluster::state::NotWritten;
use crate::view::{View, Workload};

/// Whether nobody would look here for what the call writes: its workload is gone, with its state or without,
/// or has its keys elsewhere.
fn is_misplaced(job: &Job, view: &View) -> bool {
    let stays = |now: &Arc<Workload>| now.spec.placement().agrees_with(job.workload.spec.placement());
    !view.workloads.get(&job.workload.name).is_some_and(stays) || is_deleted(job, view)
}

/// Whether the call may write by this view.
fn may_write(job: &Job, view: &View) -> bool {
    !is_misplaced(job, view) && !view.movable.contains(&job.workload.name)
}

/// When a batch may be logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// While no question of its object runs (rule 39).
    BetweenQuestions,
    /// At any time: no question reads its rows, or whoever writes it has seen to that.
    Any,
}

/// Waits until no question of the call's object runs.
pub(super) async fn alone(context: &TaskContext, job: &Job, opened: &Opened) -> Alone {
    // Boxed, since every call would carry the room for it.
    Box::pin(context.objects.of(&job.workload, opened.shard, job.key()).alone()).await
}

/// Gives the changes their place in the log; without a reply they are no part of the call.
pub(super) async fn submit(
    (context, job, opened): (&TaskContext, &Job, &Opened),
    changes: Vec<Change>,
    reply: Option<Bytes>,
    order: Order,
) -> Result<Wrote, NotWritten> {
    let workload = opened.namespace.to_string();
    let request = if reply.is_some() { job.id } else { 0 };
    let growth = opened.view.growth_of_feeds(&changes)?;
    let batch = WriteBatch { request, workload, changes, reply, idempotency: None };
    let (changed, mut waited) = (context.cluster.changed(), None);
    loop {
        // Before the view: what is looked at is as new as that, or newer.
        let seen = *changed.borrow();
        let view = context.cluster.view();
        if is_deleted(job, &view) {
            return Err(NotWritten::Deleted);
        }
        if is_misplaced(job, &view) {
            return Err(NotWritten::NotServed);
        }
        if view.movable.contains(&job.workload.name) {
            keep_keys(context, job).await?;
            continue;
        }
        // Looked at again at the moment when the write begins to count, if anything has changed: a deploy
        // that asks this node whether the name has state either hears of the write, or is seen here.
        let is_placed = || *changed.borrow() == seen || may_write(job, &context.cluster.view());
        // A question that is taken in hand after this look reads behind the batch.
        let must_wait =
            || order == Order::BetweenQuestions && waited.is_none() && context.objects.are_asked();
        let written = opened.state.write_when(&batch, &|_| is_placed() && !must_wait()).await;
        match written {
            Err(NotWritten::Overtaken) if must_wait() => waited = Some(alone(context, job, opened).await),
            Err(NotWritten::Overtaken) => {}
            written => {
                written?;
                opened.view.note_unmetered(growth);
                context.agenda.follow(opened.shard, &job.workload.name, &batch.changes);
                context.undelivered.follow(opened.shard, &job.workload.name, &batch.changes);
                return Ok(Wrote::Something);
            }
        }
    }
}

/// Has the name's keys stay where they are: the deploy that was about to move them finds that out.
async fn keep_keys(context: &TaskContext, job: &Job) -> Result<(), NotWritten> {
    let until = job.deadline.into();
    let keep = ControlCommand::SetMovable(SetMovable { name: job.workload.name.clone(), movable: false });
    let view = context.cluster.view();
    let by = allow(&Identity::Node(context.node), Act::HoldKeys, &view.access).expect("it is for nodes");
    match timeout_at(until, context.cluster.write(&by, keep)).await {
        Ok(Ok(written)) => {
            context.cluster.view_when(|view| view.applied >= written.index, until).await;
            Ok(())
        }
        // Nothing has run then: its caller tries again for as long as there is time.
        Ok(Err(_)) | Err(_) => Err(NotWritten::NotServed),
    }
}
