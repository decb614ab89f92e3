//! Restores a whole backup into an empty cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use shardloom_api::Code;
use shardloom_api::backup::{Kept, NAMES};
use shardloom_api::operations::Invocation;
use shardloom_api::restore::{self, Begin, Restores, Which};
use shardloom_api::status::STATUS;
use shardloom_protocol::kept::KeptName;

use super::client::{Client, ClientError, SLOW};
use super::contents::Contents;
use super::restore_rest::{Rest, restore_rest};
use super::restore_steps::{Checked, end, send_rows};
use super::shard_work::{each_shard, is_transient, tried};
use super::{operation_client, progress, restore_partial};

/// A backup and its target cluster.
pub(super) struct Restoring<'a> {
    pub(super) client: &'a Client,
    pub(super) backup: &'a Checked,
    /// The workloads to restore, by name.
    pub(super) names: BTreeMap<String, KeptName>,
    /// `None` if the cluster does not record operations.
    pub(super) invocation: Option<Invocation>,
}

/// Aborts a restore by the id of its operation or, below format level 10, whichever one is running.
pub(super) fn abort(client: &Client, operation: Option<u64>) -> Result<u64, ClientError> {
    Ok(match operation {
        Some(id) => operation_client::abort(client, id)?.value.rows_deleted,
        None => client.ask(&restore::GIVE_UP, "", &(), &(), SLOW)?.value.rows_deleted,
    })
}

/// Checks that the cluster has no state. Aborting the restore would delete any existing rows too.
fn check_room(found: &[Contents]) -> anyhow::Result<()> {
    let Some(shard) = found.iter().position(|found| found.rows > 0) else { return Ok(()) };
    let names: BTreeSet<&str> = found.iter().flat_map(|found| &found.names).map(String::as_str).collect();
    bail!(
        "shard {shard} already has state, and a full restore never overwrites data. Restore into a new \
         cluster. This cluster may have the only copy of the state of {}",
        names.into_iter().collect::<Vec<&str>>().join(", ")
    )
}

impl Restoring<'_> {
    /// Restores the backup. Returns the number of shards written and the outcome for the cluster's settings,
    /// or `None` if the cluster already matched the backup.
    pub(super) fn run(&self) -> anyhow::Result<Option<(u32, Rest)>> {
        self.backup.fits(self.client.read(&STATUS)?.value.shard_count)?;
        let before = self.news()?;
        match self.restore(before.under_way.is_some()) {
            // A concurrent run of the same command finished first.
            Err(_) if self.has_ended_since(before.ended) => Ok(Some((0, Rest::default()))),
            done => done,
        }
    }

    fn restore(&self, goes_on: bool) -> anyhow::Result<Option<(u32, Rest)>> {
        if goes_on {
            // Reject a different backup before comparing any shards.
            self.begin()?;
        } else {
            match self.is_there() {
                Ok(true) => return Ok(None),
                Ok(false) => {}
                // A concurrent run of the same command started this restore. Join it.
                Err(_) if self.is_under_way()? => return self.restore(true),
                Err(error) => return Err(error),
            }
        }
        let found = self.compare()?;
        // If a restore has started in the meantime, the rows belong to that concurrent run.
        if !goes_on && self.news()?.under_way.is_none() {
            check_room(&found)?;
        }
        let needed = self.names.values().flat_map(KeptName::components).chain(self.backup.manifest.weigher);
        let needed = needed.collect();
        let upload = || tried("uploading components", || self.backup.upload(self.client, &needed, |_| true));
        upload()?;
        let restore = self.begin()?;
        if self.invocation.is_some() {
            operation_client::announce(restore);
        }
        // The node that received the components may have failed before the others fetched them.
        let noted = self.note_names(restore).or_else(|_| upload().and_then(|()| self.note_names(restore)));
        match noted {
            Err(error) if !is_transient(&error) && self.is_under_way()? => {
                if !goes_on {
                    // No row has been written, so release the lock.
                    let _ = abort(self.client, self.invocation.as_ref().map(|_| restore));
                }
                Err(error.context(
                    "cannot deploy a workload from the backup (use --no-deploy to restore only the state)",
                ))
            }
            noted => {
                match noted.and_then(|()| self.finish(restore, &found)) {
                    Err(error) if is_transient(&error) => Err(error
                        .context("the restore may be incomplete; run the same command again to resume it")),
                    finished => finished.map(Some),
                }
            }
        }
    }

    /// Writes the rows and the settings, and starts the workloads.
    fn finish(&self, restore: u64, found: &[Contents]) -> anyhow::Result<(u32, Rest)> {
        let restored = self.bring_rows(restore, found)?;
        let rest = tried("restoring the settings", || restore_rest(self.client, &self.backup.manifest))?;
        end(self.client, restore)?;
        Ok((restored, rest))
    }

    /// Starts or resumes the restore, and returns its id.
    fn begin(&self) -> anyhow::Result<u64> {
        let whole = restore_partial::begin_request(self.backup, &BTreeMap::new());
        let wanted = Begin { invocation: self.invocation.clone(), ..whole };
        let begin = || Ok(self.client.ask(&restore::BEGIN, "", &(), &wanted, SLOW)?.value.restore);
        tried("starting the restore", begin)
    }

    fn news(&self) -> anyhow::Result<Restores> {
        match self.client.read(&restore::SHOW) {
            Err(ClientError::Refused { problem, .. }) if problem.is(Code::UnknownRoute) => {
                bail!(
                    "the nodes run an older version than this CLI; restore with the same shardloom version \
                     as the nodes"
                )
            }
            news => Ok(news?.value),
        }
    }

    /// Whether the last restore to end was of this backup, and is not `before`.
    fn has_ended_since(&self, before: Option<restore::Restore>) -> bool {
        let ended = self.news().ok().and_then(|news| news.ended);
        ended.is_some_and(|ended| ended.backup == self.backup.digest.to_string() && Some(ended) != before)
    }

    /// Whether this backup is being restored.
    fn is_under_way(&self) -> anyhow::Result<bool> {
        let under_way = self.news()?.under_way;
        Ok(under_way.is_some_and(|restore| restore.backup == self.backup.digest.to_string()))
    }

    /// Reads the current contents of each shard.
    fn compare(&self) -> anyhow::Result<Vec<Contents>> {
        let bar = progress::count("shards compared", u64::from(self.backup.manifest.shard_count));
        let found = each_shard(0..self.backup.manifest.shard_count, |shard| {
            let found = Contents::of(self.client, shard)?;
            bar.inc(1);
            Ok(found)
        });
        bar.finish_and_clear();
        found
    }

    /// Whether the cluster's workloads and state already match the backup.
    ///
    /// # Errors
    /// The cluster has deployed workloads, and they or their state differ from the backup.
    fn is_there(&self) -> anyhow::Result<bool> {
        let found = self.client.read(&NAMES)?.value.into_iter();
        let found: BTreeMap<String, KeptName> = found.map(|(name, kept)| (name, kept.0)).collect();
        let mut deployed = found.iter().filter(|(_, kept)| matches!(kept, KeptName::Deployed(_)));
        let Some((first, _)) = deployed.clone().next() else { return Ok(false) };
        let refused = |name: &str, but: &str| {
            format!(
                "workload {name} is already deployed in this cluster, {but}. A full restore never \
                 overwrites data. Restore into a new cluster, or replace one workload and its state with \
                 --workload NAME"
            )
        };
        if let Some((name, _)) = deployed.find(|(name, kept)| self.names.get(*name) != Some(*kept)) {
            bail!(refused(name, "and does not match the backup"));
        }
        let known =
            |(name, kept): (&String, &KeptName)| *kept == KeptName::Rows || found.get(name) == Some(kept);
        ensure!(self.names.iter().all(known), refused(first, "but other workloads in the backup are not"));
        let bar = progress::count("shards compared", u64::from(self.backup.manifest.shard_count));
        let compared = each_shard((0..).zip(&self.backup.contents), |(shard, wanted)| {
            let same = Contents::of(self.client, shard)? == *wanted;
            ensure!(
                same,
                "the state of shard {shard} differs from the backup, and a full restore never overwrites \
                 data. Restore into a new cluster, or replace the state of one workload with --workload \
                 NAME"
            );
            bar.inc(1);
            Ok(())
        });
        bar.finish_and_clear();
        compared.map(|_| true)
    }

    /// Sends each workload's metadata. The nodes compile and validate the deployed versions.
    fn note_names(&self, restore: u64) -> anyhow::Result<()> {
        for (name, kept) in &self.names {
            let wait = progress::wait(format!("compiling and validating {name} on every node"));
            let kept = Kept(kept.clone());
            let note = || Ok(self.client.ask(&restore::NOTE, name, &Which { restore }, &kept, SLOW)?);
            let noted = tried(name, note);
            wait.finish_and_clear();
            noted?;
        }
        Ok(())
    }

    /// Writes and verifies each shard that differs from the backup. Returns the number of shards restored,
    /// including empty ones.
    fn bring_rows(&self, restore: u64, found: &[Contents]) -> anyhow::Result<u32> {
        let bar = progress::count("shards restored", u64::from(self.backup.manifest.shard_count));
        let shards = self.backup.manifest.shards.iter().zip(&self.backup.contents).zip(found);
        let restored = each_shard(shards, |((entry, wanted), found)| {
            let differs = wanted != found;
            if differs {
                send_rows(self.client, (restore, entry.shard), |take| {
                    self.backup.directory.rows(entry, take)
                })?;
                ensure!(
                    Contents::of(self.client, entry.shard)? == *wanted,
                    "shard {} does not match the backup because something else wrote to it during the \
                     restore. Run `shardloom restore --abort`, then restore again",
                    entry.shard
                );
            }
            bar.inc(1);
            Ok(u32::from(differs || found.rows == 0))
        });
        bar.finish_and_clear();
        Ok(restored?.into_iter().sum())
    }
}
