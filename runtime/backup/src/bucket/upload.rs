//! Writes a backup to a bucket, and reuses the blobs of the previous backup.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{Read, Seek};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use shardloom_api::calendar;
use shardloom_objects::in_flight::DeliveryMarks;
use shardloom_objects::messages::sender_of_mark;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::shard_file::{decode_rows, encode_rows};
use shardloom_sharding::ids::ShardId;

use super::blob::{self, Blob};
use super::client::Bucket;
use super::index::{self, BackupIndex, DatedId, ShardLayout};
use super::marker::{Phase, UploadMarker};
use super::messages::{MessageRow, PendingMessages};
use super::scratch::ScratchFile;
use super::segments::{BlobWriter, SegmentWriter};
use crate::bucket_url::BackupId;
use crate::checksum;
use crate::dir::{BackupDir, ShardReader};
use crate::manifest::{BackupManifest, FileEntry, ShardEntry};
use crate::parallel::map_shards;
use crate::sent_messages::outgoing;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BackupMode {
    Incremental,
    /// Reuses nothing.
    Full,
}

/// A shard file from the cluster.
pub struct ShardDownload {
    pub file: File,
    pub etag: Option<String>,
}

/// A backup in progress. If it fails after uploading data, its marker stays, so that the next one can reuse
/// that data.
pub struct BucketUpload<'a> {
    blobs: BlobWriter<'a>,
    mode: BackupMode,
    previous: Option<BackupIndex>,
    /// The earlier backups whose blobs the marker protects.
    reuses: BTreeSet<BackupId>,
    /// Holds the outgoing messages of all shards.
    scratch: ScratchFile,
    attempt: Mutex<UploadAttempt>,
}

/// The results of one pass over the shards.
#[derive(Default)]
struct UploadAttempt {
    generation: Digest,
    shards: BTreeMap<u32, ShardLayout>,
    messages: BTreeMap<u32, PendingMessages>,
    components: Vec<Blob>,
    shards_reused: u32,
}

impl<'a> BucketUpload<'a> {
    /// Chooses the blobs to reuse, and protects them from pruning.
    pub fn start(bucket: &'a Bucket, mode: BackupMode) -> anyhow::Result<BucketUpload<'a>> {
        let scratch = ScratchFile::create()?;
        // Markers first, because a backup writes its index before it deletes them.
        let markers = Phase::Upload.list(bucket)?.into_iter().chain(Phase::Commit.list(bucket)?);
        let indexes = index::list_dated(bucket)?;
        let earlier = markers.map(|(id, written)| DatedId::new(id, written)).chain(indexes.iter().copied());
        // The new backup must sort last, even after unfinished ones or if another machine's clock was ahead.
        let unix_s =
            (calendar::now_unix_ms() / 1_000).max(earlier.max().map_or(0, |newest| newest.unix_s + 1));
        let id = BackupId::generate(unix_s)?;
        let mut previous = None;
        let mut interrupted = BTreeSet::new();
        if mode == BackupMode::Incremental {
            if let Some(newest) = indexes.last() {
                previous = fetch_previous(bucket, newest.id)?.map(|index| (newest.id, index));
            }
            interrupted.extend(Phase::Upload.list(bucket)?.into_keys());
            interrupted.retain(|id| indexes.iter().all(|dated| dated.id != *id));
        }
        let uploaders = previous.iter().flat_map(|(_, index)| index.blobs()).map(|blob| blob.backup);
        let reuses: BTreeSet<BackupId> = uploaders.chain(interrupted.iter().copied()).collect();
        Phase::Upload.write(bucket, id, &UploadMarker { reuses: reuses.clone(), cluster: None })?;
        let blobs = BlobWriter { bucket, id, reusable: HashMap::new(), uploaded: Mutex::default() };
        let mut upload =
            BucketUpload { blobs, mode, previous: None, reuses, scratch, attempt: Mutex::default() };
        if mode == BackupMode::Incremental {
            upload.adopt_blobs(previous, &interrupted)?;
        }
        Ok(upload)
    }

    /// Makes the blobs of other backups available for reuse. If such a backup's index or marker still exists,
    /// every prune that deletes it will see this backup's marker.
    fn adopt_blobs(
        &mut self,
        previous: Option<(BackupId, BackupIndex)>,
        interrupted: &BTreeSet<BackupId>,
    ) -> anyhow::Result<()> {
        let bucket = self.blobs.bucket;
        let indexes = index::list(bucket)?;
        let markers = Phase::Upload.list(bucket)?;
        let stored = blob::list(bucket)?;
        self.previous = previous.filter(|(id, _)| indexes.contains(id)).map(|(_, index)| index);
        let intact =
            self.previous.iter().flat_map(BackupIndex::blobs).filter(|blob| stored.contains_key(blob));
        self.blobs.reusable = intact.map(|blob| (blob.sha256, *blob)).collect();
        // The previous index knows the correct size of its blobs, so it alone decides about them.
        let known: BTreeSet<Digest> =
            self.previous.iter().flat_map(BackupIndex::blobs).map(|blob| blob.sha256).collect();
        let leftovers = stored.keys().filter(|blob| {
            interrupted.contains(&blob.backup)
                && markers.contains_key(&blob.backup)
                && !known.contains(&blob.sha256)
        });
        *self.blobs.uploaded.get_mut() = leftovers.map(|blob| (blob.sha256, *blob)).collect();
        Ok(())
    }

    pub fn bucket(&self) -> &Bucket {
        self.blobs.bucket
    }

    pub fn mode(&self) -> BackupMode {
        self.mode
    }

    pub fn id(&self) -> BackupId {
        self.blobs.id
    }

    /// Returns the number of shards that were not read, because they had not changed.
    pub fn shards_reused(&self) -> u32 {
        self.attempt.lock().shards_reused
    }

    /// Starts a pass over all shards. A whole shard is reused only from a backup of the same `generation`.
    pub fn start_attempt(&self, generation: Digest) {
        *self.attempt.lock() = UploadAttempt { generation, ..UploadAttempt::default() };
    }

    /// Saves a shard. `download` returns the shard file, or `None` if the shard still has the given tag.
    pub fn save_shard(
        &self,
        shard: u32,
        download: impl FnOnce(Option<&str>) -> anyhow::Result<Option<ShardDownload>>,
    ) -> anyhow::Result<ShardEntry> {
        let reusable = self.reusable_shard(shard);
        if let Some(ShardDownload { mut file, etag }) =
            download(reusable.and_then(|(entry, _)| entry.etag.as_deref()))?
        {
            file.rewind()?;
            return Ok(ShardEntry { etag, ..self.store_shard(shard, file)? });
        }
        let (entry, layout) = reusable.with_context(|| format!("the node sent no data for shard {shard}"))?;
        let mut attempt = self.attempt.lock();
        attempt.shards.insert(shard, layout.clone());
        attempt.shards_reused += 1;
        Ok(entry.clone())
    }

    /// Stores the outgoing messages, except those that their receivers in this backup have accepted.
    pub fn remove_delivered(&self, mut shards: Vec<ShardEntry>) -> anyhow::Result<Vec<ShardEntry>> {
        let attempt = &mut *self.attempt.lock();
        let marks = self.fetch_marks(attempt)?;
        let stored = map_shards(&attempt.messages, |(shard, messages)| {
            Ok((*shard, messages.store_in_flight(*shard, &self.scratch, &marks, &self.blobs)?))
        })?;
        for (shard, messages) in stored {
            let (entry, layout) = (&mut shards[shard as usize], attempt.shards.entry(shard).or_default());
            layout.messages = Some(messages.blobs);
            entry.rows += messages.rows;
            entry.file.bytes += messages.bytes;
            entry.file.sha256 = layout.digest()?;
        }
        Ok(shards)
    }

    pub fn save_component(&self, sha256: Digest, bytes: &[u8]) -> anyhow::Result<FileEntry> {
        let blob = self.blobs.store(bytes)?;
        self.attempt.lock().components.push(blob);
        Ok(FileEntry { file: BackupDir::component_file(&sha256), bytes: bytes.len() as u64, sha256 })
    }

    /// Completes the backup by writing its index. That is the commit point, and nothing undoes it.
    pub fn finish(&self, manifest: &BackupManifest) -> anyhow::Result<()> {
        let attempt = self.attempt.lock();
        let bucket = self.blobs.bucket;
        let id = self.id();
        let index = BackupIndex {
            format: manifest.format,
            generation: attempt.generation,
            manifest: manifest.clone(),
            components: attempt.components.clone(),
            shards: attempt.shards.values().cloned().collect(),
        };
        let marker = UploadMarker { reuses: self.reuses.clone(), cluster: Some(manifest.cluster.clone()) };
        Phase::Commit.write(bucket, id, &marker)?;
        // A prune that deletes the upload marker after this check will see the commit marker.
        let is_discarded = Phase::Upload.fetch(bucket, id)?.is_none();
        if !is_discarded {
            bucket.put(&index::key(id), checksum::add(&serde_json::to_vec(&index)?))?;
        }
        // If this fails, a later prune deletes the markers.
        let _ = bucket.delete([Phase::Upload.key(id), Phase::Commit.key(id)]);
        ensure!(
            !is_discarded,
            "a prune discarded this backup because it appeared to be abandoned; run the backup again"
        );
        Ok(())
    }

    /// Returns the shard in the previous backup, if it is valid as long as its entity tag is the same.
    fn reusable_shard(&self, shard: u32) -> Option<(&ShardEntry, &ShardLayout)> {
        let previous =
            self.previous.as_ref().filter(|index| index.generation == self.attempt.lock().generation)?;
        let layout = previous.shards.get(shard as usize)?;
        // Messages must be filtered again, because their receivers may have changed.
        let is_reusable = layout.messages.is_none()
            && layout.blobs().all(|blob| self.blobs.can_reuse(blob))
            && layout.segments.iter().all(|segment| segment.patch.is_none() || self.blobs.can_patch(segment));
        is_reusable.then(|| (&previous.manifest.shards[shard as usize], layout))
    }

    /// Stores a shard file, except for its outgoing messages.
    pub fn store_shard(&self, shard: u32, file: impl Read) -> anyhow::Result<ShardEntry> {
        let previous = self.previous.as_ref().and_then(|index| index.shards.get(shard as usize));
        let mut segments = SegmentWriter::new(&self.blobs, previous.map_or(&[], |layout| &layout.segments));
        let (mut messages, mut marks) = (PendingMessages::default(), Vec::new());
        let (mut rows, mut bytes) = (0, 0);
        let (header, _) = ShardReader::read_file(file, |row| {
            if let Some(message) = outgoing(shard, &row)? {
                return messages.push(&self.scratch, message, MessageRow { offset: rows, row });
            }
            if sender_of_mark(&row.split_key()?.1).is_some() {
                marks.push(row.clone());
            }
            rows += 1;
            bytes += (row.key.len() + row.value.len()) as u64;
            segments.push(row)
        })?;
        messages.flush(&self.scratch)?;
        let marks = (!marks.is_empty()).then(|| self.blobs.store(&encode_rows(&marks)?)).transpose()?;
        let layout = ShardLayout { is_omitted: false, segments: segments.finish()?, marks, messages: None };
        let file = FileEntry { file: BackupDir::shard_file(shard), bytes, sha256: layout.digest()? };
        let mut attempt = self.attempt.lock();
        attempt.shards.insert(shard, layout);
        if !messages.oldest.is_empty() {
            attempt.messages.insert(shard, messages);
        }
        Ok(ShardEntry {
            shard,
            file,
            rows,
            stamp: header.tail.stamp.0,
            position: header.tail.position.0,
            etag: None,
        })
    }

    /// Downloads the delivery marks of all channels that have messages.
    fn fetch_marks(&self, attempt: &UploadAttempt) -> anyhow::Result<DeliveryMarks> {
        let marks = DeliveryMarks::for_messages(attempt.messages.values().flat_map(|shard| &shard.oldest));
        let (receivers, marks) = (marks.shards(), Mutex::new(marks));
        map_shards(receivers, |shard: ShardId| {
            let Some(blob) = attempt.shards.get(&shard.0).and_then(|layout| layout.marks) else {
                return Ok(());
            };
            for row in decode_rows(blob.decode(&blob.download(self.blobs.bucket)?)?)? {
                let (workload, key) = row.split_key()?;
                marks.lock().add_row(shard, workload, key, &row.value);
            }
            Ok(())
        })?;
        Ok(marks.into_inner())
    }
}

/// Downloads the previous backup's index. A damaged index must not block all later backups.
fn fetch_previous(bucket: &Bucket, id: BackupId) -> anyhow::Result<Option<BackupIndex>> {
    let Some(bytes) = bucket.get(&index::key(id))? else { return Ok(None) };
    let warn = |error: &anyhow::Error| {
        bucket.reporter.warn(format!("taking a full backup: {error:#}"));
    };
    Ok(BackupIndex::parse(bucket, id, &bytes).inspect_err(warn).ok())
}

impl Drop for BucketUpload<'_> {
    fn drop(&mut self) {
        // If this fails, a later prune deletes the marker.
        if self.blobs.uploaded.lock().values().all(|blob| blob.backup != self.id()) {
            let _ = self.blobs.bucket.delete([Phase::Upload.key(self.id())]);
        }
    }
}

#[cfg(test)]
mod tests {
    use shardloom_objects::messages::Channel;
    use shardloom_protocol::shard_file::{ShardFileEncoder, ShardFileHeader, StateRow};
    use shardloom_sharding::ids::{Epoch, Position, Tail};

    use super::*;
    use crate::bucket::catalog::ensure_only_application;
    use crate::bucket::download::DownloadedBackup;
    use crate::files::BackupFiles;
    use crate::sent_messages::tests::{name, retained};

    fn store(upload: &BucketUpload<'_>, shard: u32, rows: &[StateRow]) -> ShardEntry {
        let mut encoder = ShardFileEncoder::default();
        let tail = Tail { stamp: Epoch(1), position: Position(9) };
        let header = encoder.header(&ShardFileHeader { shard: ShardId(shard), tail });
        let file = [header, encoder.rows(rows).unwrap(), encoder.finish()].concat();
        upload.store_shard(shard, &file[..]).unwrap()
    }

    #[test]
    fn keeps_messages_in_flight_in_place() {
        let bucket = Bucket::in_memory();
        let value = |workload| StateRow::new(workload, b"\x10till\0\0balance", "1".into());
        let sender = [value("a"), retained(1, "ada"), retained(2, "ada"), value("w"), retained(3, "bob")];
        let mark = Channel { workload: "w", shard: ShardId(0), origin: 0 }.mark();
        let receiver = [StateRow::new("w", &mark, name(1).to_bytes().to_vec().into())];
        let upload = BucketUpload::start(&bucket, BackupMode::Incremental).unwrap();
        let shards = vec![store(&upload, 0, &sender), store(&upload, 1, &receiver)];
        let shards = upload.remove_delivered(shards).unwrap();
        upload.finish(&BackupManifest { shards, ..BackupManifest::new("c".into(), 2, 1) }).unwrap();

        let index = BackupIndex::fetch(&bucket, upload.id()).unwrap().unwrap();
        let (backup, manifest) = DownloadedBackup::fetch(&bucket, index, |_| {}).unwrap();
        let in_flight = [&sender[..1], &sender[2..]].concat();
        for (entry, expected) in manifest.shards.iter().zip([&in_flight[..], &receiver[..]]) {
            let mut rows = Vec::new();
            let mut collect = |row| {
                rows.push(row);
                Ok(())
            };
            backup.rows(entry, &mut collect).unwrap();
            assert_eq!(rows, expected);
        }

        let next = BucketUpload::start(&bucket, BackupMode::Incremental).unwrap();
        assert!(next.reusable_shard(0).is_none() && next.reusable_shard(1).is_some());
        next.start_attempt(Digest([1; 32]));
        assert!(next.reusable_shard(1).is_none());
    }

    #[test]
    fn application_needs_its_own_prefix() {
        let bucket = Bucket::in_memory();
        let mut allowed = Vec::new();
        for application in [Some("shop".to_owned()), None] {
            let manifest = BackupManifest { application, ..BackupManifest::new("c".into(), 0, 1) };
            BucketUpload::start(&bucket, BackupMode::Incremental).unwrap().finish(&manifest).unwrap();
            allowed.push(["shop", "shop@pr"].map(|name| ensure_only_application(&bucket, name).is_ok()));
        }
        assert_eq!(allowed, [[true, false], [false, false]]);
    }

    #[test]
    fn discarded_upload_cannot_complete() {
        let bucket = Bucket::in_memory();
        let upload = BucketUpload::start(&bucket, BackupMode::Incremental).unwrap();
        bucket.delete([Phase::Upload.key(upload.id())]).unwrap();
        assert!(upload.finish(&BackupManifest::new("c".into(), 0, 1)).is_err());
        assert_eq!(index::list(&bucket).unwrap(), []);
    }

    #[test]
    fn unfinished_backups_sort_in_the_order_of_their_starts() {
        let bucket = Bucket::in_memory();
        let uploads = [(); 20].map(|()| BucketUpload::start(&bucket, BackupMode::Full).unwrap());
        assert!(uploads.is_sorted_by_key(BucketUpload::id));
    }

    #[test]
    fn reuses_the_blobs_of_a_failed_backup() {
        let bucket = Bucket::in_memory();
        let rows = [StateRow::new("w", b"\x10ada\0\0plan", "gold".into())];
        for (mode, blobs) in
            [(BackupMode::Incremental, 1), (BackupMode::Incremental, 1), (BackupMode::Full, 2)]
        {
            store(&BucketUpload::start(&bucket, mode).unwrap(), 0, &rows);
            assert_eq!(blob::list(&bucket).unwrap().len(), blobs);
        }
    }
}
