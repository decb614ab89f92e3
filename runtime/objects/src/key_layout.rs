//! How the keys of a workload's state on a shard are laid out.
//!
//! A guest reaches its state in two ways, and neither sees what the other wrote:
//!
//! | first byte | then | whose |
//! |---|---|---|
//! | `0x00` | the guest's key | `shardloom:shard/store` |
//! | `0x01` | length of the bucket's name (1 byte), the name, the guest's key | `wasi:keyvalue`, both drafts alike |
//! | `0x02` to `0x0f` | what is kept for idempotency keys, [timers](crate::timers), [messages](crate::messages), when values [expire](crate::expiry), and parts of large ones | the server: no guest reaches it by these interfaces |
//! | `0x10` | an object's key, `0x00`, and a key as in the first two rows | the object's, where each key has a state of its own |
//!
//! The length before the name keeps buckets apart whose names begin alike. The layout is part of what is on
//! disk.

use bytes::{BufMut, Bytes, BytesMut};

use crate::rows::{ERASED, Kind};

const PLAIN: u8 = Kind::Value as u8;
const BUCKET: u8 = Kind::BucketValue as u8;
/// Begins the rows of timers.
pub const TIMERS: u8 = Kind::Timer as u8;
/// Begins the rows of messages that were sent.
pub const OUTBOX: u8 = Kind::MessageSent as u8;

/// Bytes of a bucket's name: as many as its length byte can tell.
pub const BUCKET_NAME_BYTES_MAX: usize = 255;

/// A part of the state that one interface reaches: the bytes that its keys begin with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Space(Bytes);

impl Space {
    /// What `shardloom:shard/store` reaches.
    pub fn plain() -> Space {
        Space(Bytes::from_static(&[PLAIN]))
    }

    /// A bucket of `wasi:keyvalue`; none where the name is too long.
    pub fn bucket(name: &str) -> Option<Space> {
        let length = u8::try_from(name.len()).ok()?;
        let mut prefix = BytesMut::with_capacity(2 + name.len());
        prefix.put_u8(BUCKET);
        prefix.put_u8(length);
        prefix.put_slice(name.as_bytes());
        Some(Space(prefix.freeze()))
    }

    /// The timers of this key, which has no zero byte.
    pub fn timers(key: &str) -> Space {
        let mut prefix = BytesMut::with_capacity(key.len() + 2);
        prefix.put_u8(TIMERS);
        prefix.put_slice(key.as_bytes());
        prefix.put_u8(0);
        Space(prefix.freeze())
    }

    /// The messages that the call under way sends to this workload, whose name has at most 255 bytes.
    pub fn outbox(workload: &str) -> Space {
        let mut prefix = BytesMut::with_capacity(workload.len() + 2);
        prefix.put_u8(OUTBOX);
        prefix.put_u8(workload.len() as u8);
        prefix.put_slice(workload.as_bytes());
        Space(prefix.freeze())
    }

    /// The marks of objects that are erased.
    pub(crate) fn erased() -> Space {
        Space(Bytes::from_static(&ERASED))
    }

    /// The guest's key as the state has it.
    pub fn key(&self, key: &[u8]) -> Bytes {
        let mut whole = BytesMut::with_capacity(self.0.len() + key.len());
        whole.put_slice(&self.0);
        whole.put_slice(key);
        whole.freeze()
    }

    /// The first key after this part, of whatever length the keys in it are.
    pub fn end(&self) -> Bytes {
        // The first byte is never 0xff, so there is always a byte to increment.
        let last = self.0.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
        let mut end = BytesMut::from(&self.0[..=last]);
        end[last] += 1;
        end.freeze()
    }

    /// The state's key as the guest knows it.
    pub fn guest_key(&self, key: &Bytes) -> Bytes {
        key.slice(self.0.len()..)
    }
}

/// The key in the state of a guest's key, in a bucket or in none; nothing where the bucket's name is too
/// long.
pub fn joined(bucket: Option<&str>, key: &[u8]) -> Option<Bytes> {
    let space = bucket.map_or_else(|| Some(Space::plain()), Space::bucket)?;
    Some(space.key(key))
}

/// Of a key of the state, the bucket's name, if it is in one, and the guest's key; nothing for a key that no
/// guest can have.
pub fn split(key: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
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
    fn no_key_of_one_part_is_in_another() {
        let parts = [
            Space::plain(),
            Space::bucket("").unwrap(),
            Space::bucket("a").unwrap(),
            Space::bucket("ab").unwrap(),
            Space::bucket(&"z".repeat(255)).unwrap(),
        ];
        for part in &parts {
            for key in [&b""[..], b"\0", b"b", b"\xff\xff\xff"] {
                let whole = part.key(key);
                let within: Vec<&Space> =
                    parts.iter().filter(|part| part.key(b"") <= whole && whole < part.end()).collect();
                assert_eq!(within, [part]);
                assert_eq!(part.guest_key(&whole), key);
            }
        }
        assert_eq!(Space::bucket(&"z".repeat(256)), None);
    }

    #[test]
    fn the_layout_is_what_is_on_disks() {
        assert_eq!(Space::plain().key(b"k"), &b"\0k"[..]);
        assert_eq!(split(b"\0k"), Some((None, &b"k"[..])));
        assert_eq!(split(b"\x01\x02abk"), Some((Some(&b"ab"[..]), &b"k"[..])));
        assert_eq!([split(b""), split(b"\x01\x02a"), split(b"\x02k")], [None; 3]);
        assert_eq!(Space::bucket("ab").unwrap().key(b"k"), &b"\x01\x02abk"[..]);
        assert_eq!(Space::bucket("ab").unwrap().end(), &b"\x01\x02ac"[..]);
        // UTF-8 has no 0xff, but a length may be.
        assert_eq!(Space(Bytes::from_static(b"\x01\xff")).end(), &b"\x02"[..]);
    }
}
