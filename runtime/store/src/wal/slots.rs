//! Registers for the log's internal use.

use bytes::Bytes;
use shardloom_sharding::ids::Boot;

use super::format::u64_at;
use super::index::WalIndex;
use super::record::{DiskRecord, RecordKind};

/// The first register slot that is reserved for the log itself.
pub const FIRST_RESERVED_SLOT: u64 = 1 << 63;

/// The number of times the log has been opened.
pub(crate) const SLOT_BOOT: u64 = FIRST_RESERVED_SLOT;
/// The oldest segment that is still needed.
pub(crate) const SLOT_OLDEST_SEGMENT: u64 = FIRST_RESERVED_SLOT + 1;

/// The number of the first segment of a log.
pub(crate) const FIRST_SEGMENT: u32 = 1;

pub(crate) fn boot(index: &WalIndex) -> Boot {
    Boot(read_u64(index, SLOT_BOOT).unwrap_or(0))
}

pub(crate) fn boot_record(boot: Boot) -> DiskRecord {
    set_record(SLOT_BOOT, boot.0)
}

pub(crate) fn oldest_segment(index: &WalIndex) -> u32 {
    let segment = read_u64(index, SLOT_OLDEST_SEGMENT).and_then(|segment| u32::try_from(segment).ok());
    segment.unwrap_or(FIRST_SEGMENT)
}

pub(crate) fn oldest_segment_record(segment: u32) -> DiskRecord {
    set_record(SLOT_OLDEST_SEGMENT, u64::from(segment))
}

fn read_u64(index: &WalIndex, slot: u64) -> Option<u64> {
    index.register(slot).filter(|value| value.len() == 8).map(|value| u64_at(&value, 0))
}

fn set_record(slot: u64, number: u64) -> DiskRecord {
    DiskRecord {
        kind: RecordKind::Set,
        key: slot,
        index: 0,
        payload: Bytes::copy_from_slice(&number.to_le_bytes()),
    }
}
