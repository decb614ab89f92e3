//! Merges runs, in steps of about one table. The runs are valid after every step, so a merge needs little
//! free space, survives a crash, and does not hold up more urgent merges.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;

use super::layout::{Group, Layout, MergeProgress, Size, Slice, TableUsage, is_useless, unix_seconds};
use super::merge::{Direction, Merge};
use super::policy::{Conditions, RUNS_MAX, RUNS_URGENT, RunStats, TableStats};
use super::reserve::Purpose;
use super::run_writer::RunWriter;
use super::table::{Access, TableFile, full_key, group_end};
use super::{GroupId, ReadError, StateStore, StoreInner};
use crate::db::DbError;

/// A merge of at least this fraction (1/n) of a table gets its own tables. Smaller ones share a table, so
/// that they also share its syncs.
const OWN_TABLE_DIVISOR: u64 = 8;
/// A step writes at most this fraction (1/n) of the available space.
const AVAILABLE_DIVISOR: u64 = 4;

/// A merge that is due.
struct Job {
    id: GroupId,
    group: Arc<Group>,
    merge: MergeProgress,
    is_started: bool,
    /// The size of the entries that remain to be merged.
    bytes: u64,
}

/// The result of one step of a job.
struct StepResult {
    job: Job,
    /// The entries read from each slice, by run and slice index.
    consumed: Vec<Vec<Size>>,
    /// The first key that is not merged yet.
    cursor: Option<Bytes>,
}

impl StateStore {
    /// Runs one step of compaction, if any is due at the time `now`. Returns whether there was one. After
    /// [`DbError::NoSpace`], nothing has changed.
    pub fn compact(&self, now: SystemTime) -> Result<bool, DbError> {
        let store = &self.inner;
        let _lock = store.compaction_lock.lock();
        let conditions = Conditions { now: unix_seconds(now), is_disk_full: store.reserve.is_disk_full() };
        let result = match store.run_step(conditions) {
            Ok(has_worked) => Ok(has_worked),
            Err(ReadError::DamagedTable(table)) => store.repair(&table).map(|()| true),
            Err(ReadError::Failed(error)) => Err(error),
        };
        store.is_compaction_blocked.store(result.is_err(), Ordering::Relaxed);
        store.reserve.refill();
        result
    }

    /// Returns whether compaction is so far behind that it should not pause.
    pub fn is_compaction_urgent(&self) -> bool {
        self.runs_max() >= RUNS_URGENT || self.inner.reserve.is_disk_full()
    }

    /// Returns whether writers must wait for compaction. They never wait for a compaction that lacks space,
    /// because their deletions may be needed to free some.
    pub fn is_stalled(&self) -> bool {
        self.runs_max() >= RUNS_MAX && !self.inner.is_compaction_blocked.load(Ordering::Relaxed)
    }

    fn runs_max(&self) -> usize {
        let layout = self.inner.layout();
        layout
            .groups
            .values()
            .filter(|group| !group.is_damaged)
            .map(|group| group.runs.len())
            .max()
            .unwrap_or(0)
    }
}

impl StoreInner {
    fn run_step(self: &Arc<Self>, conditions: Conditions) -> Result<bool, ReadError> {
        let layout = self.layout();
        let jobs: Vec<Job> =
            layout.groups.iter().filter_map(|(id, group)| Job::due(*id, group, conditions)).collect();
        self.backlog_bytes.store(jobs.iter().map(|job| job.bytes).sum(), Ordering::Relaxed);
        let wasteful_table = most_wasteful_table(&layout, conditions);
        drop(layout);
        let is_behind = jobs.iter().any(|job| job.group.runs.len() >= RUNS_URGENT);
        if let Some(table) = wasteful_table.filter(|_| conditions.is_disk_full || !is_behind) {
            match self.rewrite(&table, None) {
                // A merge may still fit.
                Err(error) if error.is_no_space() && !jobs.is_empty() => {}
                result => return Ok(result.map(|()| true)?),
            }
        }
        let step_bytes = self.options.table_bytes.min(self.reserve.available_bytes() / AVAILABLE_DIVISOR);
        let jobs = select(jobs, self.options.table_bytes / OWN_TABLE_DIVISOR, step_bytes, conditions);
        if jobs.is_empty() {
            return Ok(false);
        }
        let mut writer = RunWriter::new(self, Purpose::Cleanup);
        let results = jobs.into_iter().map(|job| self.merge(job, step_bytes, &mut writer));
        let results = results.collect::<Result<Vec<_>, _>>()?;
        let mut outputs = writer.finish()?;
        self.commit(|layout| results.iter().for_each(|result| result.apply(layout, &mut outputs)))?;
        Ok(true)
    }

    fn merge(&self, job: Job, step_bytes: u64, writer: &mut RunWriter) -> Result<StepResult, ReadError> {
        let (older_runs, runs) = job.group.runs[..job.merge.runs.end].split_at(job.merge.runs.start);
        let keys = job.merge.cursor.clone()..group_end(job.id);
        let mut merge = Merge::new(runs, keys, Direction::Forward, Access::Bulk)?;
        let mut consumed: Vec<_> = runs.iter().map(|run| vec![Size::default(); run.slices.len()]).collect();
        let mut read_bytes = 0;
        while let Some(entry) = merge.next(|source, entry| {
            let size = Size::of(entry, self.options.weigh);
            consumed[source.run][source.slice] += size;
            read_bytes += size.bytes;
        })? {
            if !is_useless(&entry, older_runs) {
                writer.push(entry)?;
            }
            if read_bytes >= step_bytes {
                break;
            }
        }
        self.compacted_bytes.fetch_add(read_bytes, Ordering::Relaxed);
        let cursor = merge.peek().map(|key| Bytes::copy_from_slice(key));
        drop(merge);
        Ok(StepResult { job, consumed, cursor })
    }
}

impl Job {
    /// Returns a group's most urgent merge. A new merge of newer runs precedes one that is in progress.
    fn due(id: GroupId, group: &Arc<Group>, conditions: Conditions) -> Option<Job> {
        if group.is_damaged {
            return None;
        }
        let stats = group.runs.iter();
        let stats = stats.map(|run| RunStats {
            bytes: run.bytes(),
            garbage: run.garbage,
            written_at: run.written_at,
        });
        let busy = group.merges.last().map_or(0, |merge| merge.runs.end);
        let new_runs = conditions.runs_to_merge(&stats.collect::<Vec<_>>(), busy, group.written_at);
        let is_started = new_runs.is_none();
        let new_merge = new_runs.map(|runs| MergeProgress { runs, cursor: full_key(id, &[]) });
        let merge = new_merge.or_else(|| group.merges.last().cloned())?;
        let slices = group.runs[merge.runs.clone()].iter().flat_map(|run| &run.slices);
        let bytes = slices.filter(|slice| slice.start >= merge.cursor).map(|slice| slice.size.bytes).sum();
        Some(Job { id, group: Arc::clone(group), merge, is_started, bytes })
    }

    fn garbage(&self) -> u64 {
        self.group.runs[self.merge.runs.clone()].iter().map(|run| run.garbage).sum()
    }
}

/// Selects the jobs of the next step, in the order of their groups: many small ones, or a single large one.
fn select(mut jobs: Vec<Job>, large_bytes: u64, step_bytes: u64, conditions: Conditions) -> Vec<Job> {
    // The group with the most runs is the closest to stalling writers. On a full disk, space matters more.
    let priority = |job: &Job| match conditions.is_disk_full {
        true => (job.is_started, job.garbage() * 100 / job.bytes.max(1)),
        false => (job.group.runs.len() >= RUNS_URGENT || job.is_started, job.group.runs.len() as u64),
    };
    let Some(first) = jobs.iter().enumerate().min_by_key(|(_, job)| Reverse(priority(job))) else {
        return jobs;
    };
    if first.1.bytes >= large_bytes {
        let index = first.0;
        return vec![jobs.swap_remove(index)];
    }
    jobs.retain(|job| job.bytes < large_bytes);
    jobs.sort_by_key(|job| Reverse(priority(job)));
    let mut total = 0;
    jobs.retain(|job| {
        total += job.bytes;
        total == job.bytes || total <= step_bytes
    });
    jobs.sort_by_key(|job| job.id);
    jobs
}

/// Returns the table to rewrite, if one is too old or all tables together waste too much space.
fn most_wasteful_table(layout: &Layout, conditions: Conditions) -> Option<Arc<TableFile>> {
    let mut tables = layout.tables();
    tables.retain(|_, usage| !usage.is_damaged);
    if !conditions.is_disk_full {
        // A merge in progress is about to consume the rest of its tables.
        let busy_runs = layout
            .groups
            .values()
            .flat_map(|group| group.merges.iter().flat_map(|merge| &group.runs[merge.runs.clone()]));
        busy_runs.flat_map(|run| &run.slices).for_each(|slice| drop(tables.remove(&slice.table.info.id)));
    }
    let stats = tables.values().map(|TableUsage { table, used_bytes, .. }| TableStats {
        bytes: table.info.entry_bytes,
        used_bytes: *used_bytes,
        created_at: table.info.created_at,
    });
    let index = conditions.table_to_rewrite(&stats.collect::<Vec<_>>())?;
    tables.into_values().nth(index).map(|usage| usage.table)
}

impl StepResult {
    /// Removes the consumed entries from the runs, and adds the output to the oldest of them.
    fn apply(&self, layout: &mut Layout, outputs: &mut BTreeMap<GroupId, Vec<Slice>>) {
        let Job { id, merge, is_started, .. } = &self.job;
        let Some(group) = layout.group_mut(*id, &self.job.group) else { return };
        let output = outputs.remove(id).unwrap_or_default();
        let mut runs: Vec<_> = group.runs.drain(merge.runs.clone()).collect();
        let (mut garbage, mut written_at) =
            (output.iter().map(|slice| slice.size.weight).sum::<u64>(), u64::MAX);
        let mut consumed_weight = 0;
        for (run, consumed) in runs.iter_mut().zip(&self.consumed) {
            garbage += std::mem::take(&mut run.garbage);
            written_at = written_at.min(run.written_at);
            for (slice, consumed) in run.slices.iter_mut().zip(consumed) {
                consumed_weight += consumed.weight;
                slice.size -= *consumed;
                if let Some(cursor) =
                    self.cursor.as_ref().filter(|next| (&merge.cursor..*next).contains(&&slice.start))
                {
                    slice.start = cursor.clone();
                }
            }
            run.slices.retain(|slice| slice.size.entries > 0);
        }
        let position = runs[0].slices.partition_point(|slice| slice.start < merge.cursor);
        runs[0].slices.splice(position..position, output);
        runs.retain(|run| !run.slices.is_empty());
        // The oldest run of a group hides nothing, so the policy ignores its garbage.
        if let Some(newest) = runs.last_mut() {
            (newest.garbage, newest.written_at) = (garbage.saturating_sub(consumed_weight), written_at);
        }
        if let ([only], 0) = (&mut runs[..], merge.runs.start) {
            only.garbage = 0;
        }
        group.merges.truncate(group.merges.len() - usize::from(*is_started));
        let remaining = merge.runs.start..merge.runs.start + runs.len();
        if let Some(cursor) = self.cursor.clone().filter(|_| runs.len() > 1) {
            group.merges.push(MergeProgress { runs: remaining, cursor });
        }
        group.runs.splice(merge.runs.start..merge.runs.start, runs);
    }
}
