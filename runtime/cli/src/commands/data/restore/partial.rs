//! Restores selected workloads from a backup, replacing their current state, while all others keep running.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use shardloom_api::Code;
use shardloom_api::backup::{DELETIONS, Kept};
use shardloom_api::operations::{Invocation, OperationState};
use shardloom_api::restore::{BEGIN, Begin, SHOW};
use shardloom_api::status::STATUS;
use shardloom_backup::parallel::map_shards;
use shardloom_objects::messages::sender_of_mark;
use shardloom_protocol::saved::SavedWorkloadState;

use super::steps::{RowSource, VerifiedBackup, end_restore, explain_incomplete, send_rows};
use crate::client::{Client, ClientError, LONG_TIMEOUT};
use crate::commands::data::backup::contents::ShardSummary;
use crate::{operation_client, output, progress};

/// Restores these workloads with their rows from the backup, and returns the number of rows.
pub(crate) fn restore(
    client: &Client,
    backup: &VerifiedBackup,
    names: &BTreeMap<String, SavedWorkloadState>,
    invocation: Invocation,
) -> anyhow::Result<u64> {
    let status = client.read(&STATUS)?.value;
    let is_other_cluster = status.cluster_id != backup.manifest.cluster;
    let rows_of: &RowSource<'_> = &|shard, sink| {
        backup.rows(shard, &mut |row| {
            let (name, key) = row.split_key()?;
            // Senders that were never restored use the same message IDs in every cluster. With the other
            // cluster's marks, this cluster's messages would look already delivered.
            let is_ambiguous = |(sender, origin)| origin == 0 && !names.contains_key(sender);
            let is_skipped = !names.contains_key(name)
                || is_other_cluster && sender_of_mark(&key).is_some_and(is_ambiguous);
            if is_skipped { Ok(()) } else { sink(row) }
        })
    };
    let begin = Begin { invocation: Some(invocation), ..begin_request(backup, names) };
    restore_rows(client, backup, &begin, &expected_contents(backup, rows_of)?, rows_of)
}

/// Builds the request that starts the restore of these workloads.
pub(crate) fn begin_request(backup: &VerifiedBackup, names: &BTreeMap<String, SavedWorkloadState>) -> Begin {
    let selected_names = names.iter().map(|(name, saved)| (name.clone(), Kept(saved.clone()))).collect();
    Begin {
        backup: backup.digest,
        only: selected_names,
        undeployed_after: None,
        invocation: None,
        operation: None,
    }
}

/// Computes the contents that each shard must have after the restore.
pub(crate) fn expected_contents(
    backup: &VerifiedBackup,
    rows_of: &RowSource<'_>,
) -> anyhow::Result<Vec<ShardSummary>> {
    map_shards(0..backup.shard_count(), |shard| {
        let mut expected = ShardSummary::default();
        rows_of(shard, &mut |row| expected.add(&row)).map(|()| expected)
    })
}

/// Restores the workloads in `begin` with the rows from `rows_of`, and verifies them by reading them back.
/// Returns the number of rows. Errors state whether anything was changed.
pub(crate) fn restore_rows(
    client: &Client,
    backup: &VerifiedBackup,
    begin: &Begin,
    expected: &[ShardSummary],
    rows_of: &RowSource<'_>,
) -> anyhow::Result<u64> {
    let names = &begin.only;
    let completed_elsewhere = || {
        output::print_stderr("shardloom: the restore is complete; another run of the command finished it");
        Ok(expected.iter().map(|contents| contents.rows).sum())
    };
    let required_digests: BTreeSet<_> = names.values().flat_map(|saved| saved.0.components()).collect();
    let in_use = backup.manifest.optional_components();
    backup.upload(client, &required_digests, |component| in_use.contains(component))?;
    let wait = progress::spinner("compiling and validating the restored workloads on every node");
    let started = client.request(&BEGIN, "", &(), begin, LONG_TIMEOUT);
    wait.finish_and_clear();
    if started.is_err() && has_completed(client, begin) {
        return completed_elsewhere();
    }
    if let Err(ClientError::Rejected { problem, .. }) = &started
        && problem.is(Code::BodyTooLarge)
    {
        bail!(
            "the running versions of these workloads are too large to restore in one step ({}); nothing was changed. Restore \
             fewer workloads at a time, or restore only their state with --no-deploy",
            problem.detail
        );
    }
    let restore = started?.value.restore;
    if begin.invocation.is_some() {
        operation_client::announce(restore);
    }

    let bar = progress::count("shards restored", expected.len() as u64);
    let restore_result = map_shards((0..).zip(expected), |(shard, expected)| {
        if expected.rows > 0 {
            send_rows(client, restore, shard, |sink| rows_of(shard, sink))?;
            let actual = ShardSummary::fetch_filtered(client, shard, |name| names.contains_key(name))?;
            ensure!(actual == *expected, "shard {shard} does not match the backup");
        }
        bar.inc(1);
        Ok(expected.rows)
    });
    bar.finish_and_clear();
    let end_result = restore_result.and_then(|rows| {
        end_restore(client, backup, |name| names.contains_key(name), restore)?;
        Ok(rows.into_iter().sum())
    });
    let Err(error) = end_result else { return end_result };
    // Repeating a restore that has ended starts a new one, which discards the writes made since.
    match fetch_progress(client, restore, names) {
        Ok(RestoreProgress::Completed) => completed_elsewhere(),
        Ok(RestoreProgress::Running) => Err(explain_incomplete(error)),
        Ok(RestoreProgress::Superseded) => {
            Err(error.context("the restore was aborted, or its state has since been deleted or replaced"))
        }
        Err(_) => {
            Err(error
                .context("the restore may be incomplete: repeat it only if `shardloom status` reports it"))
        }
    }
}

/// Returns whether an identical restore has completed since this command started.
fn has_completed(client: &Client, begin: &Begin) -> bool {
    let (Some(invocation), Ok(list)) = (&begin.invocation, operation_client::list(client)) else {
        return false;
    };
    list.operations.iter().any(|other| {
        other.state == OperationState::Completed
            && other.ended_at > Some(invocation.since)
            && other.backup == Some(begin.backup.to_string())
            && other.options == invocation.options
            && other.summary.workloads.iter().eq(begin.only.keys())
    })
}

/// The state of a restore after one of its steps has failed.
enum RestoreProgress {
    Running,
    Completed,
    Superseded,
}

fn fetch_progress(
    client: &Client,
    restore: u64,
    names: &BTreeMap<String, Kept>,
) -> anyhow::Result<RestoreProgress> {
    if client.read(&SHOW)?.value.under_way.is_some_and(|running| running.restore == restore) {
        return Ok(RestoreProgress::Running);
    }
    // A restore's last entry switches to the namespaces that have its number.
    let deletions = client.read(&DELETIONS)?.value;
    Ok(match names.keys().all(|name| deletions.get(name) == Some(&restore)) {
        true => RestoreProgress::Completed,
        false => RestoreProgress::Superseded,
    })
}
