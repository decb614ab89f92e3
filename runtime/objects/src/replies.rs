//! Idempotency keys. A client that does not know whether its call was executed retries with the same key, and
//! gets the original reply.
//!
//! The reply is a row in the workload's state on the shard, written in the same batch as the call's writes.
//! It therefore moves with the shard, and neither exists without the other. A call that wrote nothing is not
//! recorded, and runs again. Each input of a hash is prefixed with its length (8 bytes, big-endian). Guests
//! cannot see these rows:
//!
//! ```text
//! 2, first 16 bytes of                  fingerprint of request and caller, number, version, reply,
//!    sha256(key, idempotency-key)       and the first 8 bytes of sha256(key)
//! 3, number (8 bytes, big-endian)       the 16 bytes above, and the time of recording: the eviction order
//! 4                                     the oldest number and the next number
//! 5                                     the retention clock
//! ```
//!
//! A fingerprint has 8 bytes for the request and 8 for the caller, because a guest may reply differently to
//! each caller. The caller is the authenticated identity, if the node has one, and otherwise the request's
//! credentials. Levels 8 to 11 stored no credentials with an idempotency key of 32 bytes or more. Before
//! level 4, the fingerprint was a single hash of both, or of the request alone for calls other than
//! wasi:http.
//!
//! The oldest replies are evicted when there are too many. The record that a call was executed is retained
//! for many more calls, because a call that is forgotten entirely would be executed again. Records are
//! evicted by count and by age. All eviction happens through writes in the log, so every owner of the shard
//! evicts the same records.
//!
//! The retention clock counts the microseconds (8 bytes, big-endian) for which an owner has served the shard,
//! measured on its monotonic clock from one recorded reply to the next. Time between owners is not counted.
//! No record therefore expires early, regardless of wall clocks.

pub(crate) mod reshard;
pub(crate) mod restore;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use shardloom_protocol::call::{CALLER, GuestReply, GuestRequest};
use shardloom_protocol::envelope::DecodeError;
use shardloom_protocol::gateway;

use crate::rows::RowKind;
use crate::state::{StateError, StateView, Write};

/// The name of the idempotency key header, in lower case.
pub const HEADER: &str = "idempotency-key";
/// Maximum number of replies stored per workload and shard. The oldest is evicted first.
pub const REPLIES_MAX: u64 = 1_000;
/// Maximum number of executed calls recorded per workload and shard: more than arrive before a client
/// retries.
pub const RECORDS_MAX: u64 = 100_000;
/// Records use at most the state quota divided by this number, but at least [`REPLIES_MAX`] are retained.
const QUOTA_DIVISOR: u64 = 32;
/// The size of a record without its reply, including keys.
const RECORD_BYTES: u64 = 80;
/// Maximum age of a record, counted while the shard is served: longer than any client retries.
pub const RECORD_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of records evicted per call. This is more than a call adds, so all old records are
/// eventually removed.
const EVICTIONS_PER_CALL_MAX: usize = 4;
/// Maximum size of a stored reply, which must fit in one row. For a larger reply, only the execution is
/// recorded.
const REPLY_BYTES_MAX: usize = 32 << 10;

/// The range of the first bytes of these rows.
pub const KINDS: Range<u8> = RECORD..CLOCK + 1;
const RECORD: u8 = RowKind::Reply as u8;
const ORDER: u8 = RowKind::ReplyOrder as u8;
const COUNT: u8 = RowKind::ReplyCount as u8;
const CLOCK: u8 = RowKind::ReplyClock as u8;
const NAME_BYTES: usize = 16;
/// Bytes that identify a record's key. They end the row, where older builds ignore them. Builds of level 9
/// write them only with a reply, and earlier builds never do.
const OWNER_BYTES: usize = 8;
/// The size of a fingerprint's request half. The rest identifies the caller.
const REQUEST_BYTES: usize = 8;

/// The identity of a call that has an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotentCall {
    name: [u8; NAME_BYTES],
    /// The fingerprint to write.
    fingerprint: [u8; NAME_BYTES],
    /// The fingerprints that earlier format levels stored for the same call.
    other_fingerprints: [[u8; NAME_BYTES]; 3],
    /// A hash of the call's key.
    owner: [u8; OWNER_BYTES],
}

/// The result of looking up an idempotency key.
#[derive(Debug, PartialEq, Eq)]
pub enum IdempotencyStatus {
    /// No record exists: the call is new, has expired, or wrote nothing.
    Unknown,
    /// The call was executed by this version, with this reply. The reply is `None` if it was too large or has
    /// been evicted.
    Replied(u64, Option<GuestReply>),
    /// The call was executed for a caller with different credentials.
    DifferentCaller,
    /// The key was used for a different request.
    DifferentRequest,
}

#[derive(Debug, Serialize, Deserialize)]
struct IdempotencyRecord {
    fingerprint: [u8; NAME_BYTES],
    number: u64,
    version: u64,
    reply: Option<GuestReply>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct RecordNumbers {
    oldest: u64,
    next: u64,
}

impl IdempotentCall {
    /// Identifies a call. Returns `None` if it has no idempotency key.
    pub fn from_request(request: &GuestRequest) -> Option<IdempotentCall> {
        let (_, key) = request.headers.iter().find(|(name, _)| name == HEADER)?;
        let name = digest(&[request.key.as_bytes(), key.as_bytes()]);
        let header_values = |name: &str| {
            let matching_headers = request.headers.iter().filter(|(header_name, _)| header_name == name);
            matching_headers.map(|(_, value)| value.as_str()).collect::<Vec<_>>().join("\n")
        };
        let credentials = ["authorization", "cookie"].map(header_values);
        let credentials = credentials.each_ref().map(String::as_bytes);
        let caller = header_values(CALLER);
        let api_key = header_values("x-api-key");
        let identity_hash = digest(&[caller.as_bytes()]);
        let caller_hash = match (caller.is_empty(), api_key.is_empty()) {
            (false, _) => identity_hash,
            // Level 11 reads this form too.
            (true, true) => digest(&credentials),
            (true, false) => digest(&[credentials[0], credentials[1], api_key.as_bytes()]),
        };
        let (method, body) = (request.method.as_bytes(), &request.body[..]);
        let (request_hash, legacy) = match &request.http {
            None => {
                let request_hash = digest(&[method, body]);
                (request_hash, request_hash)
            }
            Some(http) => {
                let path = http.path_and_query.as_bytes();
                (digest(&[method, path, body]), digest(&[method, path, credentials[0], credentials[1], body]))
            }
        };
        let fingerprint_for = |caller_hash: [u8; NAME_BYTES]| {
            let mut fingerprint = request_hash;
            fingerprint[REQUEST_BYTES..].copy_from_slice(&caller_hash[REQUEST_BYTES..]);
            fingerprint
        };
        let (by_caller, by_credentials) =
            (fingerprint_for(caller_hash), fingerprint_for(digest(&credentials)));
        let (fingerprint, other_fingerprints) = if caller.starts_with(gateway::CALLER_PREFIX) {
            // The users of a gateway have no credentials that would tell them apart.
            (by_caller, [by_caller; 3])
        } else {
            (by_caller, [by_credentials, fingerprint_for(identity_hash), legacy])
        };
        Some(IdempotentCall { name, fingerprint, other_fingerprints, owner: owner(&request.key) })
    }

    /// Marks the call as deferred, which distinguishes it from the same call executed immediately.
    #[must_use]
    pub fn deferred(mut self) -> IdempotentCall {
        for fingerprint in self.other_fingerprints.iter_mut().chain([&mut self.fingerprint]) {
            fingerprint[0] = !fingerprint[0];
        }
        self
    }

    /// Identifies a client's message by the ticket with which the client fetches the reply.
    pub fn for_message(key: &str, ticket: u64) -> IdempotentCall {
        let name = digest(&[key.as_bytes(), b"message", &ticket.to_be_bytes()]);
        IdempotentCall { name, fingerprint: name, other_fingerprints: [name; 3], owner: owner(key) }
    }

    /// Looks up the call's record.
    pub fn look_up(&self, state: &dyn StateView) -> Result<IdempotencyStatus, StateError> {
        let Some(row) = state.get(&self.record_key())? else { return Ok(IdempotencyStatus::Unknown) };
        let record: IdempotencyRecord = read(&row)?;
        let is_same_request = record.fingerprint[..REQUEST_BYTES] == self.fingerprint[..REQUEST_BYTES];
        Ok(match record.fingerprint {
            actual if actual == self.fingerprint || self.other_fingerprints.contains(&actual) => {
                IdempotencyStatus::Replied(record.version, record.reply)
            }
            _ if is_same_request => IdempotencyStatus::DifferentCaller,
            _ => IdempotencyStatus::DifferentRequest,
        })
    }

    /// Returns the writes to add to the call's own, so that a retry gets this reply. `served_time` is how
    /// long this owner has served the shard since it last recorded a reply, or since it took over.
    /// `state_bytes_max` is the workload's quota on the shard.
    pub fn record_reply(
        &self,
        state: &dyn StateView,
        state_bytes_max: u64,
        version: u64,
        reply: &GuestReply,
        served_time: Duration,
    ) -> Result<Vec<Write>, StateError> {
        let records_max = (state_bytes_max / QUOTA_DIVISOR / RECORD_BYTES).clamp(REPLIES_MAX, RECORDS_MAX);
        let mut count = count(state)?;
        let previous_time = state.get(&[CLOCK])?.map_or(0, |row| read_time(&row));
        let now = previous_time.saturating_add(served_time.as_micros() as u64);
        let mut changes = Vec::with_capacity(7);
        for _ in 0..EVICTIONS_PER_CALL_MAX {
            let order = order_key(count.oldest);
            let stored = state.get(&order)?;
            // A restore leaves gaps, which must not block the expiry of later records.
            let age = stored
                .as_ref()
                .map_or(u64::MAX, |row| now.saturating_sub(read_time(&row[row.len().min(NAME_BYTES)..])));
            let too_old = u128::from(age) > RECORD_AGE_MAX.as_micros();
            if count.oldest >= count.next || (!too_old && count.next - count.oldest < records_max) {
                break;
            }
            if let Some(name) = stored.as_ref().and_then(|row| row.get(..NAME_BYTES)) {
                changes.push(Write { key: [&[RECORD], name].concat().into(), value: None });
            }
            changes.push(Write { key: order, value: None });
            count.oldest += 1;
        }
        let number = count.next;
        count.next += 1;
        if let Some(evicted) = number.checked_sub(REPLIES_MAX).filter(|evicted| *evicted >= count.oldest) {
            changes.extend(strip_reply(state, evicted, |_| true)?);
        }
        let headers: usize = reply.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let stored = (headers + reply.body.len() <= REPLY_BYTES_MAX).then(|| reply.clone());
        let record = IdempotencyRecord { fingerprint: self.fingerprint, number, version, reply: stored };
        changes.push(Write { key: self.record_key(), value: Some(write(&(record, self.owner))?) });
        let order_entry = [&self.name[..], &now.to_be_bytes()].concat();
        changes.push(Write { key: order_key(number), value: Some(order_entry.into()) });
        let clock = Bytes::copy_from_slice(&now.to_be_bytes());
        changes.push(Write { key: Bytes::from_static(&[CLOCK]), value: Some(clock) });
        changes.push(Write { key: Bytes::from_static(&[COUNT]), value: Some(write(&count)?) });
        Ok(changes)
    }

    fn record_key(&self) -> Bytes {
        [&[RECORD], &self.name[..]].concat().into()
    }
}

/// Returns the number that the next record will get.
pub(crate) fn next_number(state: &dyn StateView) -> Result<u64, StateError> {
    Ok(count(state)?.next)
}

/// Strips the replies from a key's records numbered below `before`. The records themselves remain. Replies
/// without an owner hash are stripped too.
pub(crate) fn strip_replies(state: &dyn StateView, key: &str, before: u64) -> Result<Vec<Write>, StateError> {
    let (key_owner, count) = (owner(key), count(state)?);
    let numbers = count.oldest.max(count.next.saturating_sub(REPLIES_MAX))..before;
    let matches_owner = |owner: &[u8]| owner.is_empty() || owner == key_owner;
    numbers.filter_map(|number| strip_reply(state, number, matches_owner).transpose()).collect()
}

fn count(state: &dyn StateView) -> Result<RecordNumbers, StateError> {
    state.get(&[COUNT])?.map_or_else(|| Ok(RecordNumbers::default()), |row| read(&row))
}

/// Returns the hash of a record's key, or `None` if the record is unreadable or predates that hash.
pub(crate) fn stored_owner(record: &[u8]) -> Option<[u8; OWNER_BYTES]> {
    postcard::take_from_bytes::<IdempotencyRecord>(record).ok()?.1.try_into().ok()
}

pub(crate) fn owner(key: &str) -> [u8; OWNER_BYTES] {
    digest(&[key.as_bytes()]).first_chunk().copied().unwrap_or_default()
}

/// Strips the reply from one record, if its owner hash matches.
fn strip_reply(
    state: &dyn StateView,
    number: u64,
    matches_owner: impl Fn(&[u8]) -> bool,
) -> Result<Option<Write>, StateError> {
    let order = state.get(&order_key(number))?;
    let Some(name) = order.as_ref().and_then(|row| row.get(..NAME_BYTES)) else { return Ok(None) };
    let key: Bytes = [&[RECORD], name].concat().into();
    let Some(row) = state.get(&key)? else { return Ok(None) };
    let (record, owner): (IdempotencyRecord, _) = postcard::take_from_bytes(&row).map_err(decode_error)?;
    if record.reply.is_none() || !matches_owner(owner) {
        return Ok(None);
    }
    let value = [&write(&IdempotencyRecord { reply: None, ..record })?[..], owner].concat();
    Ok(Some(Write { key, value: Some(value.into()) }))
}

fn order_key(number: u64) -> Bytes {
    [&[ORDER], &number.to_be_bytes()[..]].concat().into()
}

/// Decodes a time on the retention clock. Returns 0 for a row that predates the clock.
fn read_time(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_be_bytes)
}

fn read<'a, T: Deserialize<'a>>(row: &'a [u8]) -> Result<T, StateError> {
    postcard::from_bytes(row).map_err(decode_error)
}

fn decode_error(error: DecodeError) -> StateError {
    StateError::new(format!("cannot decode a stored reply: {error}"))
}

fn write<T: Serialize>(row: &T) -> Result<Bytes, StateError> {
    let bytes = postcard::to_vec(row);
    bytes.map(Bytes::from).map_err(|error| StateError::new(format!("cannot encode a reply: {error}")))
}

fn digest(parts: &[&[u8]]) -> [u8; NAME_BYTES] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let full_digest: [u8; 32] = hasher.finalize().into();
    let mut first = [0; NAME_BYTES];
    first.copy_from_slice(&full_digest[..NAME_BYTES]);
    first
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryState;

    impl MemoryState {
        fn record(&mut self, key: &str, served_time: Duration) {
            let reply = GuestReply { status: 200, headers: Vec::new(), body: Bytes::from_static(b"done") };
            self.record_with_quota(u64::MAX, key, served_time, reply);
        }

        fn record_with_quota(
            &mut self,
            state_bytes_max: u64,
            key: &str,
            served_time: Duration,
            reply: GuestReply,
        ) {
            self.apply(call(key).record_reply(self, state_bytes_max, 1, &reply, served_time).unwrap());
        }

        fn has_record(&self, key: &str) -> bool {
            call(key).look_up(self).unwrap() != IdempotencyStatus::Unknown
        }
    }

    fn call(key: &str) -> IdempotentCall {
        call_with(key, &[])
    }

    fn call_with(key: &str, credentials: &[(&str, &str)]) -> IdempotentCall {
        let headers = credentials.iter().copied().chain([(HEADER, key)]);
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let (key, method, body) = ("k".to_owned(), "add".to_owned(), Bytes::new());
        IdempotentCall::from_request(&GuestRequest { key, method, headers, body, http: None }).unwrap()
    }

    #[test]
    fn anonymous_reply_is_bound_to_each_credential() {
        let uuid = "0b6f9a52-6c1f-4a3e-9d0e-0d5c4f6b7a81";
        let reply = GuestReply { status: 200, headers: Vec::new(), body: Bytes::new() };
        for name in ["authorization", "cookie", "x-api-key"] {
            let mut rows = MemoryState::default();
            let original = call_with(uuid, &[(name, "ann")]);
            rows.apply(original.record_reply(&rows, u64::MAX, 1, &reply, Duration::ZERO).unwrap());
            assert_eq!(original.look_up(&rows).unwrap(), IdempotencyStatus::Replied(1, Some(reply.clone())));
            for other in [call_with(uuid, &[(name, "ben")]), call(uuid)] {
                assert_eq!(other.look_up(&rows).unwrap(), IdempotencyStatus::DifferentCaller, "{name}");
            }
        }
    }

    #[test]
    fn small_quota_retains_fewer_records() {
        let mut rows = MemoryState::default();
        let reply = GuestReply { status: 200, headers: Vec::new(), body: Bytes::new() };
        let quota = 1_200 * QUOTA_DIVISOR * RECORD_BYTES;
        for number in 0..1_300 {
            rows.record_with_quota(quota, &number.to_string(), Duration::ZERO, reply.clone());
        }
        assert!(!rows.has_record("99") && rows.has_record("100"));
        assert!(rows.bytes() < 1_200 * RECORD_BYTES + REPLIES_MAX * 10);
        let look_up = |key: &str| call(key).look_up(&rows).unwrap();
        assert_eq!(
            (look_up("299"), look_up("300")),
            (IdempotencyStatus::Replied(1, None), IdempotencyStatus::Replied(1, Some(reply)))
        );
    }

    #[test]
    fn records_expire_after_one_served_day() {
        let mut rows = MemoryState::default();
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        for number in 0..3 {
            rows.record(&format!("first-{number}"), hours(0));
        }
        rows.record("second", hours(20));
        rows.record("third", hours(4));
        assert!(rows.has_record("first-0"), "just a day old");
        rows.record("fourth", hours(1));
        assert!((0..3).all(|number| !rows.has_record(&format!("first-{number}"))), "more than a day old");
        assert!(rows.has_record("second") && rows.has_record("third") && rows.has_record("fourth"));
        // Each call evicts at most four records. Only the clock and counter rows outlive them.
        rows.record("fifth", hours(100));
        assert!(!rows.has_record("fourth") && rows.has_record("fifth"));
        assert_eq!(rows.0.len(), 4);
    }

    #[test]
    fn row_format_is_stable() {
        let mut rows = MemoryState::default();
        rows.record("once", Duration::from_micros(258));
        let hex_rows: Vec<String> = rows.0.iter().map(|(key, value)| format!("{key:x} {value:x}")).collect();
        let golden = [
            "02cb0476e1fed926a568c1a9ed82be4635 43400690065ef860979ec875d56cd228000101c8010004646f6e6542d9f8b63022a2b1",
            "030000000000000000 cb0476e1fed926a568c1a9ed82be46350000000000000102",
            "04 0001",
            "05 0000000000000102",
        ];
        assert_eq!(hex_rows, golden);

        // Earlier builds wrote the reply without its owner.
        let (key, row) = rows.0.first_key_value().map(|(key, row)| (key.clone(), row.clone())).unwrap();
        rows.0.insert(key, row.slice(..row.len() - OWNER_BYTES));
        assert!(rows.has_record("once"));
    }
}
