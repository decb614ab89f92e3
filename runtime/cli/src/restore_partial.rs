//! Restores some workloads of a backup, in the place of what they keep at present, while all others go on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use shardloom_api::Code;
use shardloom_api::backup::{DELETIONS, Kept};
use shardloom_api::operations::{Invocation, OperationState};
use shardloom_api::restore::{BEGIN, Begin, SHOW};
use shardloom_api::status::STATUS;
use shardloom_objects::messages::sender_of_mark;
use shardloom_protocol::kept::KeptName;

use super::client::{Client, ClientError, SLOW};
use super::contents::Contents;
use super::manifest::ShardEntry;
use super::restore_steps::{Checked, Take, end, send_rows};
use super::shard_work::each_shard;
use super::{operation_client, output, progress};

/// Gives the rows that a shard is to get.
pub(super) type RowsOf<'a> = dyn Fn(&ShardEntry, &mut Take<'_>) -> anyhow::Result<()> + Sync + 'a;

/// Restores these names with their rows as the backup has them; says how many rows that are.
///
/// # Errors
/// As [`bring`].
pub(super) fn restore(
    client: &Client,
    backup: &Checked,
    names: &BTreeMap<String, KeptName>,
    invocation: Option<Invocation>,
) -> anyhow::Result<u64> {
    let status = client.read(&STATUS)?.value;
    backup.fits(status.shard_count)?;
    let is_from_elsewhere = status.cluster_id != backup.manifest.cluster;
    let rows_of: &RowsOf<'_> = &|entry, take| {
        backup.directory.rows(entry, |row| {
            let (name, key) = row.split_key()?;
            // Senders that were never restored name their messages alike in all clusters: those of this one would pass for
            // messages that have arrived.
            let misleads = |(sender, origin)| origin == 0 && !names.contains_key(sender);
            let is_left_out =
                !names.contains_key(name) || is_from_elsewhere && sender_of_mark(&key).is_some_and(misleads);
            if is_left_out { Ok(()) } else { take(row) }
        })
    };
    let begin = Begin { invocation, ..begin_request(backup, names) };
    bring(client, backup, &begin, &expected_contents(backup, rows_of)?, rows_of)
}

/// The request that begins the restore of these names.
pub(super) fn begin_request(backup: &Checked, names: &BTreeMap<String, KeptName>) -> Begin {
    let only = names.iter().map(|(name, kept)| (name.clone(), Kept(kept.clone()))).collect();
    Begin { backup: backup.digest, only, undeployed_after: None, invocation: None, operation: None }
}

/// Computes the contents that each shard must have after the restore.
pub(super) fn expected_contents(backup: &Checked, rows_of: &RowsOf<'_>) -> anyhow::Result<Vec<Contents>> {
    each_shard(&backup.manifest.shards, |entry| {
        let mut wanted = Contents::default();
        rows_of(entry, &mut |row| wanted.add(&row)).map(|()| wanted)
    })
}

/// Restores these names with the rows that `rows_of` gives, and reads them back; says how many there are.
///
/// # Errors
/// They say whether anything was changed.
pub(super) fn bring(
    client: &Client,
    backup: &Checked,
    begin: &Begin,
    wanted: &[Contents],
    rows_of: &RowsOf<'_>,
) -> anyhow::Result<u64> {
    let (shards, names) = (&backup.manifest.shards, &begin.only);
    let completed_elsewhere = || {
        output::say("shardloom: the restore is complete; another run of the command finished it");
        Ok(wanted.iter().map(|contents| contents.rows).sum())
    };
    let needed: BTreeSet<_> = names.values().flat_map(|kept| kept.0.components()).collect();
    let of_use = backup.manifest.of_use();
    backup.upload(client, &needed, |component| of_use.contains(component))?;
    let wait = progress::wait("compiling and validating the restored workloads on every node");
    let begun = client.ask(&BEGIN, "", &(), begin, SLOW);
    wait.finish_and_clear();
    if begun.is_err() && has_completed(client, begin) {
        return completed_elsewhere();
    }
    if let Err(ClientError::Refused { problem, .. }) = &begun
        && problem.is(Code::BodyTooLarge)
    {
        bail!(
            "the running versions of these workloads are too large to restore in one step ({}); nothing was changed. Restore \
             fewer workloads at a time, or restore only their state with --no-deploy",
            problem.detail
        );
    }
    let restore = begun?.value.restore;
    if begin.invocation.is_some() {
        operation_client::announce(restore);
    }

    let bar = progress::count("shards restored", shards.len() as u64);
    let brought = each_shard(shards.iter().zip(wanted), |(entry, wanted)| {
        if wanted.rows > 0 {
            send_rows(client, (restore, entry.shard), |take| rows_of(entry, take))?;
            let found = Contents::of_some(client, entry.shard, |name| names.contains_key(name))?;
            ensure!(found == *wanted, "shard {} does not match the backup", entry.shard);
        }
        bar.inc(1);
        Ok(wanted.rows)
    });
    bar.finish_and_clear();
    let ended = brought.and_then(|rows| end(client, restore).map(|()| rows.into_iter().sum()));
    let Err(error) = ended else { return ended };
    // Repeating a restore that has ended starts a new one, which discards the writes made since.
    match progress_of(client, restore, names) {
        Ok(Progress::Completed) => completed_elsewhere(),
        Ok(Progress::Running) => {
            Err(error.context("the restore is incomplete; run the same command again to resume it"))
        }
        Ok(Progress::Superseded) => {
            Err(error.context("the restore was aborted, or its state has since been deleted or replaced"))
        }
        Err(_) => {
            Err(error
                .context("the restore may be incomplete: repeat it only if `shardloom status` reports it"))
        }
    }
}

/// Whether an identical restore has completed since this command started.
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
enum Progress {
    Running,
    Completed,
    Superseded,
}

fn progress_of(client: &Client, restore: u64, names: &BTreeMap<String, Kept>) -> anyhow::Result<Progress> {
    // A restore's first entry creates its namespaces, and giving it up replaces them.
    let owns_namespaces = || -> anyhow::Result<bool> {
        let deletions = client.read(&DELETIONS)?.value;
        Ok(names.keys().all(|name| deletions.get(name) == Some(&restore)))
    };
    // Checked before as well: a node that has not applied the first entry shows no restore either.
    let has_begun = owns_namespaces()?;
    if client.read(&SHOW)?.value.under_way.is_some_and(|running| running.restore == restore) {
        return Ok(Progress::Running);
    }
    Ok(if has_begun && owns_namespaces()? { Progress::Completed } else { Progress::Superseded })
}
