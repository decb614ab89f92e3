//! Restores a whole backup into an empty cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use shardloom_api::backup::{Kept, NAMES};
use shardloom_api::operations::Invocation;
use shardloom_api::restore::{self, Begin, Restores, Which};
use shardloom_backup::parallel::map_shards;
use shardloom_protocol::saved::SavedWorkloadState;

use super::config::{RestoredConfig, restore_config};
use super::partial;
use super::steps::{VerifiedBackup, end_restore, explain_incomplete, send_rows};
use crate::client::{Client, LONG_TIMEOUT};
use crate::commands::data::backup::contents::ShardSummary;
use crate::shard_work::{is_transient, with_retry};
use crate::{operation_client, progress};

/// A backup and its target cluster.
pub(crate) struct RestoreJob<'a> {
    pub(crate) client: &'a Client,
    pub(crate) backup: &'a VerifiedBackup,
    /// The workloads to restore, by name.
    pub(crate) names: BTreeMap<String, SavedWorkloadState>,
    pub(crate) invocation: Invocation,
}

/// Checks that the cluster has no state. Aborting the restore would delete any existing rows too.
fn check_empty(summaries: &[ShardSummary]) -> anyhow::Result<()> {
    let Some(shard) = summaries.iter().position(|summary| summary.rows > 0) else { return Ok(()) };
    let names: BTreeSet<&str> =
        summaries.iter().flat_map(|summary| &summary.names).map(String::as_str).collect();
    bail!(
        "shard {shard} already has state, and a full restore never overwrites data. Restore into a new \
         cluster. This cluster may have the only copy of the state of {}",
        names.into_iter().collect::<Vec<&str>>().join(", ")
    )
}

impl RestoreJob<'_> {
    /// Restores the backup. Returns the number of shards written and the outcome for the cluster's settings,
    /// or `None` if the cluster already matched the backup.
    pub(crate) fn run(&self) -> anyhow::Result<Option<(u32, RestoredConfig)>> {
        let restores_before = self.fetch_restores()?;
        match self.restore(restores_before.under_way.is_some()) {
            // A concurrent run of the same command finished first.
            Err(_) if self.has_ended_since(restores_before.ended) => Ok(Some((0, RestoredConfig::default()))),
            result => result,
        }
    }

    fn restore(&self, is_resumed: bool) -> anyhow::Result<Option<(u32, RestoredConfig)>> {
        if is_resumed {
            // Reject a different backup before comparing any shards.
            self.begin()?;
        } else {
            match self.is_already_restored() {
                Ok(true) => return Ok(None),
                Ok(false) => {}
                // A concurrent run of the same command started this restore. Join it.
                Err(_) if self.is_in_progress()? => return self.restore(true),
                Err(error) => return Err(error),
            }
        }
        let existing_shards = self.read_contents()?;
        // If a restore has started in the meantime, the rows belong to that concurrent run.
        if !is_resumed && self.fetch_restores()?.under_way.is_none() {
            check_empty(&existing_shards)?;
        }
        let required_digests =
            self.names.values().flat_map(SavedWorkloadState::components).chain(self.backup.manifest.weigher);
        let required_digests = required_digests.collect();
        let upload = || {
            with_retry("uploading components", || {
                self.backup.upload(self.client, &required_digests, |_| true)
            })
        };
        upload()?;
        let restore = self.begin()?;
        operation_client::announce(restore);
        // The node that received the components may have failed before the others fetched them.
        let send_result =
            self.send_workloads(restore).or_else(|_| upload().and_then(|()| self.send_workloads(restore)));
        match send_result {
            Err(error) if !is_transient(&error) && self.is_in_progress()? => {
                if !is_resumed {
                    // No row has been written, so release the lock.
                    let _ = operation_client::abort(self.client, restore);
                }
                Err(error.context(
                    "cannot deploy a workload from the backup (use --no-deploy to restore only the state)",
                ))
            }
            send_result => {
                match send_result.and_then(|()| self.finish(restore, &existing_shards)) {
                    Err(error) if is_transient(&error) => Err(error
                        .context("the restore may be incomplete; run the same command again to resume it")),
                    Err(error) if self.is_running(restore) => Err(explain_incomplete(error)),
                    result => result.map(Some),
                }
            }
        }
    }

    /// Writes the rows and the settings, and starts the workloads.
    fn finish(
        &self,
        restore: u64,
        existing_shards: &[ShardSummary],
    ) -> anyhow::Result<(u32, RestoredConfig)> {
        let restored_rows = self.restore_rows(restore, existing_shards)?;
        let config =
            with_retry("restoring the settings", || restore_config(self.client, &self.backup.manifest))?;
        end_restore(self.client, self.backup, |name| self.names.contains_key(name), restore)?;
        Ok((restored_rows, config))
    }

    /// Starts or resumes the restore, and returns its id.
    fn begin(&self) -> anyhow::Result<u64> {
        let full_request = partial::begin_request(self.backup, &BTreeMap::new());
        let request = Begin { invocation: Some(self.invocation.clone()), ..full_request };
        let begin =
            || Ok(self.client.request(&restore::BEGIN, "", &(), &request, LONG_TIMEOUT)?.value.restore);
        with_retry("starting the restore", begin)
    }

    fn fetch_restores(&self) -> anyhow::Result<Restores> {
        Ok(self.client.read(&restore::SHOW)?.value)
    }

    /// Returns whether the last restore to end was of this backup, and is not `previous_restore`.
    fn has_ended_since(&self, previous_restore: Option<restore::Restore>) -> bool {
        let ended_restore = self.fetch_restores().ok().and_then(|restores| restores.ended);
        ended_restore.is_some_and(|ended_restore| {
            ended_restore.backup == self.backup.digest.to_string() && Some(ended_restore) != previous_restore
        })
    }

    /// Returns whether this backup is being restored.
    fn is_in_progress(&self) -> anyhow::Result<bool> {
        let in_progress = self.fetch_restores()?.under_way;
        Ok(in_progress.is_some_and(|restore| restore.backup == self.backup.digest.to_string()))
    }

    /// Returns whether the cluster confirms that the restore with this ID is running.
    fn is_running(&self, id: u64) -> bool {
        let running = self.fetch_restores().ok().and_then(|restores| restores.under_way);
        running.is_some_and(|running| running.restore == id)
    }

    /// Reads the current contents of each shard.
    fn read_contents(&self) -> anyhow::Result<Vec<ShardSummary>> {
        let bar = progress::count("shards compared", u64::from(self.backup.shard_count()));
        let summaries = map_shards(0..self.backup.shard_count(), |shard| {
            let summary = ShardSummary::fetch(self.client, shard)?;
            bar.inc(1);
            Ok(summary)
        });
        bar.finish_and_clear();
        summaries
    }

    /// Returns whether the cluster's workloads and state already match the backup. Fails if the cluster has
    /// deployed workloads, and they or their state differ from the backup.
    fn is_already_restored(&self) -> anyhow::Result<bool> {
        let existing_names = self.client.read(&NAMES)?.value.into_iter();
        let existing_names: BTreeMap<String, SavedWorkloadState> =
            existing_names.map(|(name, saved_name)| (name, saved_name.0)).collect();
        let mut deployed_names = existing_names
            .iter()
            .filter(|(_, saved_name)| matches!(saved_name, SavedWorkloadState::Deployed(_)));
        let Some((first, _)) = deployed_names.clone().next() else { return Ok(false) };
        let conflict = |name: &str, but: &str| {
            format!(
                "workload {name} is already deployed in this cluster, {but}. A full restore never \
                 overwrites data. Restore into a new cluster, or replace one workload and its state with \
                 --workload NAME, or an application with --app NAME"
            )
        };
        if let Some((name, _)) =
            deployed_names.find(|(name, saved_name)| self.names.get(*name) != Some(*saved_name))
        {
            bail!(conflict(name, "and does not match the backup"));
        }
        let is_present = |(name, saved_name): (&String, &SavedWorkloadState)| {
            *saved_name == SavedWorkloadState::Rows || existing_names.get(name) == Some(saved_name)
        };
        ensure!(
            self.names.iter().all(is_present),
            conflict(first, "but other workloads in the backup are not")
        );
        let bar = progress::count("shards compared", u64::from(self.backup.shard_count()));
        let compare_result = map_shards((0..).zip(&self.backup.contents), |(shard, expected)| {
            let is_same = ShardSummary::fetch(self.client, shard)? == *expected;
            ensure!(
                is_same,
                "the state of shard {shard} differs from the backup, and a full restore never overwrites \
                 data. Restore into a new cluster, or replace the state of one workload with --workload \
                 NAME"
            );
            bar.inc(1);
            Ok(())
        });
        bar.finish_and_clear();
        compare_result.map(|_| true)
    }

    /// Sends each workload's metadata. The nodes compile and validate the deployed versions.
    fn send_workloads(&self, restore: u64) -> anyhow::Result<()> {
        for (name, saved_name) in &self.names {
            let wait = progress::spinner(format!("compiling and validating {name} on every node"));
            let saved_name = Kept(saved_name.clone());
            let send = || {
                Ok(self.client.request(
                    &restore::PUT_METADATA,
                    name,
                    &Which { restore },
                    &saved_name,
                    LONG_TIMEOUT,
                )?)
            };
            let send_result = with_retry(name, send);
            wait.finish_and_clear();
            send_result?;
        }
        Ok(())
    }

    /// Writes and verifies each shard that differs from the backup. Returns the number of shards restored,
    /// including empty ones.
    fn restore_rows(&self, restore: u64, existing_shards: &[ShardSummary]) -> anyhow::Result<u32> {
        let bar = progress::count("shards restored", u64::from(self.backup.shard_count()));
        let shards = (0..).zip(&self.backup.contents).zip(existing_shards);
        let restore_result = map_shards(shards, |((shard, expected), existing_shards)| {
            let is_different = expected != existing_shards;
            if is_different {
                send_rows(self.client, restore, shard, |sink| self.backup.rows(shard, sink))?;
                ensure!(
                    ShardSummary::fetch(self.client, shard)? == *expected,
                    "shard {shard} does not match the backup because something else wrote to it during the \
                     restore. Run `shardloom restore --abort`, then restore again"
                );
            }
            bar.inc(1);
            Ok(u32::from(is_different || existing_shards.rows == 0))
        });
        bar.finish_and_clear();
        Ok(restore_result?.into_iter().sum())
    }
}
