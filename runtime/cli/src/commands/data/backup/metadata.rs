//! Reads everything that a backup holds besides the shards' rows.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use sha2::{Digest as _, Sha256};
use shardloom_api::backup::NAMES;
use shardloom_api::components::DOWNLOAD;
use shardloom_api::{Code, secrets, settings, weigher};
use shardloom_backup::manifest::{BackupManifest, FileEntry};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;

use super::target::BackupTarget;
use crate::client::{Client, ClientError};
use crate::damaged_components::{ComponentLoss, omit_damaged};
use crate::shard_work::PART_IDLE_TIMEOUT;
use crate::{output, progress};

/// Adds the cluster's metadata to a manifest, and saves the components. A component that no node has intact
/// is omitted, except from `overrides`, whose caller depends on them.
pub(super) fn save(
    client: &Client,
    target: &dyn BackupTarget,
    manifest: &mut BackupManifest,
    mut names: BTreeMap<String, SavedWorkloadState>,
    overrides: &BTreeMap<String, SavedWorkloadState>,
) -> anyhow::Result<()> {
    names.extend(overrides.clone());
    manifest.secrets = secret_names(client, names.keys())?;
    if manifest.application.is_none() {
        add_weigher(client, manifest)?;
        manifest.settings = settings(client)?;
    }

    let mut intended = manifest.clone();
    intended.add_workloads(names.clone());
    let digests = [intended.required_components(), intended.optional_components()].concat();
    let files = save_components(client, target, digests)?;
    let saved_digests = BTreeSet::from_iter(files.iter().map(|file| file.sha256));
    for (name, saved) in &mut names {
        for loss in omit_damaged(saved, |digest| saved_digests.contains(digest)) {
            match loss {
                ComponentLoss::OldVersion(_) => {
                    output::print_stderr(format!("shardloom: {}, and is not saved", loss.describe(name)));
                }
                ComponentLoss::Deployment => {
                    ensure!(
                        !overrides.contains_key(name),
                        "a component of {name} is damaged: deploy it again"
                    );
                    manifest.salvage_warnings.push(loss.describe(name));
                }
            }
        }
    }
    if manifest.weigher.take_if(|digest| !saved_digests.contains(digest)).is_some() {
        manifest.salvage_warnings.push("the weigher is damaged: set it again after the restore".to_owned());
    }
    manifest.add_workloads(names);
    manifest.components = files;
    Ok(())
}

/// Returns the names of each workload's secrets.
fn secret_names<'a>(
    client: &Client,
    workloads: impl Iterator<Item = &'a String>,
) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut names_by_workload = BTreeMap::new();
    for workload in workloads {
        let stored_secrets = client.read_resource(&secrets::LIST, workload)?.value;
        if !stored_secrets.is_empty() {
            names_by_workload
                .insert(workload.clone(), stored_secrets.into_iter().map(|secret| secret.name).collect());
        }
    }
    Ok(names_by_workload)
}

/// Returns the cluster's metadata for each workload name.
pub(super) fn workload_metadata(client: &Client) -> anyhow::Result<BTreeMap<String, SavedWorkloadState>> {
    Ok(client.read(&NAMES)?.value.into_iter().map(|(name, saved)| (name, saved.0)).collect())
}

fn add_weigher(client: &Client, manifest: &mut BackupManifest) -> anyhow::Result<()> {
    let weigher = client.read(&weigher::SHOW)?.value;
    manifest.weigher = weigher.component.map(|component| component.parse()).transpose()?;
    manifest.built_in_weigher = weigher.built_in;
    manifest.weigher_config = weigher.config;
    Ok(())
}

/// Returns the settings that differ from their defaults.
fn settings(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let settings = client.read(&settings::SHOW)?.value;
    let set = settings.into_iter().filter(|setting| setting.text != setting.default_text);
    Ok(set.map(|setting| (setting.name, setting.text)).collect())
}

/// Skips the components that no node has intact.
fn save_components(
    client: &Client,
    target: &dyn BackupTarget,
    digests: Vec<Digest>,
) -> anyhow::Result<Vec<FileEntry>> {
    let bar = progress::count("components saved", digests.len() as u64);
    let mut files = Vec::new();
    for component in digests {
        match save_component(client, target, component) {
            Ok(saved) => files.push(saved),
            Err(error) if is_not_found(&error) => {}
            Err(error) => return Err(error),
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(files)
}

fn is_not_found(error: &anyhow::Error) -> bool {
    let client_error = error.downcast_ref::<ClientError>();
    matches!(client_error, Some(ClientError::Rejected { problem, .. }) if problem.is(Code::NotFound))
}

fn save_component(
    client: &Client,
    target: &dyn BackupTarget,
    component: Digest,
) -> anyhow::Result<FileEntry> {
    let (path, mut bytes) = (DOWNLOAD.target(&component.to_string(), &()), Vec::new());
    client
        .download(&path, PART_IDLE_TIMEOUT, &mut bytes)
        .with_context(|| format!("component {component}"))?;
    ensure!(
        Digest(Sha256::digest(&bytes).into()) == component,
        "the download of component {component} does not match its digest"
    );
    target.save_component(component, &bytes)
}
