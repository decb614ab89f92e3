//! Steps shared by full and partial restores.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;
use shardloom_api::components::UploadQuery;
use shardloom_api::restore::{self, ROWS, RestoredShard, Which};
use shardloom_api::secrets::{self, SecretsChange};
use shardloom_backup::bucket::catalog;
use shardloom_backup::bucket::download::{self, DownloadedBackup};
use shardloom_backup::bucket_url::BucketUrl;
use shardloom_backup::dir::BackupDir;
use shardloom_backup::files::{BackupFiles, RowSink};
use shardloom_backup::manifest::BackupManifest;
use shardloom_backup::parallel::map_shards;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::shard_file::encode_rows;

use super::selector::ObjectSelector;
use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::commands::data::backup::contents::ShardSummary;
use crate::commands::data::buckets;
use crate::shard_work::{is_transient, with_retry};
use crate::upload::upload_bytes;
use crate::{output, progress};

/// Size of the rows in one request, below a node's body limit. A larger message has its own request.
const BATCH_BYTES: usize = 768 << 10;

/// Maximum number of workloads named in one line, so that a long list does not hide other output.
const LISTED_MAX: usize = 10;

/// Produces the rows to restore to a shard.
pub(crate) type RowSource<'a> = dyn Fn(u32, &mut RowSink<'_>) -> anyhow::Result<()> + Sync + 'a;

/// A backup whose files have been verified.
pub(crate) struct VerifiedBackup {
    /// The directory, or the URL including the ID.
    pub(crate) location: PathBuf,
    pub(crate) files: Box<dyn BackupFiles>,
    pub(crate) manifest: BackupManifest,
    /// Identifies the restore: the digest of the manifest, combined with any new shard functions.
    pub(crate) digest: Digest,
    /// Contents of each shard to restore.
    pub(crate) contents: Vec<ShardSummary>,
    /// Replaces the shard files if the backup is resharded.
    pub(crate) resharded_rows: Option<Box<RowSource<'static>>>,
    /// New shard functions, which are uploaded with the backup's components.
    pub(crate) added_components: BTreeMap<Digest, Vec<u8>>,
}

/// Manual steps that remain after a restore.
pub(crate) struct RestoreFollowUp {
    /// Workloads whose timers and incoming messages are paused.
    pub(crate) paused: Vec<String>,
    /// Whether workloads outside the restore are paused too, which `resume --all` would resume.
    has_other_paused: bool,
    /// The application that was restored, if the command selected one.
    pub(crate) application: Option<String>,
    /// Workloads that were restored without a deployed version.
    undeployed: Vec<String>,
    /// Secrets that each workload had when it was backed up, but lacks in this cluster.
    pub(crate) missing_secrets: BTreeMap<String, Vec<String>>,
}

impl VerifiedBackup {
    /// Opens a backup in a directory or a bucket, and reads and verifies all its files. `own_cluster`
    /// decides between the backups of several clusters.
    pub(crate) fn open(location: &Path, own_cluster: Option<&str>) -> anyhow::Result<VerifiedBackup> {
        VerifiedBackup::open_part(location, own_cluster, None)
    }

    /// Like [`VerifiedBackup::open`]. Given an object, it downloads and verifies only that object's shard.
    pub(super) fn open_part(
        location: &Path,
        own_cluster: Option<&str>,
        object: Option<ObjectSelector<'_>>,
    ) -> anyhow::Result<VerifiedBackup> {
        let Some(url) = BucketUrl::detect(location)? else {
            let (directory, manifest, digest) = BackupDir::open(location)?;
            for warning in &manifest.salvage_warnings {
                output::print_stderr(format!("shardloom: warning: this backup was salvaged: {warning}"));
            }
            let component = |digest| {
                manifest
                    .components
                    .iter()
                    .find(|entry| entry.sha256 == digest)
                    .map(|entry| directory.component(entry))
                    .transpose()
            };
            let shard = object.map_or(Ok(None), |object| object.find_shard(&manifest, component))?;
            return VerifiedBackup::verify(location.to_owned(), Box::new(directory), manifest, digest, shard);
        };
        let bucket = buckets::open(&url)?;
        let id = match (url.backup, object.and_then(|object| object.unix_ms)) {
            (Some(id), _) => id,
            (None, Some(time)) => catalog::select_before(&bucket, own_cluster, time)?,
            (None, None) => catalog::select(&bucket, own_cluster)?,
        };
        let (mut index, digest) = download::find(&bucket, id)?;
        let component = |digest| Ok(download::component(&bucket, &index, digest)?.map(Vec::from));
        let shard = object.map_or(Ok(None), |object| object.find_shard(&index.manifest, component))?;
        if let Some(shard) = shard {
            download::narrow(&mut index, shard);
        }
        let bar = progress::download(download::total_bytes(&index));
        let download_result = DownloadedBackup::fetch(&bucket, index, |bytes| bar.inc(bytes));
        bar.finish_and_clear();
        let (files, manifest) = download_result?;
        VerifiedBackup::verify(
            url.with_backup(Some(id)).to_string().into(),
            Box::new(files),
            manifest,
            digest,
            shard,
        )
    }

    /// Returns the digest that identifies a backup, without reading its files.
    pub(crate) fn identify(location: &Path) -> anyhow::Result<Digest> {
        Ok(match BucketUrl::detect(location)? {
            Some(url) => {
                let bucket = buckets::open(&url)?;
                download::find(&bucket, url.backup.map_or_else(|| catalog::select(&bucket, None), Ok)?)?.1
            }
            None => BackupDir::open(location)?.2,
        })
    }

    fn verify(
        location: PathBuf,
        files: Box<dyn BackupFiles>,
        manifest: BackupManifest,
        digest: Digest,
        only_shard: Option<u32>,
    ) -> anyhow::Result<VerifiedBackup> {
        let total = manifest.shards.len() + manifest.components.len();
        let bar = progress::count("files checked", total as u64);
        for component in manifest.components.iter().filter(|_| only_shard.is_none()) {
            files.component(component)?;
            bar.inc(1);
        }
        let contents = map_shards(&manifest.shards, |shard| {
            let mut contents = ShardSummary::default();
            if only_shard.is_none_or(|only| only == shard.shard) {
                files.check_shard(shard)?;
                files.rows(shard, &mut |row| contents.add(&row))?;
            }
            bar.inc(1);
            Ok(contents)
        })?;
        bar.finish_and_clear();
        Ok(VerifiedBackup {
            location,
            files,
            manifest,
            digest,
            contents,
            resharded_rows: None,
            added_components: BTreeMap::new(),
        })
    }

    /// Returns the metadata of each workload that has rows or was deployed.
    pub(crate) fn names(&self) -> BTreeMap<String, SavedWorkloadState> {
        // The first release did not save undeployed workloads, so only their rows exist.
        let with_rows = self.contents.iter().flat_map(|contents| &contents.names);
        with_rows.map(|name| (name.clone(), SavedWorkloadState::Rows)).chain(self.manifest.names()).collect()
    }

    /// Returns the number of shards that the rows are restored into.
    pub(crate) fn shard_count(&self) -> u32 {
        self.contents.len() as u32
    }

    /// Passes the rows to restore to a shard to `sink`.
    pub(crate) fn rows(&self, shard: u32, sink: &mut RowSink<'_>) -> anyhow::Result<()> {
        match &self.resharded_rows {
            Some(rows_of) => rows_of(shard, sink),
            None => self.files.rows(&self.manifest.shards[shard as usize], sink),
        }
    }

    /// Reads a component of the backup, or returns `None` if it has none with this digest.
    pub(crate) fn component(&self, digest: &Digest) -> anyhow::Result<Option<Vec<u8>>> {
        if let Some(bytes) = self.added_components.get(digest) {
            return Ok(Some(bytes.clone()));
        }
        let entry = self.manifest.components.iter().find(|entry| entry.sha256 == *digest);
        entry.map(|entry| self.files.component(entry)).transpose()
    }

    /// Uploads the components that are `required_digests` or `is_useful`. Ignores the rejection of one that
    /// is not needed, such as the shard function of an undeployed workload.
    pub(crate) fn upload(
        &self,
        client: &Client,
        required_digests: &BTreeSet<Digest>,
        is_useful: impl Fn(&Digest) -> bool,
    ) -> anyhow::Result<()> {
        for (digest, bytes) in &self.added_components {
            upload_bytes(client, digest, bytes, &UploadQuery::default()).context("the new shard function")?;
        }
        let components = self.manifest.components.iter();
        for component in
            components.filter(|file| required_digests.contains(&file.sha256) || is_useful(&file.sha256))
        {
            let Some(bytes) = self.component(&component.sha256)? else { continue };
            // Its imports were already accepted when it was deployed.
            let query = UploadQuery { allow_missing_imports: true };
            match upload_bytes(client, &component.sha256, &bytes, &query) {
                Err(ClientError::Rejected { .. }) if !required_digests.contains(&component.sha256) => {}
                result => result.with_context(|| component.file.clone())?,
            }
        }
        Ok(())
    }

    /// Returns the manual steps that remain after restoring these workloads.
    pub(crate) fn follow_up(
        &self,
        client: &Client,
        names: &BTreeMap<String, SavedWorkloadState>,
    ) -> RestoreFollowUp {
        let deployed_workloads =
            client.read(&shardloom_api::workloads::LIST).map(|list| list.value).unwrap_or_default();
        let undeployed = names.iter().filter(|(name, saved)| {
            !matches!(saved, SavedWorkloadState::Deployed(_))
                && deployed_workloads.iter().all(|workload| workload.name != **name)
        });
        let undeployed = undeployed.map(|(name, _)| name.clone()).collect();
        let (paused, other_paused): (Vec<_>, Vec<_>) = deployed_workloads
            .into_iter()
            .filter(|workload| workload.paused && !workload.spec.is_gateway())
            .map(|workload| workload.name)
            .partition(|name| names.contains_key(name));
        let mut missing_secrets = self.manifest.secrets.clone();
        missing_secrets.retain(|workload, secret_names| {
            let existing_secrets =
                client.read_resource(&secrets::LIST, workload).map(|list| list.value).unwrap_or_default();
            secret_names
                .retain(|name| existing_secrets.iter().all(|secret| secret.missing || secret.name != *name));
            names.contains_key(workload) && !secret_names.is_empty()
        });
        RestoreFollowUp {
            paused,
            has_other_paused: !other_paused.is_empty(),
            application: None,
            undeployed,
            missing_secrets,
        }
    }
}

/// Adds the ways to continue to an error that has left a restore running.
pub(super) fn explain_incomplete(error: anyhow::Error) -> anyhow::Error {
    if is_transient(&error) {
        return error.context("the restore is incomplete; run the same command again to resume it");
    }
    error.context(
        "the restore is incomplete. To resume it, fix the cause and run the same command again. If the backup is \
         lost, run `shardloom restore --abort`, which deletes the rows that were restored so far. Cause",
    )
}

impl RestoreFollowUp {
    /// Formats the steps in the order in which to take them. Each line starts with a newline.
    pub(crate) fn instructions(&self) -> String {
        let secrets = self.missing_secrets.iter().flat_map(|(workload, names)| {
            names.iter().map(move |name| {
                format!(
                    "\n{workload} cannot run without the secret {name}, which backups do not include; \
                     run `shardloom secrets set {workload} {name}`"
                )
            })
        });
        let resume = match (&self.paused[..], &self.application) {
            ([], _) => None,
            (_, Some(application)) => Some(format!("`shardloom resume --app {application}`")),
            ([workload], _) => Some(format!("`shardloom resume {workload}`")),
            _ if self.has_other_paused => Some("`shardloom resume WORKLOAD` for each".to_owned()),
            _ => Some("`shardloom resume --all`".to_owned()),
        };
        let paused = resume.map(|resume| {
            format!("\ntimers and message delivery are paused for {}; run {resume}", list_names(&self.paused))
        });
        let undeployed = (!self.undeployed.is_empty()).then(|| {
            format!(
                "\nnot deployed: {}; after you deploy one, run `shardloom resume WORKLOAD` to start its timers \
                 and messages",
                list_names(&self.undeployed)
            )
        });
        secrets.chain(paused).chain(undeployed).collect()
    }
}

fn list_names(names: &[String]) -> String {
    match names.split_at_checked(LISTED_MAX) {
        Some((listed, others @ [_, ..])) => format!("{} and {} more", listed.join(", "), others.len()),
        _ => names.join(", "),
    }
}

/// Writes the rows that `rows` produces to a shard. After an error, some may have been written.
pub(crate) fn send_rows(
    client: &Client,
    restore: u64,
    shard: u32,
    rows: impl FnOnce(&mut RowSink<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (shard_name, query) = (shard.to_string(), Which { restore });
    let send = |rows: &mut Vec<_>| {
        let body = encode_rows(&*rows)?;
        rows.clear();
        with_retry(&format!("shard {shard}"), || {
            let request =
                OutgoingRequest::for_endpoint(&ROWS, &shard_name, &query).body(&body).deadline(LONG_TIMEOUT);
            Ok(client.send_json::<RestoredShard>(
                request.header("content-type", ROWS.request_content.media_type()),
            )?)
        })
    };
    let (mut batch, mut bytes) = (Vec::new(), 0);
    rows(&mut |row| {
        let row_bytes = row.key.len() + row.value.len();
        if !batch.is_empty() && bytes + row_bytes > BATCH_BYTES {
            bytes = 0;
            send(&mut batch)?;
        }
        bytes += row_bytes;
        batch.push(row);
        Ok(())
    })?;
    if !batch.is_empty() {
        send(&mut batch)?;
    }
    Ok(())
}

/// Keeps a workload from running without the secrets that it had.
fn require_secrets(client: &Client, workload: &str, names: &[String]) -> anyhow::Result<()> {
    let existing = client.read_resource(&secrets::LIST, workload)?.value;
    let is_absent = |name: &&String| existing.iter().all(|secret| secret.name != **name);
    let change =
        SecretsChange { require: names.iter().filter(is_absent).cloned().collect(), ..Default::default() };
    if !change.require.is_empty() {
        client.request(&secrets::CHANGE, workload, &(), &change, LONG_TIMEOUT)?;
    }
    Ok(())
}

/// Ends the restore, which starts the restored workloads. Fails if the restore was aborted.
pub(crate) fn end_restore(
    client: &Client,
    backup: &VerifiedBackup,
    is_restored: impl Fn(&str) -> bool,
    restore: u64,
) -> anyhow::Result<()> {
    for (workload, names) in backup.manifest.secrets.iter().filter(|(workload, _)| is_restored(workload)) {
        with_retry("checking the secrets", || require_secrets(client, workload, names))?;
    }
    let end = || Ok(client.request(&restore::END, "", &Which { restore }, &(), LONG_TIMEOUT)?);
    with_retry("finishing the restore", end).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_hint_resumes_only_the_restored_workloads() {
        for (count, has_other_paused, expected) in [
            (1, false, "for w0; run `shardloom resume w0`"),
            (2, false, "for w0, w1; run `shardloom resume --all`"),
            (12, false, "w9 and 2 more; run `shardloom resume --all`"),
            (2, true, "for w0, w1; run `shardloom resume WORKLOAD` for each"),
        ] {
            let paused = (0..count).map(|number| format!("w{number}")).collect();
            let (application, undeployed, missing_secrets) = Default::default();
            let text = RestoreFollowUp { paused, has_other_paused, application, undeployed, missing_secrets }
                .instructions();
            assert!(text.ends_with(expected) && text.matches('\n').count() == 1, "{text}");
        }
    }
}
