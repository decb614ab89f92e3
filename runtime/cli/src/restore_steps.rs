//! What restores of a whole cluster and of some workloads have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;
use shardloom_api::components::UploadQuery;
use shardloom_api::restore::{self, ROWS, Shard, Step, Which};
use shardloom_api::secrets;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::kept::KeptName;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use super::backup_dir::BackupDir;
use super::client::{Client, ClientError, Outgoing, SLOW};
use super::contents::Contents;
use super::deploy::send;
use super::manifest::Manifest;
use super::progress;
use super::shard_work::tried;

/// Bytes of rows that are sent at once: below what a node takes as one body.
const SENT_BYTES: usize = 768 << 10;

/// Paused workloads that are listed by name after a restore, so that a long list does not hide other output.
const PAUSED_SHOWN_MAX: usize = 10;

/// Gets rows, one after another.
pub(super) type Take<'a> = dyn FnMut(StateRow) -> anyhow::Result<()> + 'a;

/// A backup whose files are whole.
pub(super) struct Checked {
    pub(super) directory: BackupDir,
    pub(super) manifest: Manifest,
    /// The digest of its manifest.
    pub(super) digest: Digest,
    /// What each shard holds.
    pub(super) contents: Vec<Contents>,
}

/// What does not come back by itself.
pub(super) struct Left {
    /// Workloads whose timers stand still, and the messages for them.
    pub(super) paused: Vec<String>,
    /// The names of the secrets that workloads have had, and do not have here.
    pub(super) missing_secrets: BTreeMap<String, Vec<String>>,
}

impl Checked {
    /// Opens a backup, and reads all of it.
    ///
    /// # Errors
    /// It is none, or not whole.
    pub(super) fn open(path: &Path) -> anyhow::Result<Checked> {
        let (directory, manifest, digest) = BackupDir::open(path)?;
        let total = manifest.shards.len() + manifest.components.len();
        let bar = progress::count("files checked", total as u64);
        for component in &manifest.components {
            directory.check(component)?;
            bar.inc(1);
        }
        let mut contents = Vec::with_capacity(manifest.shards.len());
        for shard in &manifest.shards {
            directory.check(&shard.file)?;
            let mut of_shard = Contents::default();
            directory.rows(shard, |row| of_shard.add(&row))?;
            contents.push(of_shard);
            bar.inc(1);
        }
        bar.finish_and_clear();
        Ok(Checked { directory, manifest, digest, contents })
    }

    /// What is to be known of each name that has rows, or was deployed.
    pub(super) fn names(&self) -> BTreeMap<String, KeptName> {
        // The first version did not keep names that were not deployed: of those there are rows alone.
        let with_rows = self.contents.iter().flat_map(|contents| &contents.names);
        with_rows.map(|name| (name.clone(), KeptName::Rows)).chain(self.manifest.names()).collect()
    }

    /// Refuses a cluster with another number of shards.
    ///
    /// # Errors
    /// It has one.
    pub(super) fn fits(&self, shard_count: u32) -> anyhow::Result<()> {
        let shards = self.manifest.shard_count;
        anyhow::ensure!(
            shard_count == shards,
            "the backup has {shards} shards, but the cluster has {shard_count}. Create a cluster in a new \
             data directory with `shardloom node --bootstrap --shards {shards}`"
        );
        Ok(())
    }

    /// Uploads components. One that is not needed, such as the shard function of a name that is not deployed, may be
    /// refused.
    ///
    /// # Errors
    /// The cluster does not take one that is.
    pub(super) fn upload(
        &self,
        client: &Client,
        needed: &BTreeSet<Digest>,
        of_use: impl Fn(&Digest) -> bool,
    ) -> anyhow::Result<()> {
        let components = self.manifest.components.iter();
        for component in components.filter(|one| needed.contains(&one.sha256) || of_use(&one.sha256)) {
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(&mut self.directory.read(&component.file)?, &mut bytes)?;
            // Whoever deployed it has decided about its imports.
            let query = UploadQuery { allow_missing_imports: true };
            match send(client, &component.sha256, &bytes, &query) {
                Err(ClientError::Refused { .. }) if !needed.contains(&component.sha256) => {}
                sent => sent.with_context(|| component.file.clone())?,
            }
        }
        Ok(())
    }

    /// What is left to people once these names are restored. Nodes that are too old to tell have neither.
    pub(super) fn left(&self, client: &Client, names: &BTreeMap<String, KeptName>) -> Left {
        let deployed =
            client.read(&shardloom_api::workloads::LIST).map(|list| list.value).unwrap_or_default();
        let paused =
            deployed.into_iter().filter(|workload| workload.paused && names.contains_key(&workload.name));
        let mut missing_secrets = self.manifest.secrets.clone();
        missing_secrets.retain(|workload, wanted| {
            let found = client.read_of(&secrets::LIST, workload).map(|list| list.value).unwrap_or_default();
            wanted.retain(|name| found.iter().all(|secret| secret.name != *name));
            names.contains_key(workload) && !wanted.is_empty()
        });
        Left { paused: paused.map(|workload| workload.name).collect(), missing_secrets }
    }
}

impl Left {
    /// What people are to do, in the order in which to do it: each line begins with a line break.
    pub(super) fn told(&self) -> String {
        let secrets = self.missing_secrets.iter().flat_map(|(workload, names)| {
            names.iter().map(move |name| {
                format!(
                    "\n{workload} is missing the secret {name}, because backups do not include secrets; \
                     run `shardloom secrets set {workload} {name}`"
                )
            })
        });
        let paused = self.paused.iter().take(PAUSED_SHOWN_MAX).map(|workload| {
            format!(
                "\ntimers and message delivery are paused for {workload}; run `shardloom resume {workload}`"
            )
        });
        let more = (self.paused.len() > PAUSED_SHOWN_MAX).then(|| {
            let more = self.paused.len() - PAUSED_SHOWN_MAX;
            format!(
                "\n{more} more workload(s) are paused; run `shardloom resume --all` to resume every workload"
            )
        });
        secrets.chain(paused).chain(more).collect()
    }
}

/// Writes the rows that `rows` gives into a shard.
///
/// # Errors
/// Some of them may be written.
pub(super) fn send_rows(
    client: &Client,
    (restore, shard): (u64, u32),
    rows: impl FnOnce(&mut Take<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (named, step) = (shard.to_string(), Step { restore: Some(restore), ..Step::default() });
    let send = |rows: &mut Vec<_>| {
        let body = encode_rows(&*rows)?;
        rows.clear();
        tried(&format!("shard {shard}"), || {
            let outgoing = Outgoing::of(&ROWS, &named, &step).body(&body).deadline(SLOW);
            Ok(client.answer::<Shard>(outgoing.header("content-type", ROWS.takes.media_type()))?)
        })
    };
    let (mut waiting, mut bytes) = (Vec::new(), 0);
    rows(&mut |row| {
        bytes += row.key.len() + row.value.len();
        waiting.push(row);
        if bytes >= SENT_BYTES {
            bytes = 0;
            send(&mut waiting)?;
        }
        Ok(())
    })?;
    if !waiting.is_empty() {
        send(&mut waiting)?;
    }
    Ok(())
}

/// Has what is restored run.
///
/// # Errors
/// The restore was given up, or no node answers.
pub(super) fn end(client: &Client, restore: u64) -> anyhow::Result<()> {
    let end = || Ok(client.ask(&restore::END, "", &Which { restore }, &(), SLOW)?);
    tried("finishing the restore", end).map(drop)
}
