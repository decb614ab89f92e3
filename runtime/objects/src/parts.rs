//! Splits values into parts, each in its own row, if they are too large for one database row or do not fit in
//! their call's batch.
//!
//! ```text
//! value key                           empty: preserves the key's position in scans
//! 0x0f, 0x02, ID, number (2 bytes)    a part
//! 0x0f, 0x03, value key               manifest: the ID of its parts, and the value's size (4 bytes)
//! 0x0f, 0x04, ID                      orphan marker: the number of unreferenced parts (2 bytes)
//! ```
//!
//! An ID is 16 random bytes, because restored rows bring IDs from another cluster. Integers are big-endian.
//! Rule 38 of the protocol defines the order of the writes.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use shardloom_protocol::batch::large_row_bytes;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::expiry::EXPIRY;
use crate::rows::{AuxiliaryKind, RowKind};
use crate::state::{StateError, StateView, Write};

/// The size of a part, which is also the maximum size of an unsplit value.
pub const PART_BYTES: usize = 48 << 10;
/// Maximum bytes of keys and values in a call's own batch before values are split. A log entry holds 1 MiB.
/// The remainder is for the reply and for rows that the server adds.
pub const UNSPLIT_BYTES_MAX: usize = 896 << 10;
/// The overhead that a split value adds to the call's batch, excluding a second copy of its key. Values no
/// larger than the overhead are not split.
const MANIFEST_OVERHEAD_BYTES: usize = 64;
/// Bytes of parts per batch. The next batch is written only after this one commits, so a small write waits
/// for at most this much.
const BATCH_BYTES: usize = 2 * PART_BYTES;

/// Maximum number of orphaned values to remove at the start of an epoch. This is more than all concurrent
/// calls can write.
const ORPHANS_MAX: usize = 10_000;

const PART: u8 = AuxiliaryKind::Part as u8;
const MANIFEST: u8 = AuxiliaryKind::PartsManifest as u8;
const ORPHAN: u8 = AuxiliaryKind::OrphanMarker as u8;
const ID_BYTES: usize = 16;

/// The ID shared by all parts of one value.
pub type PartsId = [u8; ID_BYTES];

/// The parts of one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parts {
    id: PartsId,
    count: u16,
}

/// A call's writes, split so that each batch is within its limits.
#[derive(Debug, Default)]
pub struct SplitWrites {
    /// The split values and their parts, which are logged first.
    pub values: Vec<(Parts, Bytes)>,
    /// The call's own batch.
    pub writes: Vec<Write>,
    /// Parts that are unreferenced after the call's batch.
    pub replaced: Vec<Parts>,
}

/// One log batch of a call that writes split values.
#[derive(Debug)]
pub enum SplitBatch {
    /// A batch of parts. It must commit before the next batch is written.
    Parts(Vec<Write>),
    /// The call's own batch.
    Call(Vec<Write>),
}

impl SplitWrites {
    /// Returns the batches in log order (rule 38). The replaced parts are removed afterwards.
    pub fn batches(&self, rules: impl Rules) -> Vec<SplitBatch> {
        let rows = self.values.iter().flat_map(|(parts, value)| parts.rows(value));
        let is_included =
            |row: &Write| rules.is_enabled(Rule::PartsAreFound) || !row.key.starts_with(&[EXPIRY, ORPHAN]);
        let mut rows = rows.filter(is_included);
        let mut batches: Vec<SplitBatch> =
            std::iter::from_fn(|| next_batch(&mut rows)).map(SplitBatch::Parts).collect();
        let insert_index = if rules.is_enabled(Rule::PartsBeforeValue) { batches.len() } else { 0 };
        batches.insert(insert_index, SplitBatch::Call(self.writes.clone()));
        batches
    }
}

/// Reads a row of the workload's state on the shard.
pub type ReadRow<'a> = dyn Fn(&[u8]) -> Result<Option<Bytes>, StateError> + 'a;

impl Parts {
    fn new(id: PartsId, bytes: usize) -> Parts {
        // 2^16 parts are 3 GiB.
        Parts { id, count: bytes.div_ceil(PART_BYTES) as u16 }
    }

    fn part(&self, number: u16) -> Bytes {
        [&[EXPIRY, PART], &self.id[..], &number.to_be_bytes()].concat().into()
    }

    /// Returns the key of the orphan marker.
    fn orphan_key(&self) -> Bytes {
        [&[EXPIRY, ORPHAN], &self.id[..]].concat().into()
    }

    /// Parses an orphan marker.
    fn from_orphan_row(key: &[u8], value: &[u8]) -> Option<Parts> {
        let id = key.strip_prefix(&[EXPIRY, ORPHAN])?.try_into().ok()?;
        Some(Parts { id, count: u16::from_be_bytes(value.try_into().ok()?) })
    }

    /// Returns the writes of the orphan marker, followed by the value's parts.
    fn rows(&self, value: &Bytes) -> Vec<Write> {
        let part = |number: u16| {
            let start = usize::from(number) * PART_BYTES;
            let part = value.slice(start..value.len().min(start + PART_BYTES));
            Write { key: self.part(number), value: Some(part) }
        };
        std::iter::once(self.mark_orphaned()).chain((0..self.count).map(part)).collect()
    }

    /// Returns the removals of the parts and their orphan marker.
    pub fn removal(&self) -> Vec<Write> {
        let keys = (0..self.count).map(|number| self.part(number)).chain([self.orphan_key()]);
        keys.map(|key| Write { key, value: None }).collect()
    }

    fn mark_orphaned(&self) -> Write {
        Write { key: self.orphan_key(), value: Some(Bytes::copy_from_slice(&self.count.to_be_bytes())) }
    }
}

/// Lists the unreferenced parts, which the shard's next owner removes.
pub fn orphans(view: &dyn StateView) -> Result<Vec<Parts>, StateError> {
    let rows = view.scan(&[EXPIRY, ORPHAN], Some(&[EXPIRY, ORPHAN + 1]), ORPHANS_MAX, usize::MAX)?;
    Ok(rows.iter().filter_map(|(key, value)| Parts::from_orphan_row(key, value)).collect())
}

/// Returns the range of the manifests for the value keys `first..=last`.
pub fn manifest_range(first: &[u8], last: &[u8]) -> (Bytes, Bytes) {
    (manifest_key(first), [&[EXPIRY, MANIFEST], last, &[0]].concat().into())
}

/// Whether a row is a guest's value.
pub fn is_value(key: &[u8]) -> bool {
    RowKind::from_row(key).is_some_and(RowKind::is_value)
}

/// Returns the key of the value that a manifest row belongs to, or `None` for any other row.
pub(crate) fn parse_manifest_key(row: &[u8]) -> Option<&[u8]> {
    row.strip_prefix(&[EXPIRY, MANIFEST])
}

/// Returns the ID in the key of a part's row.
pub(crate) fn id_of_part(row: &[u8]) -> Option<PartsId> {
    row.strip_prefix(&[EXPIRY, PART])?.first_chunk().copied()
}

/// Returns the ID of the parts that a manifest references.
pub(crate) fn id_in_manifest(manifest: &[u8]) -> Result<PartsId, StateError> {
    Ok(parse_manifest(manifest)?.0.id)
}

/// Returns the size of the value that a manifest references.
pub(crate) fn size_in_manifest(manifest: &[u8]) -> Result<usize, StateError> {
    Ok(parse_manifest(manifest)?.1)
}

/// Returns the common prefix of the rows of a value's parts.
pub(crate) fn part_prefix(id: PartsId) -> Bytes {
    [&[EXPIRY, PART], &id[..]].concat().into()
}

pub(crate) fn encode_manifest(id: PartsId, bytes: usize) -> Bytes {
    [&id[..], &(bytes as u32).to_be_bytes()].concat().into()
}

/// Returns the row key of a value's manifest.
pub(crate) fn manifest_key(key: &[u8]) -> Bytes {
    [&[EXPIRY, MANIFEST], key].concat().into()
}

/// Reads a value whose own row is empty, reassembling it from its parts. Fails if a part is missing.
pub fn read_split_value(read_row: &ReadRow<'_>, key: &[u8]) -> Result<Option<Bytes>, StateError> {
    let manifest = manifest_key(key);
    let mut expected = read_row(&manifest)?;
    // A reader that is not serialized with calls can race with an overwrite. Retry if the manifest changed.
    loop {
        let value = match &expected {
            Some(manifest) => assemble(read_row, manifest)?,
            None => read_row(key)?,
        };
        let now = read_row(&manifest)?;
        match value {
            value if now == expected && (value.is_some() || expected.is_none()) => return Ok(value),
            None if now == expected => return Err(StateError::new("part of a large value is missing")),
            _ => expected = now,
        }
    }
}

/// Reassembles the value that a manifest references, or returns `None` if a part is missing.
fn assemble(read_row: &ReadRow<'_>, manifest: &[u8]) -> Result<Option<Bytes>, StateError> {
    let (parts, bytes) = parse_manifest(manifest)?;
    let mut value = BytesMut::with_capacity(bytes);
    for number in 0..parts.count {
        let Some(part) = read_row(&parts.part(number))? else { return Ok(None) };
        value.put_slice(&part);
    }
    Ok(Some(value.freeze()))
}

fn parse_manifest(manifest: &[u8]) -> Result<(Parts, usize), StateError> {
    let fields = manifest.split_first_chunk::<ID_BYTES>().and_then(|(id, bytes)| {
        let bytes = u32::from_be_bytes(bytes.try_into().ok()?) as usize;
        Some((Parts::new(*id, bytes), bytes))
    });
    fields.ok_or_else(|| StateError::new("the index row of a large value is corrupt"))
}

/// Whether a call's writes fit in a batch of `bytes_max` without splitting.
pub fn fit(writes: &[Write], bytes_max: usize) -> bool {
    entry_bytes(writes) <= bytes_max
        && writes.iter().all(|write| !is_value(&write.key) || value_bytes(write) <= PART_BYTES)
}

/// Takes the next batch from rows that write or remove parts.
pub fn next_batch(rows: &mut impl Iterator<Item = Write>) -> Option<Vec<Write>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(row) = rows.next()
    {
        bytes += row.key.len() + value_bytes(&row);
        batch.push(row);
    }
    Some(batch).filter(|batch| !batch.is_empty())
}

fn value_bytes(write: &Write) -> usize {
    write.value.as_ref().map_or(0, Bytes::len)
}

/// Returns the total size of the keys and values in `writes`.
pub fn total_bytes(writes: &[Write]) -> usize {
    writes.iter().map(|write| write.key.len() + value_bytes(write)).sum()
}

/// Like [`total_bytes`], but omits the large rows of messages, which have a separate limit.
fn entry_bytes(writes: &[Write]) -> usize {
    let large_rows = writes.iter().map(|write| large_row_bytes(&write.key, write.value.as_ref()));
    total_bytes(writes) - large_rows.sum::<usize>()
}

/// Splits the largest values into parts until the rest fits in the call's own batch. `ids` must return random
/// IDs.
pub fn split_values(
    read_row: &ReadRow<'_>,
    mut writes: Vec<Write>,
    ids: impl Fn() -> Result<PartsId, StateError>,
) -> Result<SplitWrites, StateError> {
    let (mut manifests, mut replaced) = (BTreeMap::new(), Vec::new());
    for write in writes.iter().filter(|write| is_value(&write.key)) {
        let manifest = manifest_key(&write.key);
        if let Some(before) = read_row(&manifest)? {
            replaced.push(parse_manifest(&before)?.0);
            manifests.insert(manifest, None);
        }
    }
    let mut values = Vec::new();
    let mut remaining_bytes = entry_bytes(&writes)
        + manifests.keys().map(|manifest| manifest.len() + MANIFEST_OVERHEAD_BYTES).sum::<usize>();
    let mut largest: Vec<usize> = (0..writes.len())
        .filter(|index| {
            is_value(&writes[*index].key)
                && value_bytes(&writes[*index]) > writes[*index].key.len() + MANIFEST_OVERHEAD_BYTES
        })
        .collect();
    largest.sort_by_key(|index| std::cmp::Reverse(value_bytes(&writes[*index])));
    for index in largest {
        let write = &mut writes[index];
        let bytes = value_bytes(write);
        if bytes <= PART_BYTES && remaining_bytes <= UNSPLIT_BYTES_MAX {
            break;
        }
        let Some(value) = write.value.replace(Bytes::new()) else { continue };
        let parts = Parts::new(ids()?, bytes);
        remaining_bytes = remaining_bytes - bytes + write.key.len() + MANIFEST_OVERHEAD_BYTES;
        manifests.insert(manifest_key(&write.key), Some(encode_manifest(parts.id, bytes)));
        values.push((parts, value));
    }
    writes.extend(manifests.into_iter().map(|(key, value)| Write { key, value }));
    writes.extend(replaced.iter().map(Parts::mark_orphaned));
    writes.extend(values.iter().map(|(parts, _)| Write { key: parts.orphan_key(), value: None }));
    Ok(SplitWrites { values, writes, replaced })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    type Rows = BTreeMap<Bytes, Bytes>;

    fn apply(rows: &mut Rows, writes: &[Write]) {
        for Write { key, value } in writes {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
    }

    fn read(rows: &Rows) -> impl Fn(&[u8]) -> Result<Option<Bytes>, StateError> + '_ {
        |key| Ok(rows.get(key).cloned())
    }

    /// Returns the values as guests see them.
    fn visible_values(rows: &Rows) -> Rows {
        let values = rows.keys().filter(|key| is_value(key));
        values.map(|key| (key.clone(), read_split_value(&read(rows), key).unwrap().unwrap())).collect()
    }

    /// Returns the batches for a call's writes, in order.
    fn batches(rows: &Rows, writes: &[Write], next: &Cell<u8>) -> Vec<Vec<Write>> {
        let id = || Ok([next.replace(next.get() + 1); ID_BYTES]);
        let SplitWrites { values, writes, replaced } =
            split_values(&read(rows), writes.to_vec(), id).unwrap();
        assert!(fit(&writes, UNSPLIT_BYTES_MAX), "the last batch must be within the limits");
        let parts: Vec<Write> = values.iter().flat_map(|(parts, value)| parts.rows(value)).collect();
        let parts = parts.chunks(3).map(<[Write]>::to_vec);
        parts.chain([writes]).chain(replaced.iter().map(Parts::removal)).collect()
    }

    /// Removes orphaned parts, as the next epoch does before its first call.
    fn remove_orphans(rows: &mut Rows) {
        let orphan_rows = orphans(&crate::memory::MemoryState(rows.clone())).unwrap();
        orphan_rows.iter().for_each(|parts| apply(rows, &parts.removal()));
    }

    fn set(key: &'static str, byte: u8, bytes: usize) -> Write {
        Write { key: key.into(), value: Some(vec![byte; bytes].into()) }
    }

    #[test]
    fn row_format_is_stable() {
        let (next, mut rows) = (Cell::new(7), Rows::new());
        for batch in batches(&rows, &[set("\0k", b'v', PART_BYTES + 1)], &next) {
            apply(&mut rows, &batch);
        }
        let id = [7; ID_BYTES];
        let manifest = [&id[..], &[0, 0, 0xc0, 1]].concat();
        let expected = [
            ([&b"\x0f\x02"[..], &id, &[0, 0]].concat(), vec![b'v'; PART_BYTES]),
            ([&b"\x0f\x02"[..], &id, &[0, 1]].concat(), b"v".to_vec()),
            (b"\x0f\x03\0k".to_vec(), manifest),
            (b"\0k".to_vec(), Vec::new()),
        ];
        assert_eq!(rows, expected.map(|(key, value)| (key.into(), value.into())).into());
        assert_eq!(
            Parts::new(id, 1).mark_orphaned(),
            Write { key: [&b"\x0f\x04"[..], &id].concat().into(), value: Some(Bytes::from_static(&[0, 1])) }
        );
    }

    #[test]
    fn split_write_is_atomic() {
        let large_writes = ["\0a", "\0b", "\0c", "\0d", "\0e"].map(|key| set(key, b'm', 200 << 10));
        let small: Vec<Write> = (0..900_u32)
            .map(|number| Write {
                key: [&[0], &number.to_be_bytes()[..]].concat().into(),
                value: Some(vec![b's'; 1_100].into()),
            })
            .collect();
        let calls = [
            vec![set("\0a", b'1', 3 * PART_BYTES), set("\0b", b'1', 5)],
            vec![set("\0a", b'2', 8 << 20), set("\0b", b'2', PART_BYTES)],
            vec![set("\0a", b'3', 0)],
            large_writes.to_vec(),
            small,
            vec![Write { key: "\0a".into(), value: None }, set("\0c", b'4', PART_BYTES + 1)],
        ];
        let (next, mut rows) = (Cell::new(0), Rows::new());
        for call in calls {
            let batches = batches(&rows, &call, &next);
            let (before, mut after) = (visible_values(&rows), visible_values(&rows));
            apply(&mut after, &call);
            for end in 0..=batches.len() {
                let mut rows = rows.clone();
                batches[..end].iter().for_each(|batch| apply(&mut rows, batch));
                remove_orphans(&mut rows);
                let now = visible_values(&rows);
                assert!(
                    now == if end == batches.len() || now == after { after.clone() } else { before.clone() }
                );
                let parts = rows.keys().filter(|key| key.starts_with(&[EXPIRY, PART])).count();
                let large_values = now.values().filter(|value| value.len() > PART_BYTES);
                let parts_min: usize = large_values.map(|value| value.len().div_ceil(PART_BYTES)).sum();
                assert!(
                    parts >= parts_min && parts <= parts_min + now.len(),
                    "{parts} parts, {parts_min} are needed"
                );
                assert!(!rows.keys().any(|key| key.starts_with(&[EXPIRY, ORPHAN])));
            }
            batches.iter().for_each(|batch| apply(&mut rows, batch));
            assert!(visible_values(&rows) == after);
        }
    }

    #[test]
    fn small_values_are_not_split() {
        let writes = [set("\0a", b'1', PART_BYTES), set("\0b", b'1', 5)];
        assert!(fit(&writes, UNSPLIT_BYTES_MAX));
        let split = split_values(&read(&Rows::new()), writes.to_vec(), || unreachable!()).unwrap();
        assert_eq!((split.writes, split.values, split.replaced), (writes.to_vec(), vec![], vec![]));
    }

    #[test]
    fn thousand_values_of_any_size_fit() {
        for bytes in [100, 850, 1_000, 1_100, 8_000] {
            let row =
                |number| Write { key: format!("\0{number:050}").into(), value: Some(vec![0; bytes].into()) };
            let split =
                split_values(&read(&Rows::new()), (0..1_000).map(row).collect(), || Ok([0; ID_BYTES]));
            assert!(fit(&split.unwrap().writes, UNSPLIT_BYTES_MAX), "{bytes}");
        }
    }
}
