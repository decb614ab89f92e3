//! Writes a backup to a bucket, and reuses the blobs of the previous backup.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{Read, Seek};

use anyhow::Context;
use parking_lot::Mutex;
use shardloom_api::calendar;
use shardloom_objects::in_flight::DeliveryMarks;
use shardloom_objects::messages::sender_of_mark;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::shard_file::{decode_rows, encode_rows};
use shardloom_sharding::ids::{ShardId, Tail};

use super::blob::{self, Blob};
use super::client::Bucket;
use super::index::{self, BackupIndex, ShardLayout};
use super::marker::{self, UploadMarker};
use super::messages::{MessageRow, PendingMessages};
use super::scratch::ScratchFile;
use super::segments::{BlobWriter, SegmentWriter};
use crate::bucket_url::BackupId;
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

/// A backup in progress. Dropping it removes its marker.
pub struct BucketUpload<'a> {
    blobs: BlobWriter<'a>,
    mode: BackupMode,
    previous: Option<BackupIndex>,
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
    /// Chooses the previous backup, and protects its blobs from pruning.
    pub fn start(bucket: &'a Bucket, mode: BackupMode) -> anyhow::Result<BucketUpload<'a>> {
        let scratch = ScratchFile::create()?;
        let newest = index::list(bucket)?.pop();
        // The new backup must sort last, even if another machine's clock was ahead.
        let unix_s = (calendar::now_unix_ms() / 1_000).max(newest.map_or(0, |newest| newest.unix_s + 1));
        let id = BackupId::generate(unix_s)?;
        let previous = match newest.filter(|_| mode == BackupMode::Incremental) {
            Some(newest) => fetch_previous(bucket, newest)?,
            None => None,
        };
        let reuses = previous.iter().flat_map(BackupIndex::blobs).map(|blob| blob.backup).collect();
        UploadMarker { reuses }.write(bucket, id)?;
        let blobs = BlobWriter { bucket, id, reusable: HashMap::new() };
        let mut upload = BucketUpload { blobs, mode, previous: None, scratch, attempt: Mutex::default() };
        // If the previous backup still exists, every prune that deletes it will see the marker.
        if let (Some(previous), Some(newest)) = (previous, newest)
            && index::list(bucket)?.contains(&newest)
        {
            let stored = bucket.list(blob::DIRECTORY)?.into_iter().map(|object| (object.key, object.bytes));
            let stored: HashMap<String, u64> = stored.collect();
            let intact = previous.blobs().filter(|blob| stored.get(&blob.key()) == Some(&blob.bytes));
            upload.blobs.reusable = intact.map(|blob| (blob.sha256, *blob)).collect();
            upload.previous = Some(previous);
        }
        Ok(upload)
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

    /// Saves a shard. `download` returns the shard file, or `None` if the log still ends at the given tail.
    pub fn save_shard(
        &self,
        shard: u32,
        download: impl FnOnce(Option<Tail>) -> anyhow::Result<Option<File>>,
    ) -> anyhow::Result<ShardEntry> {
        let reusable = self.reusable_shard(shard);
        if let Some(mut file) = download(reusable.map(|(entry, _)| entry.tail()))? {
            file.rewind()?;
            return self.store_shard(shard, file);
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

    /// Completes the backup by writing its index.
    pub fn finish(&self, manifest: &BackupManifest) -> anyhow::Result<()> {
        let attempt = self.attempt.lock();
        let bucket = self.blobs.bucket;
        let id = self.id();
        let index = BackupIndex {
            format: index::FORMAT,
            generation: attempt.generation,
            manifest: manifest.clone(),
            components: attempt.components.clone(),
            shards: attempt.shards.values().cloned().collect(),
        };
        marker::ensure_present(bucket, id)?;
        bucket.put(&index::key(id), serde_json::to_vec(&index)?)?;
        // A prune that deletes the marker after this check will see the index.
        marker::ensure_present(bucket, id).inspect_err(|_| drop(bucket.delete([index::key(id)])))
    }

    /// Returns the shard in the previous backup, if it is valid as long as its log position is the same.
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
    fn store_shard(&self, shard: u32, file: impl Read) -> anyhow::Result<ShardEntry> {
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
        let layout = ShardLayout { segments: segments.finish()?, marks, messages: None };
        let file = FileEntry { file: BackupDir::shard_file(shard), bytes, sha256: layout.digest()? };
        let mut attempt = self.attempt.lock();
        attempt.shards.insert(shard, layout);
        if !messages.oldest.is_empty() {
            attempt.messages.insert(shard, messages);
        }
        Ok(ShardEntry { shard, file, rows, stamp: header.tail.stamp.0, position: header.tail.position.0 })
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
        let _ = self.blobs.bucket.delete([marker::key(self.id())]);
    }
}

#[cfg(test)]
mod tests {
    use shardloom_objects::messages::Channel;
    use shardloom_protocol::shard_file::{ShardFileEncoder, ShardFileHeader, StateRow};
    use shardloom_sharding::ids::{Epoch, Position};

    use super::*;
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
    fn discarded_upload_cannot_complete() {
        let bucket = Bucket::in_memory();
        let upload = BucketUpload::start(&bucket, BackupMode::Incremental).unwrap();
        bucket.delete([marker::key(upload.id())]).unwrap();
        assert!(upload.finish(&BackupManifest::new("c".into(), 0, 1)).is_err());
        assert_eq!(index::list(&bucket).unwrap(), []);
    }
}
