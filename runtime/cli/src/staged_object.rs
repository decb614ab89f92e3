//! Replaces an object of any size: uploads its rows in parts, and then commits them.

use std::time::Duration;

use anyhow::Context;
use shardloom_api::Code;
use shardloom_api::history::POINTS;
use shardloom_api::objects::{
    ObjectQuery, STAGED_RESTORE, StagedRestoreQuery, StagedRestoreResult, StagedRestoreStep,
};
use shardloom_backup::files::RowSink;
use shardloom_protocol::objects::CommitMode;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest, SHORT_TIMEOUT};
use crate::shard_work::{is_transient, with_retry_if};
use crate::{output, progress};

/// The size at which a part is sent. The object's calls wait while its owner stages one part.
pub(crate) const PART_BYTES: usize = 1 << 20;
/// The number of rows at which a part is sent, for the same reason.
const PART_ROWS: usize = 4_000;

/// The rows that replace those of an object.
pub(crate) struct ObjectContents<'a> {
    pub(crate) workload: &'a str,
    pub(crate) key: &'a str,
    pub(crate) mode: CommitMode,
    /// The approximate number of rows, for the progress bar.
    pub(crate) row_count: usize,
    /// Passes the rows to a sink. If it fails, the object is unchanged.
    pub(crate) read: &'a dyn Fn(&mut RowSink<'_>) -> anyhow::Result<()>,
}

/// A restore that has begun.
pub(crate) struct StagedRestore<'a> {
    client: &'a Client,
    object: ObjectContents<'a>,
    id: u64,
}

impl<'a> StagedRestore<'a> {
    /// Begins a restore, which cancels any other restore of the object that has not committed.
    pub(crate) fn begin(client: &'a Client, object: ObjectContents<'a>) -> anyhow::Result<StagedRestore<'a>> {
        let restore = StagedRestore { client, object, id: rand::random() };
        restore.run("beginning the restore", StagedRestoreStep::Begin, None, &[])?;
        Ok(restore)
    }

    /// Uploads and commits the rows, and waits until the object serves them. Returns the restore point
    /// from before the change.
    pub(crate) fn complete(self) -> anyhow::Result<Option<u64>> {
        let commit = self.upload().context("the object is unchanged").and_then(|parts| {
            self.run("committing the restore", StagedRestoreStep::Commit, Some(parts), &[])
        });
        let commit = commit.inspect_err(|_| {
            // If this fails too, the owner discards the staged rows after their TTL.
            let _ = self.send(StagedRestoreStep::End, None, &[], SHORT_TIMEOUT);
        })?;
        let spinner = progress::spinner("committed; switching to the restored rows");
        let end = self.run("waiting for the switch", StagedRestoreStep::End, None, &[]);
        spinner.finish_and_clear();
        if let Err(error) = end {
            output::print_stderr(format!(
                "shardloom: warning: the restore is committed, and the cluster completes it before the \
                 object's next call; {error:#}"
            ));
        }
        Ok(commit.restore_point.filter(|point| self.has_point(*point)))
    }

    /// Returns false if the switch has exceeded a limit of the history.
    fn has_point(&self, number: u64) -> bool {
        let query = ObjectQuery { key: self.object.key.to_owned() };
        let list = self.client.request(&POINTS, self.object.workload, &query, &(), SHORT_TIMEOUT);
        let is_lost = list.is_ok_and(|list| list.value.points.iter().all(|point| point.number != number));
        if is_lost {
            output::print_stderr(
                "shardloom: warning: the replaced state did not fit in the object's history",
            );
        }
        !is_lost
    }

    /// Stages all rows, and returns the number of parts.
    fn upload(&self) -> anyhow::Result<u32> {
        if matches!(self.object.mode, CommitMode::RewindTo { .. }) {
            return Ok(0);
        }
        let bar = progress::count("rows uploaded", self.object.row_count as u64);
        let mut parts = 0;
        let mut send_part = |rows: Vec<StateRow>| -> anyhow::Result<()> {
            self.run("uploading rows", StagedRestoreStep::Stage, Some(parts), &encode_rows(&rows)?)?;
            parts += 1;
            bar.inc(rows.len() as u64);
            Ok(())
        };
        let (mut rows, mut bytes) = (Vec::new(), 0);
        (self.object.read)(&mut |row| {
            if bytes >= PART_BYTES || rows.len() >= PART_ROWS {
                send_part(std::mem::take(&mut rows))?;
                bytes = 0;
            }
            bytes += row.key.len() + row.value.len();
            rows.push(row);
            Ok(())
        })?;
        send_part(rows)?;
        bar.finish_and_clear();
        Ok(parts)
    }

    /// Repeats a request until it is complete.
    fn run(
        &self,
        description: &str,
        step: StagedRestoreStep,
        part: Option<u32>,
        body: &[u8],
    ) -> anyhow::Result<StagedRestoreResult> {
        loop {
            let result =
                with_retry_if(description, may_succeed_later, || self.send(step, part, body, LONG_TIMEOUT))?;
            if result.complete {
                return Ok(result);
            }
        }
    }

    /// Sends a request once.
    fn send(
        &self,
        step: StagedRestoreStep,
        part: Option<u32>,
        body: &[u8],
        timeout: Duration,
    ) -> anyhow::Result<StagedRestoreResult> {
        let ObjectContents { workload, key, mode, .. } = self.object;
        let (rewind, point, force) = match mode {
            CommitMode::Rewind { history, force } => (Some(history), None, force),
            CommitMode::RewindTo { state, force } => (Some(state.history), Some(state.point), force),
            _ => (None, None, false),
        };
        let query = StagedRestoreQuery {
            key: key.to_owned(),
            restore: self.id,
            step,
            part,
            ttl_ms: None,
            if_absent: mode == CommitMode::IfAbsent,
            database_stamp: match mode {
                CommitMode::Database { stamp } | CommitMode::Migration { stamp } => {
                    Some(format!("{stamp:032x}"))
                }
                _ => None,
            },
            migration: matches!(mode, CommitMode::Migration { .. }),
            rewind,
            point,
            force,
        };
        let request =
            OutgoingRequest::for_endpoint(&STAGED_RESTORE, workload, &query).body(body).deadline(timeout);
        let request = request.header("content-type", STAGED_RESTORE.request_content.media_type());
        Ok(self.client.send_json::<StagedRestoreResult>(request)?.value)
    }
}

pub(crate) fn is_rejection(error: &anyhow::Error, codes: &[Code]) -> bool {
    let Some(ClientError::Rejected { problem, .. }) = error.downcast_ref() else { return false };
    codes.iter().any(|code| problem.is(*code))
}

/// Whether to retry an idempotent request. That includes one that may have been executed.
pub(crate) fn may_succeed_later(error: &anyhow::Error) -> bool {
    let Some(ClientError::Rejected { problem, .. }) = error.downcast_ref() else {
        return is_transient(error);
    };
    Code::from_name(&problem.code).is_transient() || problem.is(Code::OwnerLost)
}
