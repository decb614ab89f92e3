//! Sent messages in a backup: finds those in flight, and removes those that were already delivered.

use std::io::{BufWriter, Write};

use bytes::Bytes;
use shardloom_objects::in_flight::{DeliveryMarks, OutgoingMessage};
use shardloom_protocol::shard_file::{ShardFileEncoder, ShardFileHeader, StateRow};
use shardloom_sharding::ids::ShardId;

use crate::dir::BackupDir;
use crate::files::BackupFiles;
use crate::manifest::{FileEntry, ShardEntry};
use crate::parallel::map_shards;

/// Returns the messages that were in flight to an object, as rows of its extract.
pub fn in_flight_to(
    files: &dyn BackupFiles,
    shards: &[ShardEntry],
    workload: &str,
    key: &str,
) -> anyhow::Result<Vec<(Bytes, Bytes)>> {
    let mut candidates = Vec::new();
    for entry in shards {
        files.rows(entry, &mut |row| {
            if let Some(message) = outgoing(entry.shard, &row)?
                && let Some(extracted) = message.extract_row(workload, key, &row.value)?
            {
                candidates.push((message, extracted));
            }
            Ok(())
        })?;
    }
    let marks = read_marks(files, shards, candidates.iter().map(|(message, _)| message))?;
    Ok(candidates
        .into_iter()
        .filter(|(message, _)| !marks.is_delivered(message))
        .map(|(_, row)| row)
        .collect())
}

/// Removes the senders' copies of messages that their receivers in this backup have already accepted. A
/// restore would drop them as duplicates, and they may contain the data of an object that was erased since.
pub fn remove_delivered(directory: &BackupDir, shards: &[ShardEntry]) -> anyhow::Result<Vec<ShardEntry>> {
    let oldest = oldest_per_channel(directory, shards)?;
    let marks = read_marks(directory, shards, oldest.iter().flatten())?;
    map_shards(shards.iter().zip(&oldest), |(entry, oldest)| {
        // A channel's rows are sorted by name, so if any of them is delivered, the first one is.
        if oldest.iter().any(|message| marks.is_delivered(message)) {
            rewrite(directory, entry, &marks)
        } else {
            Ok(entry.clone())
        }
    })
}

/// Reads the delivery marks of all channels that have messages.
pub fn delivery_marks(files: &dyn BackupFiles, shards: &[ShardEntry]) -> anyhow::Result<DeliveryMarks> {
    read_marks(files, shards, oldest_per_channel(files, shards)?.iter().flatten())
}

/// Returns the first message of each channel, by sending shard.
fn oldest_per_channel(
    files: &dyn BackupFiles,
    shards: &[ShardEntry],
) -> anyhow::Result<Vec<Vec<OutgoingMessage>>> {
    map_shards(shards, |entry| {
        let mut oldest: Vec<OutgoingMessage> = Vec::new();
        files.rows(entry, &mut |row| {
            let is_first =
                |message: &OutgoingMessage| oldest.last().is_none_or(|last| !last.shares_channel(message));
            let first = outgoing(entry.shard, &row)?.filter(is_first);
            oldest.extend(first);
            Ok(())
        })?;
        Ok(oldest)
    })
}

/// Parses a row of `shard`, if it is an outgoing message.
pub fn outgoing(shard: u32, row: &StateRow) -> anyhow::Result<Option<OutgoingMessage>> {
    let (workload, key) = row.split_key()?;
    Ok(OutgoingMessage::parse(ShardId(shard), workload, &key))
}

fn read_marks<'a>(
    files: &dyn BackupFiles,
    shards: &[ShardEntry],
    messages: impl IntoIterator<Item = &'a OutgoingMessage>,
) -> anyhow::Result<DeliveryMarks> {
    let mut marks = DeliveryMarks::for_messages(messages);
    let receivers = marks.shards();
    for entry in shards.iter().filter(|entry| receivers.contains(&ShardId(entry.shard))) {
        files.rows(entry, &mut |row| {
            let (workload, key) = row.split_key()?;
            marks.add_row(ShardId(entry.shard), workload, key, &row.value);
            Ok(())
        })?;
    }
    Ok(marks)
}

/// Replaces a shard's file with a copy that omits the delivered messages.
fn rewrite(directory: &BackupDir, entry: &ShardEntry, marks: &DeliveryMarks) -> anyhow::Result<ShardEntry> {
    let (draft, rows) = directory.write(format!("{}.new", entry.file.file), |file| {
        let (mut file, mut encoder, mut rows) = (BufWriter::new(file), ShardFileEncoder::default(), 0);
        let tail = entry.tail();
        file.write_all(&encoder.header(&ShardFileHeader { shard: ShardId(entry.shard), tail }))?;
        directory.rows(entry, &mut |row| {
            if !outgoing(entry.shard, &row)?.is_some_and(|message| marks.is_delivered(&message)) {
                file.write_all(&encoder.rows(&[row])?)?;
                rows += 1;
            }
            Ok(())
        })?;
        file.write_all(&encoder.finish())?;
        file.flush()?;
        Ok(rows)
    })?;
    directory.rename(&draft.file, &entry.file.file)?;
    Ok(ShardEntry { file: FileEntry { file: entry.file.file.clone(), ..draft }, rows, ..entry.clone() })
}

#[cfg(test)]
pub(crate) mod tests {
    use shardloom_objects::messages::{Channel, InboxMessage, RETAINED, SentMessage, decode, encode};
    use shardloom_sharding::ids::{Epoch, Position, Tail};
    use shardloom_sharding::messages::MessageName;
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;

    pub(crate) fn name(position: u64) -> MessageName {
        MessageName::new(AllRules, Epoch(1), Position(position), 0)
    }

    /// Returns a message from shard 0 to shard 1 that is retained for a backup.
    pub(crate) fn retained(position: u64, to: &str) -> StateRow {
        let row = Channel { workload: "w", shard: ShardId(1), origin: 0 }.row(name(position));
        let (from, method, body) = ("till".into(), "add".into(), position.to_string().into());
        let value = encode(&SentMessage { from, to: to.into(), method, body, known: 0 }).unwrap();
        StateRow::new("w", &[&[RETAINED], &row[1..]].concat(), value.into())
    }

    fn save(directory: &BackupDir, shard: u32, rows: &[StateRow]) -> ShardEntry {
        let mut encoder = ShardFileEncoder::default();
        let tail = Tail { stamp: Epoch(1), position: Position(9) };
        let header = encoder.header(&ShardFileHeader { shard: ShardId(shard), tail });
        let bytes = [header, encoder.rows(rows).unwrap(), encoder.finish()].concat();
        let (file, ()) =
            directory.write(BackupDir::shard_file(shard), |file| Ok(file.write_all(&bytes)?)).unwrap();
        ShardEntry { shard, file, rows: rows.len() as u64, stamp: 1, position: 9, etag: None }
    }

    #[test]
    fn keeps_only_messages_in_flight() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = BackupDir::create(temporary.path()).unwrap();
        let value = StateRow::new("w", b"\x10till\0\0balance", "1".into());
        let sender = [retained(1, "ada"), retained(2, "ada"), retained(3, "bob"), value];
        let mark = Channel { workload: "w", shard: ShardId(0), origin: 0 }.mark();
        let receiver = [StateRow::new("w", &mark, name(1).to_bytes().to_vec().into())];
        let shards = [save(&directory, 0, &sender), save(&directory, 1, &receiver)];

        let in_flight = in_flight_to(&directory, &shards, "w", "ada").unwrap();
        let bodies: Vec<Bytes> =
            in_flight.iter().map(|(_, value)| decode::<InboxMessage>(value).unwrap().body).collect();
        assert_eq!(bodies, ["2"]);

        let shards = remove_delivered(&directory, &shards).unwrap();
        for (entry, expected) in shards.iter().zip([&sender[1..], &receiver[..]]) {
            directory.check(&entry.file).unwrap();
            let mut rows = Vec::new();
            let mut collect = |row| {
                rows.push(row);
                Ok(())
            };
            directory.rows(entry, &mut collect).unwrap();
            assert_eq!(rows, expected);
        }
        assert_eq!(std::fs::read_dir(temporary.path().join("shards")).unwrap().count(), 2);
    }
}
