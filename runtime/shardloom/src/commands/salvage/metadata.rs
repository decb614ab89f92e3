//! Recovers everything that a backup holds besides the shards' rows.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::ensure;
use shardloom_backup::manifest::BackupManifest;
use shardloom_cli::damaged_components::omit_damaged;
use shardloom_cluster::salvage::SalvagedNode;
use shardloom_control::admin_operations::{Reshard, ReshardPhase};
use shardloom_control::{ControlState, Erasures, Setting, workload_of_namespace};
use shardloom_node::admin::weigh::WeigherChoice;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;

use super::report::Report;

pub(super) struct Metadata {
    /// It lists no files yet.
    pub(super) manifest: BackupManifest,
    pub(super) erasures: Erasures,
    components: PathBuf,
}

impl Metadata {
    /// Adds a warning to the report for each part that is lost.
    pub(super) fn recover(node: &SalvagedNode, data: &Path, report: &mut Report) -> Metadata {
        let control = node.control.as_ref();
        let cluster =
            control.map_or_else(|| "unknown".to_owned(), |control| control.founding.cluster.to_string());
        let mut metadata = Metadata {
            manifest: BackupManifest::new(cluster, report.shard_count, last_write_unix_s(data)),
            erasures: control.map(|control| control.erasures.clone()).unwrap_or_default(),
            components: data.join("components"),
        };
        if let Some(control) = control {
            metadata.manifest.set_pools((*control.pools).clone());
        }
        // A restore or a reshard fills a namespace before it takes effect, and may never do so.
        let is_staged = |namespace: &&String| {
            control.is_some_and(|ControlState { restores, erasures, admin_operations, .. }| {
                let is_copy = |reshard: &Arc<Reshard>| {
                    reshard.name == workload_of_namespace(namespace)
                        && reshard.phase != ReshardPhase::Switched
                };

                restores.is_discarded(erasures, namespace)
                    || admin_operations.reshard().is_some_and(is_copy)
                    || (node.is_control_complete && restores.staged().is_some())
            })
        };
        for namespace in report.namespaces.iter().filter(|namespace| !is_staged(namespace)) {
            metadata.erasures.infer_from(namespace);
        }
        // An outdated control state could bring back a version without its access restrictions.
        match control.filter(|_| node.is_control_complete) {
            Some(control) => {
                metadata.add_workloads(control, &mut report.warnings);
                metadata.add_cluster_settings(control, &mut report.warnings);
            }
            None => report.warnings.push(
                "the Raft log is incomplete, so only state can be saved. After the restore, apply your settings, and \
                 deploy each workload with the same name, shard function and options"
                    .to_owned(),
            ),
        }
        metadata
    }

    fn add_workloads(&mut self, control: &ControlState, warnings: &mut Vec<String>) {
        let is_staged = control.restores.staged().is_some();
        let unfinished = control.restores.under_way.iter().filter(|_| !is_staged);
        for name in unfinished.flat_map(|restore| restore.names.keys()) {
            warnings.push(format!(
                "{name} was being restored, so it is incomplete and undeployed: repeat that restore"
            ));
        }
        let mut names = control.saved_names();
        for (name, saved) in &mut names {
            let secrets = Vec::from_iter(control.secrets.for_workload(name).by_name.keys().cloned());
            if !secrets.is_empty() {
                self.manifest.secrets.insert(name.clone(), secrets);
            }
            if let SavedWorkloadState::Deployed(workload) = saved
                && control.restores.holds(name)
            {
                *saved = workload.undeployed();
            }
            let losses = omit_damaged(saved, |digest| self.component(digest).is_ok());
            warnings.extend(losses.iter().map(|loss| loss.describe(name)));
        }
        self.manifest.add_workloads(names);
    }

    fn add_cluster_settings(&mut self, control: &ControlState, warnings: &mut Vec<String>) {
        for setting in Setting::ALL {
            let value = control.settings.value(setting);
            if value != setting.default_value() {
                self.manifest.settings.insert(setting.name().to_owned(), setting.format_value(value));
            }
        }
        self.manifest.weigher_config.clone_from(&control.weigher_config);
        match control.weigher.as_ref().map(|weigher| WeigherChoice::from_digest(weigher.component)) {
            Some(WeigherChoice::BuiltIn(weigher)) => {
                self.manifest.built_in_weigher = Some(weigher.to_string())
            }
            Some(WeigherChoice::Component(digest)) if self.component(&digest).is_ok() => {
                self.manifest.weigher = Some(digest)
            }
            Some(_) => warnings.push("the weigher is damaged: set it again after the restore".to_owned()),
            None => {}
        }
    }

    pub(super) fn component(&self, digest: &Digest) -> anyhow::Result<Vec<u8>> {
        let bytes = fs::read(self.components.join(format!("{digest}.wasm")))?;
        ensure!(Digest::compute(&bytes) == *digest, "component {digest} is damaged");
        Ok(bytes)
    }
}

/// Returns the time of the backup. A restore warns that it discards all writes since then.
fn last_write_unix_s(data: &Path) -> u64 {
    let files =
        ["wal", "state"].into_iter().flat_map(|name| fs::read_dir(data.join(name))).flatten().flatten();
    let times =
        files.filter_map(|file| file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok());
    times.max().unwrap_or_default().as_secs()
}
