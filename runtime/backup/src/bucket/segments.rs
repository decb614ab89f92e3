//! Splits a shard's rows into segments, and stores each as a base or as a patch to an earlier base.

use std::collections::{BTreeMap, HashMap};
use std::mem;

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use super::blob::{self, Blob};
use super::client::Bucket;
use super::index::Segment;
use super::patch;
use crate::bucket_url::BackupId;

/// The minimum size of a segment, except a shard's last. It limits the number of requests.
const SEGMENT_BYTES_MIN: usize = 2 << 20;
/// The mean distance from the minimum size to the boundary.
const BOUNDARY_BYTES: u64 = 4 << 20;
/// A segment ends with the row that reaches this size. Each worker thread holds one segment in memory.
const SEGMENT_BYTES_MAX: usize = 16 << 20;
/// The size that is added to each row. It limits the number of small rows, which cost more in memory.
const ROW_OVERHEAD_BYTES: usize = 64;
/// A smaller segment is never patched, because that would save less than the additional requests cost.
const PATCHED_BYTES_MIN: usize = 16 << 10;
/// The age after which a base is no longer patched. This limits the growth of patches, and the time for
/// which new backups carry deleted rows in their bases.
const BASE_AGE_MAX_S: u64 = 7 * 86_400;
/// The number of keys by which a segment is recognized. One surviving key is enough.
const SAMPLES: usize = 8;

/// Uploads the blobs of one backup, unless the bucket has them.
pub(super) struct BlobWriter<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) id: BackupId,
    /// The previous backup's blobs that exist in the bucket, by digest.
    pub(super) reusable: HashMap<Digest, Blob>,
    /// The blobs that this backup and interrupted ones have uploaded, by digest.
    pub(super) uploaded: Mutex<HashMap<Digest, Blob>>,
}

impl BlobWriter<'_> {
    pub(super) fn store(&self, contents: &[u8]) -> anyhow::Result<Blob> {
        self.store_as(blob::digest(contents), contents)
    }

    fn store_as(&self, sha256: Digest, contents: &[u8]) -> anyhow::Result<Blob> {
        if let Some(blob) = self.reusable.get(&sha256).or(self.uploaded.lock().get(&sha256)) {
            return Ok(*blob);
        }
        let blob = Blob::upload(self.bucket, self.id, sha256, contents)?;
        self.uploaded.lock().insert(sha256, blob);
        Ok(blob)
    }

    pub(super) fn can_reuse(&self, blob: &Blob) -> bool {
        self.reusable.get(&blob.sha256) == Some(blob)
    }

    /// Returns whether this backup may contain a patch to the segment's base.
    pub(super) fn can_patch(&self, segment: &Segment) -> bool {
        self.can_reuse(&segment.base) && self.id.unix_s.abs_diff(segment.base.backup.unix_s) < BASE_AGE_MAX_S
    }
}

/// Stores the rows of one shard.
pub(super) struct SegmentWriter<'a> {
    blobs: &'a BlobWriter<'a>,
    /// The shard's segments in the previous backup.
    previous: &'a [Segment],
    /// The indexes of those that can be patched, by sample.
    samples: HashMap<u32, usize>,
    rows: Vec<StateRow>,
    bytes: usize,
    segments: Vec<Segment>,
}

fn key_hash(row: &StateRow) -> u32 {
    // The multiplication spreads the checksums of similar keys.
    crc32fast::hash(&row.key).wrapping_mul(0x9E37_79B1)
}

impl<'a> SegmentWriter<'a> {
    pub(super) fn new(blobs: &'a BlobWriter<'a>, previous: &'a [Segment]) -> SegmentWriter<'a> {
        let patchable = previous.iter().enumerate().filter(|(_, segment)| blobs.can_patch(segment));
        let samples = patchable
            .flat_map(|(index, segment)| segment.samples.iter().map(move |sample| (*sample, index)))
            .collect();
        SegmentWriter { blobs, previous, samples, rows: Vec::new(), bytes: 0, segments: Vec::new() }
    }

    /// Adds the next row. Boundaries depend on keys, so they stay in place when other rows change.
    pub(super) fn push(&mut self, row: StateRow) -> anyhow::Result<()> {
        let bytes = row.key.len() + row.value.len() + ROW_OVERHEAD_BYTES;
        let is_boundary = (u64::from(key_hash(&row)) * BOUNDARY_BYTES) >> u32::BITS < bytes as u64;
        self.rows.push(row);
        self.bytes += bytes;
        if self.bytes >= SEGMENT_BYTES_MAX || (is_boundary && self.bytes >= SEGMENT_BYTES_MIN) {
            self.flush()?;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> anyhow::Result<Vec<Segment>> {
        if !self.rows.is_empty() {
            self.flush()?;
        }
        Ok(self.segments)
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        let rows = mem::take(&mut self.rows);
        self.bytes = 0;
        let segment = self.store(&rows)?;
        self.segments.push(segment);
        Ok(())
    }

    fn store(&self, rows: &[StateRow]) -> anyhow::Result<Segment> {
        let encoded = encode_rows(rows)?;
        let sha256 = blob::digest(&encoded);
        let samples = rows.iter().step_by(rows.len().div_ceil(SAMPLES)).map(key_hash).collect();
        if !self.blobs.reusable.contains_key(&sha256)
            && let Some(previous) = self.most_similar(rows)
            && let Some(hashes) = previous.hashes.filter(|hashes| self.blobs.can_reuse(hashes))
            // Damaged hashes only cost a new base.
            && let Ok(row_hashes) = hashes.decode(&hashes.download(self.blobs.bucket)?)
        {
            let patch = patch::diff(&previous.base.sha256, &row_hashes, rows)?;
            // Otherwise a new base costs little more, and makes later patches smaller.
            if patch.len() <= encoded.len() / 2 {
                let patch = Some(self.blobs.store(&patch)?);
                return Ok(Segment { sha256, base: previous.base, hashes: Some(hashes), patch, samples });
            }
        }
        let base = self.blobs.store_as(sha256, &encoded)?;
        let hashes =
            (encoded.len() >= PATCHED_BYTES_MIN).then(|| self.blobs.store(&patch::row_hashes(&sha256, rows)));
        Ok(Segment { sha256, base, hashes: hashes.transpose()?, patch: None, samples })
    }

    /// Returns the previous segment that has the most samples among these rows.
    fn most_similar(&self, rows: &[StateRow]) -> Option<&'a Segment> {
        let mut matches = BTreeMap::<usize, usize>::new();
        for index in rows.iter().filter_map(|row| self.samples.get(&key_hash(row))) {
            *matches.entry(*index).or_default() += 1;
        }
        matches.into_iter().max_by_key(|(_, count)| *count).map(|(index, _)| &self.previous[index])
    }
}

/// Returns the verified rows of a segment. `read` returns the contents of a blob.
pub(super) fn read(
    segment: &Segment,
    read: impl Fn(&Blob) -> anyhow::Result<bytes::Bytes>,
) -> anyhow::Result<Vec<StateRow>> {
    let base = shardloom_protocol::shard_file::decode_rows(read(&segment.base)?)?;
    let Some(patch) = &segment.patch else { return Ok(base) };
    let rows = patch::apply(&base, &read(patch)?)?;
    anyhow::ensure!(
        blob::digest(&encode_rows(&rows)?) == segment.sha256,
        "{} does not match its base",
        patch.key()
    );
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::index::ShardLayout;

    const DAY_S: u64 = 86_400;

    /// Returns a row with 1 KiB of incompressible data.
    fn row(key: u32, version: u8) -> StateRow {
        let value =
            (0..32).flat_map(|part| blob::digest(&[&key.to_be_bytes()[..], &[version, part]].concat()).0);
        StateRow::new("w", &key.to_be_bytes(), value.collect())
    }

    /// Stores rows and reads them back. Returns the layout and the number of bytes uploaded.
    fn back_up(
        bucket: &Bucket,
        unix_s: u64,
        previous: &ShardLayout,
        rows: &[StateRow],
    ) -> (ShardLayout, u64) {
        let reusable = previous.blobs().map(|blob| (blob.sha256, *blob)).collect();
        let blobs = BlobWriter {
            bucket,
            id: BackupId::generate(unix_s).unwrap(),
            reusable,
            uploaded: Mutex::default(),
        };
        let mut writer = SegmentWriter::new(&blobs, &previous.segments);
        rows.iter().try_for_each(|row| writer.push(row.clone())).unwrap();
        let layout = ShardLayout { segments: writer.finish().unwrap(), ..ShardLayout::default() };
        let read_rows = |segment| read(segment, |blob| blob.decode(&blob.download(bucket)?)).unwrap();
        assert!(layout.segments.iter().flat_map(read_rows).eq(rows.iter().cloned()));
        let uploaded = layout.blobs().filter(|blob| blob.backup == blobs.id).map(|blob| blob.bytes).sum();
        (layout, uploaded)
    }

    #[test]
    fn scattered_changes_upload_little_until_base_expires() {
        let (bucket, mut rows) =
            (Bucket::in_memory(), Vec::from_iter((0..18_000).map(|key| row(2 * key, 0))));
        let (first, full_bytes) = back_up(&bucket, 0, &ShardLayout::default(), &rows);
        assert!(first.segments.len() > 1);
        assert_eq!(back_up(&bucket, 30 * DAY_S, &first, &rows).1, 0);

        for key in (0..17_700).step_by(300) {
            let index = key as usize;
            rows[index] = row(2 * key, 1);
            rows.remove(index + 100);
            rows.insert(index + 200, row(2 * (key + 200) + 1, 0));
        }
        let (second, patch_bytes) = back_up(&bucket, DAY_S, &first, &rows);
        assert!(patch_bytes < full_bytes / 100, "{patch_bytes} of {full_bytes}");
        assert_eq!(back_up(&bucket, 2 * DAY_S, &second, &rows).1, 0);

        let (third, _) = back_up(&bucket, BASE_AGE_MAX_S, &second, &rows);
        assert!(third.segments.iter().all(|segment| segment.patch.is_none()));
    }
}
