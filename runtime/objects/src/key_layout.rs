//! The key layout of a workload's state on a shard.
//!
//! A guest accesses its state through two interfaces, and neither sees the other's rows:
//!
//! | first byte | followed by | used by |
//! |---|---|---|
//! | `0x00` | the guest's key | `shardloom:shard/store` |
//! | `0x01` | length of the bucket name (1 byte), the name, the guest's key | `wasi:keyvalue` 0.2.0-draft and draft2 |
//! | `0x02` to `0x0f` | idempotency records, [timers](crate::timers), [messages](crate::messages), [TTLs](crate::expiry), and parts of large values | the server; not accessible through these interfaces |
//! | `0x10` | an object's key, `0x00`, and a key as in the first two rows | the object, in object scope |
//!
//! The length prefix separates buckets whose names share a prefix. This layout is part of the on-disk format.

use bytes::{BufMut, Bytes, BytesMut};

use crate::rows::{ERASED, RowKind, WATCHED};

const PLAIN: u8 = RowKind::Value as u8;
const BUCKET: u8 = RowKind::BucketValue as u8;
/// The first byte of timer rows.
pub const TIMERS: u8 = RowKind::Timer as u8;
/// The first byte of outbox rows.
pub const OUTBOX: u8 = RowKind::MessageSent as u8;

/// Maximum size of a bucket name. Its length is encoded in one byte.
pub const BUCKET_NAME_BYTES_MAX: usize = 255;

/// The part of the state that one interface accesses, identified by its key prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySpace(Bytes);

impl KeySpace {
    /// Returns the key space of `shardloom:shard/store`.
    pub fn plain() -> KeySpace {
        KeySpace(Bytes::from_static(&[PLAIN]))
    }

    /// Returns the key space of a `wasi:keyvalue` bucket, or `None` if the name is too long.
    pub fn bucket(name: &str) -> Option<KeySpace> {
        let length = u8::try_from(name.len()).ok()?;
        let mut prefix = BytesMut::with_capacity(2 + name.len());
        prefix.put_u8(BUCKET);
        prefix.put_u8(length);
        prefix.put_slice(name.as_bytes());
        Some(KeySpace(prefix.freeze()))
    }

    /// Returns the key space of a key's timers. The key must not contain a zero byte.
    pub fn timers(key: &str) -> KeySpace {
        let mut prefix = BytesMut::with_capacity(key.len() + 2);
        prefix.put_u8(TIMERS);
        prefix.put_slice(key.as_bytes());
        prefix.put_u8(0);
        KeySpace(prefix.freeze())
    }

    /// Returns the key space of the current call's messages to `workload`, whose name must be at most 255
    /// bytes.
    pub fn outbox(workload: &str) -> KeySpace {
        let mut prefix = BytesMut::with_capacity(workload.len() + 2);
        prefix.put_u8(OUTBOX);
        prefix.put_u8(workload.len() as u8);
        prefix.put_slice(workload.as_bytes());
        KeySpace(prefix.freeze())
    }

    /// Returns the key space of erasure markers.
    pub(crate) fn erased() -> KeySpace {
        KeySpace(Bytes::from_static(&ERASED))
    }

    /// Returns the key space of a key's [sockets](crate::sockets).
    pub(crate) fn sockets(key: &str) -> KeySpace {
        KeySpace([&WATCHED, key.as_bytes(), &[0]].concat().into())
    }

    /// Converts a guest's key to a state key.
    pub fn key(&self, key: &[u8]) -> Bytes {
        let mut full_key = BytesMut::with_capacity(self.0.len() + key.len());
        full_key.put_slice(&self.0);
        full_key.put_slice(key);
        full_key.freeze()
    }

    /// Returns the exclusive upper bound of this key space, for keys of any length.
    pub fn end(&self) -> Bytes {
        // The first byte is never 0xff, so there is always a byte to increment.
        let last = self.0.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
        let mut end = BytesMut::from(&self.0[..=last]);
        end[last] += 1;
        end.freeze()
    }

    /// Converts a state key to a guest's key.
    pub fn guest_key(&self, key: &Bytes) -> Bytes {
        key.slice(self.0.len()..)
    }
}

/// Returns the state key for a guest's key and optional bucket, or `None` if the bucket name is too long.
pub fn join(bucket: Option<&str>, key: &[u8]) -> Option<Bytes> {
    let space = bucket.map_or_else(|| Some(KeySpace::plain()), KeySpace::bucket)?;
    Some(space.key(key))
}

/// Splits a state key into its optional bucket name and the guest's key. Returns `None` if it is not a
/// guest's key.
pub fn split_bucket_and_key(key: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
    let (first, rest) = key.split_first()?;
    match *first {
        PLAIN => Some((None, rest)),
        BUCKET => {
            let (length, rest) = rest.split_first()?;
            let (name, key) = rest.split_at_checked(usize::from(*length))?;
            Some((Some(name), key))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_spaces_are_disjoint() {
        let parts = [
            KeySpace::plain(),
            KeySpace::bucket("").unwrap(),
            KeySpace::bucket("a").unwrap(),
            KeySpace::bucket("ab").unwrap(),
            KeySpace::bucket(&"z".repeat(255)).unwrap(),
        ];
        for part in &parts {
            for key in [&b""[..], b"\0", b"b", b"\xff\xff\xff"] {
                let full_key = part.key(key);
                let containing_spaces: Vec<&KeySpace> =
                    parts.iter().filter(|part| part.key(b"") <= full_key && full_key < part.end()).collect();
                assert_eq!(containing_spaces, [part]);
                assert_eq!(part.guest_key(&full_key), key);
            }
        }
        assert_eq!(KeySpace::bucket(&"z".repeat(256)), None);
    }

    #[test]
    fn key_format_is_stable() {
        assert_eq!(KeySpace::plain().key(b"k"), &b"\0k"[..]);
        assert_eq!(split_bucket_and_key(b"\0k"), Some((None, &b"k"[..])));
        assert_eq!(split_bucket_and_key(b"\x01\x02abk"), Some((Some(&b"ab"[..]), &b"k"[..])));
        assert_eq!(
            [split_bucket_and_key(b""), split_bucket_and_key(b"\x01\x02a"), split_bucket_and_key(b"\x02k")],
            [None; 3]
        );
        assert_eq!(KeySpace::bucket("ab").unwrap().key(b"k"), &b"\x01\x02abk"[..]);
        assert_eq!(KeySpace::bucket("ab").unwrap().end(), &b"\x01\x02ac"[..]);
        // UTF-8 never contains 0xff, but the length byte can be 0xff.
        assert_eq!(KeySpace(Bytes::from_static(b"\x01\xff")).end(), &b"\x02"[..]);
    }
}
