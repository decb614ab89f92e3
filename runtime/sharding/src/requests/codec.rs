//! The binary encoding of a shard's request history.
//!
//! ```text
//!  0     1         2               10
//! +-----+---------+---------------+----------------------------------------------------------------
//! | 'Q' | version | lost up to u64 | n x (process u64, known from u64, count u32, count x varint)
//! +-----+---------+---------------+----------------------------------------------------------------
//! ```
//!
//! Integers are little-endian. A *varint* stores seven bits per byte, least significant first, with the top
//! bit set in every byte except the last. Each varint is the difference between a request number and the
//! previous one, starting from *known from*. The least recently active process comes first. Log positions are
//! omitted, because only committed requests are encoded.

use std::collections::VecDeque;

use super::history::{ProcessHistory, RequestHistory};
use crate::ids::Position;

const MAGIC: u8 = b'Q';
const VERSION: u8 = 1;
/// Size of a process's header, which precedes its request numbers.
const PROCESS_BYTES: usize = 20;

impl RequestHistory {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(10 + PROCESS_BYTES * self.processes.len() + 3 * self.stored_count);
        out.extend([MAGIC, VERSION]);
        out.extend(self.evicted_upto.to_le_bytes());
        let mut processes: Vec<(&u64, &ProcessHistory)> = self.processes.iter().collect();
        processes.sort_by_key(|(_, process)| process.last_active);
        for (process_id, process) in processes {
            out.extend(process_id.to_le_bytes());
            out.extend(process.known_from.to_le_bytes());
            out.extend((process.executed.len() as u32).to_le_bytes());
            let mut previous = process.known_from;
            for (number, _) in &process.executed {
                put_varint(&mut out, number - previous);
                previous = *number;
            }
        }
        out
    }

    /// Evicts requests until the encoding takes at most `bytes_max` bytes, or no requests are left.
    pub fn shrink_to_bytes(&mut self, bytes_max: usize) {
        self.shrink(self.stored_count, |_| ());
        while self.stored_count > 0 && self.encode().len() > bytes_max {
            self.shrink(self.stored_count - 1, |_| ());
        }
    }

    /// Decodes a history. Returns `None` if the bytes are not in this format.
    pub fn decode(bytes: &[u8]) -> Option<RequestHistory> {
        let mut input = bytes.strip_prefix(&[MAGIC, VERSION])?;
        let mut history = RequestHistory { evicted_upto: take_u64(&mut input)?, ..RequestHistory::default() };
        while !input.is_empty() {
            let (process_id, known_from) = (take_u64(&mut input)?, take_u64(&mut input)?);
            let (count, rest) = input.split_first_chunk()?;
            input = rest;
            let count = u32::from_le_bytes(*count) as usize;
            if count > input.len() {
                return None;
            }
            let (mut executed, mut number) = (VecDeque::with_capacity(count), known_from);
            for _ in 0..count {
                number = number.checked_add(take_varint(&mut input)?)?;
                executed.push_back((number, Position(0)));
            }
            history.count += 1;
            history.stored_count += count;
            let process = ProcessHistory { known_from, executed, last_active: history.count };
            history.processes.insert(process_id, process);
        }
        Some(history)
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let (byte, rest) = input.split_first()?;
        *input = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn take_u64(input: &mut &[u8]) -> Option<u64> {
    let (bytes, rest) = input.split_first_chunk()?;
    *input = rest;
    Some(u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::requests::{RequestId, RequestStatus};

    #[test]
    fn encoding_is_stable_and_round_trips() {
        let mut history = RequestHistory { evicted_upto: 5, ..RequestHistory::default() };
        let ids = [(9, 1000, 998), (2, 700, 700), (9, 1300, 999)];
        let ids = ids.map(|(process, number, oldest)| RequestId::new(process, number, oldest));
        for id in ids {
            history.record(id, Position(4), |_| ());
        }
        let bytes = history.encode();
        let expected = [
            &b"Q\x01\x05\0\0\0\0\0\0\0"[..],
            b"\x02\0\0\0\0\0\0\0\xbc\x02\0\0\0\0\0\0\x01\0\0\0\x00",
            b"\x09\0\0\0\0\0\0\0\xe5\x03\0\0\0\0\0\0\x02\0\0\0\x03\xac\x02",
        ]
        .concat();
        assert_eq!(bytes, expected);
        let decoded_history = RequestHistory::decode(&bytes).unwrap();
        assert!(ids.iter().all(|id| decoded_history.status(*id) == RequestStatus::Executed(Position(0))));
        assert_eq!(decoded_history.status(RequestId::new(9, 996, 996)), RequestStatus::Forgotten);
        assert_eq!(decoded_history.encode(), bytes);
        for cut in [0, 1, 2, 9, 11, 30, bytes.len() - 1] {
            assert!(RequestHistory::decode(&bytes[..cut]).is_none(), "cut at {cut}");
        }
    }

    #[test]
    fn busy_shard_encodes_compactly() {
        let mut history = RequestHistory::default();
        let id = |number: u64| RequestId::new(1, 200 * number, 200);
        let record = |history: &mut RequestHistory, numbers: std::ops::Range<u64>| {
            numbers.for_each(|number| assert!(history.record(id(number), Position(number), |_| ())));
            history.shrink_to_bytes(48 << 10);
        };
        record(&mut history, 2..20_000);
        assert_eq!(history.status(id(1)), RequestStatus::New, "a slow call, four seconds later");
        record(&mut history, 20_000..60_000);
        assert!(history.encode().len() <= 48 << 10);
        assert_eq!(history.status(id(1)), RequestStatus::Forgotten);
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = RequestHistory::decode(&[&[MAGIC, VERSION], &bytes[..]].concat());
        }
    }
}
