//! Upload markers, which protect the blobs of an incomplete backup from pruning.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use super::client::Bucket;
use crate::bucket_url::BackupId;

pub(super) const DIRECTORY: &str = "uploads";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct UploadMarker {
    /// The earlier backups whose blobs this one may refer to.
    pub(super) reuses: BTreeSet<BackupId>,
}

pub(super) fn key(id: BackupId) -> String {
    format!("{DIRECTORY}/{id}.json")
}

/// Lists the backups that are running or were interrupted, oldest first.
pub fn list(bucket: &Bucket) -> anyhow::Result<Vec<BackupId>> {
    bucket.list_ids(DIRECTORY)
}

/// Fails if a prune has deleted the marker, and so may have deleted the blobs.
pub(super) fn ensure_present(bucket: &Bucket, id: BackupId) -> anyhow::Result<()> {
    ensure!(
        bucket.get(&key(id))?.is_some(),
        "a prune discarded this backup because it appeared to be abandoned; run the backup again"
    );
    Ok(())
}

impl UploadMarker {
    pub(super) fn write(&self, bucket: &Bucket, id: BackupId) -> anyhow::Result<()> {
        bucket.put(&key(id), serde_json::to_vec(self)?)
    }

    pub(super) fn fetch(bucket: &Bucket, id: BackupId) -> anyhow::Result<Option<UploadMarker>> {
        let marker = bucket.get(&key(id))?.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        marker.with_context(|| format!("cannot read {}/{}", bucket.url, key(id)))
    }
}
