//! What a shard remembers of its requests, as bytes.
//!
//! ```text
//!  0     1         2               10
//! +-----+---------+---------------+----------------------------------------------------------------
//! | 'Q' | version | lost up to u64 | n x (process u64, known from u64, count u32, count x varint)
//! +-----+---------+---------------+----------------------------------------------------------------
//! ```
//!
//! Integers are little-endian; a *varint* has seven bits a byte, the lowest first, with the top bit set in
//! all bytes but the last. Each says how far a number lies behind the one before, the first behind *known
//! from*. The process that was silent for longest comes first. Places in the log are left out: what is
//! written down is committed.

use std::collections::VecDeque;

use super::memory::{Process, RequestMemory};
use crate::ids::Position;

const MAGIC: u8 = b'Q';
const VERSION: u8 = 1;
/// The bytes of a process before its numbers.
const PROCESS_BYTES: usize = 20;

impl RequestMemory {
    /// Writes it down.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(10 + PROCESS_BYTES * self.processes.len() + 3 * self.known);
        out.extend([MAGIC, VERSION]);
        out.extend(self.lost_upto.to_le_bytes());
        let mut processes: Vec<(&u64, &Process)> = self.processes.iter().collect();
        processes.sort_by_key(|(_, process)| process.heard);
        for (name, process) in processes {
            out.extend(name.to_le_bytes());
            out.extend(process.known_from.to_le_bytes());
            out.extend((process.carried_out.len() as u32).to_le_bytes());
            let mut before = process.known_from;
            for (number, _) in &process.carried_out {
                put_varint(&mut out, number - before);
                before = *number;
            }
        }
        out
    }

    /// Forgets requests until it takes at most this many bytes when written down, or has none left.
    pub fn shrink_to_bytes(&mut self, bytes_max: usize) {
        self.shrink(self.known, |_| ());
        while self.known > 0 && self.encode().len() > bytes_max {
            self.shrink(self.known - 1, |_| ());
        }
    }

    /// Reads it back; nothing, if it is not in this format.
    pub fn decode(bytes: &[u8]) -> Option<RequestMemory> {
        let mut from = bytes.strip_prefix(&[MAGIC, VERSION])?;
        let mut memory = RequestMemory { lost_upto: take_u64(&mut from)?, ..RequestMemory::default() };
        while !from.is_empty() {
            let (name, known_from) = (take_u64(&mut from)?, take_u64(&mut from)?);
            let (count, rest) = from.split_first_chunk()?;
            from = rest;
            let count = u32::from_le_bytes(*count) as usize;
            if count > from.len() {
                return None;
            }
            let (mut carried_out, mut number) = (VecDeque::with_capacity(count), known_from);
            for _ in 0..count {
                number = number.checked_add(take_varint(&mut from)?)?;
                carried_out.push_back((number, Position(0)));
            }
            memory.count += 1;
            memory.known += count;
            let process = Process { known_from, carried_out, heard: memory.count };
            memory.processes.insert(name, process);
        }
        Some(memory)
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_varint(from: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let (byte, rest) = from.split_first()?;
        *from = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn take_u64(from: &mut &[u8]) -> Option<u64> {
    let (bytes, rest) = from.split_first_chunk()?;
    *from = rest;
    Some(u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::requests::{Past, RequestId};

    #[test]
    fn a_memory_is_pinned_byte_by_byte_and_reads_back() {
        let mut memory = RequestMemory { lost_upto: 5, ..RequestMemory::default() };
        let ids = [(9, 1000, 998), (2, 700, 700), (9, 1300, 999)];
        let ids = ids.map(|(process, number, oldest)| RequestId::new(process, number, oldest));
        for id in ids {
            memory.take_down(id, Position(4), |_| ());
        }
        let bytes = memory.encode();
        let expected = [
            &b"Q\x01\x05\0\0\0\0\0\0\0"[..],
            b"\x02\0\0\0\0\0\0\0\xbc\x02\0\0\0\0\0\0\x01\0\0\0\x00",
            b"\x09\0\0\0\0\0\0\0\xe5\x03\0\0\0\0\0\0\x02\0\0\0\x03\xac\x02",
        ]
        .concat();
        assert_eq!(bytes, expected);
        let read = RequestMemory::decode(&bytes).unwrap();
        assert!(ids.iter().all(|id| read.past(*id) == Past::CarriedOut(Position(0))));
        assert_eq!(read.past(RequestId::new(9, 996, 996)), Past::Forgotten);
        assert_eq!(read.encode(), bytes);
        for cut in [0, 1, 2, 9, 11, 30, bytes.len() - 1] {
            assert!(RequestMemory::decode(&bytes[..cut]).is_none(), "cut at {cut}");
        }
    }

    #[test]
    fn the_requests_of_a_busy_shard_take_little_room() {
        let mut memory = RequestMemory::default();
        let id = |number: u64| RequestId::new(1, 200 * number, 200);
        let take_down = |memory: &mut RequestMemory, numbers: std::ops::Range<u64>| {
            numbers.for_each(|number| assert!(memory.take_down(id(number), Position(number), |_| ())));
            memory.shrink_to_bytes(48 << 10);
        };
        take_down(&mut memory, 2..20_000);
        assert_eq!(memory.past(id(1)), Past::New, "a slow call, four seconds later");
        take_down(&mut memory, 20_000..60_000);
        assert!(memory.encode().len() <= 48 << 10);
        assert_eq!(memory.past(id(1)), Past::Forgotten);
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = RequestMemory::decode(&[&[MAGIC, VERSION], &bytes[..]].concat());
        }
    }
}
