//! Changes by hand what an object keeps. The reply says in decimal how many rows that were.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_host::{StateView, Write};
use shardloom_objects::extract::{is_shared, replacing, replacing_shared};
use shardloom_objects::feed;
use shardloom_protocol::objects::RowChanges;

use super::changes::{Changes, SharedChange};
use super::erasure::replies_in;
use super::large_values::write;
use super::timer::done;
use super::{Ended, GuestReply, Job, Opened, Outcome, ShardTask, StateScope, Wrote, placed};
use crate::access::AllowedRun;
use crate::cluster::state::NotWritten;
use crate::problem::{Code, Problem};

impl ShardTask {
    /// Changes what an object keeps, in its turn and as a call does, but runs no guest.
    pub(super) async fn mend(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        key: &str,
        changes: &RowChanges,
    ) -> Ended {
        let writes = placed(StateScope::Object, key, writes_of(changes));
        let is_idle = |write: &&Write| write.value.is_none() && opened.view.get(&write.key) == Ok(None);
        let count = writes.len() - writes.iter().filter(is_idle).count();
        self.write_by_hand((job, workload, opened), Ok(writes), None, count).await
    }

    /// Replaces an object's state with the rows of an [extract](shardloom_objects::extract), in one batch.
    pub(super) async fn replace(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        key: &str,
        rows: &RowChanges,
    ) -> Ended {
        let too_many = "the object has too many rows to replace at once: restore its workload into another \
            cluster, and copy the object from there";
        let (shared, own): (Vec<Write>, Vec<Write>) =
            writes_of(rows).into_iter().partition(|row| is_shared(&row.key));
        let shared: BTreeMap<Bytes, Bytes> =
            shared.into_iter().filter_map(|row| Some((row.key, row.value?))).collect();
        let writes = replacing(&*opened.view, key, own).map_err(NotWritten::from);
        let writes = writes.and_then(|writes| writes.ok_or_else(|| NotWritten::TooLarge(too_many.into())));
        let (now, mut growth) = (self.context.time.now().unwrap_or(0), 0);
        let change: SharedChange<'_> = Box::new(|view, counts| {
            let changed = replacing_shared(view, key, &shared, now)?;
            let changed = changed.ok_or_else(|| NotWritten::TooLarge(too_many.into()))?;
            growth = opened.view.growth_of_unmetered(&replies_in(&changed.writes))?;
            Ok(counts.count(view, changed)?)
        });
        let change = Some(change).filter(|_| !shared.is_empty());
        let ended = self.write_by_hand((job, workload, opened), writes, change, rows.len()).await;
        if matches!(ended.wrote, Wrote::Something) {
            opened.view.note_unmetered(growth);
        }
        ended
    }

    async fn write_by_hand(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        writes: Result<Vec<Write>, NotWritten>,
        shared: Option<SharedChange<'_>>,
        count: usize,
    ) -> Ended {
        if let Some(refused) = self.unless_of_objects(job, workload, opened) {
            return refused;
        }
        let at = (job.permit.epoch(), workload.version);
        let reply = GuestReply { body: count.to_string().into(), ..done() };
        let written = match writes {
            Ok(mut writes) => {
                writes.push(feed::removed());
                write(
                    &self.context,
                    job,
                    opened,
                    Changes { writes, shared, ..Changes::default() },
                    (at.1, &reply),
                )
                .await
            }
            Err(error) => Err(error),
        };
        let written = self.unless_deleted(job, written);
        self.ended_without_guest(workload, written, reply, at, opened.state.last())
    }

    /// The refusal of what is for objects, where the workload has none.
    pub(super) fn unless_of_objects(
        &self,
        job: &Job,
        workload: &AllowedRun,
        opened: &Opened,
    ) -> Option<Ended> {
        (workload.spec.state_scope == StateScope::Shard).then(|| {
            let words = format!("{} uses shard scope, so it has no objects", workload.name);
            let outcome = Outcome::Failed(Problem::new(Code::Refused, words).at(job.permit.epoch()));
            Ended { outcome, wrote: Wrote::Nothing, upto: opened.state.last() }
        })
    }
}

fn writes_of(changes: &RowChanges) -> Vec<Write> {
    let write_of = |(key, value): &(Bytes, Option<Bytes>)| Write { key: key.clone(), value: value.clone() };
    changes.iter().map(write_of).collect()
}
