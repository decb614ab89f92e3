//! Blobs: the compressed, immutable objects that hold a backup's data.

use std::collections::BTreeMap;

use anyhow::Context;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shardloom_protocol::digest::Digest;

use super::client::{Bucket, ListedObject};
use crate::bucket_url::BackupId;

const DIRECTORY: &str = "data";
/// The zstd level. Higher levels would make compression slower than most networks.
const COMPRESSION_LEVEL: i32 = 3;

/// A reference to a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Blob {
    /// The backup that uploaded the blob.
    pub(super) backup: BackupId,
    /// The digest of the uncompressed contents.
    pub(super) sha256: Digest,
    /// The compressed size.
    pub(super) bytes: u64,
}

pub(super) fn digest(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

/// Lists the stored blobs, each with the time of its upload.
pub(super) fn list(bucket: &Bucket) -> anyhow::Result<BTreeMap<Blob, u64>> {
    let parse = |object: ListedObject| {
        let (backup, sha256) = object.key.strip_prefix(DIRECTORY)?.strip_prefix('/')?.split_once('/')?;
        let blob = Blob { backup: backup.parse().ok()?, sha256: sha256.parse().ok()?, bytes: object.bytes };
        (blob.key() == object.key).then_some((blob, object.modified_unix_s))
    };
    Ok(bucket.list(DIRECTORY)?.into_iter().filter_map(parse).collect())
}

impl Blob {
    /// Uploads `contents`, whose digest is `sha256`.
    pub(super) fn upload(
        bucket: &Bucket,
        backup: BackupId,
        sha256: Digest,
        contents: &[u8],
    ) -> anyhow::Result<Blob> {
        let compressed = zstd::bulk::compress(contents, COMPRESSION_LEVEL)?;
        let blob = Blob { backup, sha256, bytes: compressed.len() as u64 };
        bucket.put(&blob.key(), compressed)?;
        Ok(blob)
    }

    pub(super) fn key(&self) -> String {
        format!("{DIRECTORY}/{}/{}", self.backup, self.sha256)
    }

    /// Downloads the compressed contents.
    pub(super) fn download(&self, bucket: &Bucket) -> anyhow::Result<Bytes> {
        bucket.get(&self.key())?.with_context(|| {
            format!(
                "{}/{} is missing: the backup was pruned, or the object was deleted",
                bucket.url,
                self.key()
            )
        })
    }

    /// Decompresses and verifies the contents.
    pub(super) fn decode(&self, compressed: &[u8]) -> anyhow::Result<Bytes> {
        let contents = zstd::decode_all(compressed).ok().filter(|contents| digest(contents) == self.sha256);
        contents.map(Bytes::from).with_context(|| {
            format!(
                "{} is corrupt: its checksum does not match the index. Use another backup, and run \
                 `shardloom backup --full` so that new backups do not reuse this object",
                self.key()
            )
        })
    }
}
