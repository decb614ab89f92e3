//! Upload markers, which protect the blobs of an incomplete backup from pruning.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::client::Bucket;
use crate::bucket_url::BackupId;

/// The phase of a backup that a marker covers.
#[derive(Clone, Copy)]
pub(super) enum Phase {
    /// The whole backup. A prune deletes this marker if the backup appears to be abandoned.
    Upload,
    /// The upload of the index. That request can arrive arbitrarily late, so a prune deletes this marker only
    /// if it would delete the backup itself.
    Commit,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct UploadMarker {
    /// The earlier backups whose blobs this one may refer to.
    pub(super) reuses: BTreeSet<BackupId>,
    /// The ID of the source cluster. Only a commit marker has it.
    #[serde(default)]
    pub(super) cluster: Option<String>,
}

impl Phase {
    fn directory(self) -> &'static str {
        match self {
            Phase::Upload => "uploads",
            Phase::Commit => "commits",
        }
    }

    pub(super) fn key(self, id: BackupId) -> String {
        format!("{}/{id}.json", self.directory())
    }

    /// Lists the backups that have a marker, each with the time at which it was written.
    pub(super) fn list(self, bucket: &Bucket) -> anyhow::Result<BTreeMap<BackupId, u64>> {
        bucket.list_ids(self.directory())
    }

    pub(super) fn write(self, bucket: &Bucket, id: BackupId, marker: &UploadMarker) -> anyhow::Result<()> {
        bucket.put(&self.key(id), serde_json::to_vec(marker)?)
    }

    pub(super) fn fetch(self, bucket: &Bucket, id: BackupId) -> anyhow::Result<Option<UploadMarker>> {
        let marker = bucket.get(&self.key(id))?.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        marker.with_context(|| format!("cannot read {}/{}", bucket.url, self.key(id)))
    }
}

/// Lists the backups that have a marker, because they are running or were interrupted.
pub fn list(bucket: &Bucket) -> anyhow::Result<BTreeSet<BackupId>> {
    Ok(Phase::Upload.list(bucket)?.into_keys().chain(Phase::Commit.list(bucket)?.into_keys()).collect())
}
