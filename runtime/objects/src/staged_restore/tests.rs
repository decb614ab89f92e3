//! Interrupts generated restores after every batch, and checks each way in which they can continue.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use shardloom_protocol::batch::{LARGE_ROW_BYTES_MAX, LARGE_ROWS_BYTES_MAX, ROW_BYTES_MAX, large_row_bytes};
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_protocol::shard_file::StateRow;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::timers::{RunOutcome, Schedule};

use super::*;
use crate::erasure::{self, Erasure};
use crate::expiry::{self, ttl_row};
use crate::expiry_index::with_expiry;
use crate::extract::shared_marker;
use crate::extract_reader::extract_all;
use crate::limits::{ENTRY_BYTES_MAX, MESSAGE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::memory::MemoryState;
use crate::messages::{self, DEAD_LETTER, InboxMessage, PENDING};
use crate::parts::{self, PART_BYTES, Parts, SplitBatch};
use crate::replies::{HEADER, IdempotencyStatus, IdempotentCall};
use crate::rows::{AuxiliaryKind, RowKind};
use crate::sql_pages::{self, HEAD_KEY, Head, PAGE_BYTES};
use crate::timers::{self, MESSAGES, with_timer_index};
use crate::{inbox, key_layout, object};

const KEY: &str = "ada";
/// A key whose rows are adjacent to those of [`KEY`].
const NEIGHBOUR: &str = "ada\x01";
const TTL_MS: u32 = 1_000;
const CONTEXT: RequestContext<'static> = RequestContext { key: KEY, now: 5, state_bytes: u64::MAX };

/// The numbers of an object's rows.
#[derive(Clone, Copy, Debug, Default)]
struct Contents {
    values: usize,
    value_bytes: usize,
    large_values: usize,
    timers: usize,
    messages: usize,
    records: usize,
}

const SMALL: Contents =
    Contents { values: 3, value_bytes: 10, large_values: 1, timers: 2, messages: 3, records: 2 };

/// A workload's rows, written as a node writes them.
#[derive(Clone, Default)]
struct Shard {
    rows: MemoryState,
    next_parts_id: Cell<u128>,
    /// The rows after each batch, while they are being recorded.
    history: Option<Vec<MemoryState>>,
}

impl Shard {
    fn log(&mut self, batch: Vec<Write>) {
        let mut large_bytes = 0;
        for Write { key, value } in &batch {
            let bytes = large_row_bytes(key, value.as_ref());
            let bytes_max = if bytes > 0 { LARGE_ROW_BYTES_MAX } else { ROW_BYTES_MAX };
            assert!(key.len() <= 2 << 10 && value.as_ref().map_or(0, Bytes::len) <= bytes_max);
            large_bytes += bytes;
        }
        assert!(large_bytes <= LARGE_ROWS_BYTES_MAX);
        assert!(parts::total_bytes(&batch) - large_bytes + 6 * batch.len() < ENTRY_BYTES_MAX as usize);
        self.rows.apply(batch);
        if let Some(history) = &mut self.history {
            history.push(self.rows.clone());
        }
    }

    fn write(&mut self, writes: Vec<Write>) {
        let id = || Ok(self.next_parts_id.replace(self.next_parts_id.get() + 1).to_be_bytes());
        let split = parts::split_values(&|row| self.rows.get(row), writes, id).unwrap();
        for batch in split.batches(AllRules) {
            self.log(match batch {
                SplitBatch::Parts(writes) => writes,
                SplitBatch::Call(writes) => {
                    with_timer_index(&self.rows, with_expiry(&self.rows, writes).unwrap()).unwrap()
                }
            });
        }
        if !split.replaced.is_empty() {
            self.log(split.replaced.iter().flat_map(Parts::removal).collect());
        }
    }

    /// Returns the shard of a new owner that has recovered these rows.
    fn recover(rows: &MemoryState) -> Shard {
        let mut shard = Shard { rows: rows.clone(), next_parts_id: Cell::new(1 << 64), history: None };
        shard.rows.apply(parts::orphans(rows).unwrap().iter().flat_map(Parts::removal));
        shard
    }

    /// Adds rows to an object. Their contents and half of their names depend on `version`.
    fn fill(&mut self, key: &str, version: u8, contents: Contents) {
        let name = |number: usize| {
            if number.is_multiple_of(2) { format!("{number}") } else { format!("{number}.{version}") }
        };
        let set = |key: Bytes, value: Vec<u8>| Write { key, value: Some(value.into()) };
        for first in (0..contents.values).step_by(300) {
            let mut writes = Vec::new();
            for number in first..contents.values.min(first + 300) {
                let row =
                    key_layout::join((number % 3 == 0).then_some("bucket"), name(number).as_bytes()).unwrap();
                writes.extend((number % 5 == 0).then(|| set(ttl_row(&row), [version; 8].into())));
                writes.push(set(row, vec![version; if number == 1 { 0 } else { contents.value_bytes }]));
            }
            self.write(object::scope_writes(StateScope::Object, key, writes));
        }
        for number in 0..contents.large_values {
            let row = key_layout::join(None, format!("large {}", name(number)).as_bytes()).unwrap();
            let value = (0..(1 + 6 * number) * PART_BYTES + 1).map(|index| (index / 999) as u8 ^ version);
            self.write(object::scope_writes(StateScope::Object, key, vec![set(row, value.collect())]));
        }
        for number in 0..contents.timers {
            let schedule = Schedule { given_up: number as u32 % 2, ..Schedule::once(version.into()) };
            let timer = Timer::new(schedule, "m".into(), vec![version].into());
            self.write(vec![TimerName { key, name: &name(number) }.write(Some(&timer)).unwrap()]);
        }
        for number in 0..contents.messages {
            // The second message is staged in chunks, and some later ones are also large rows.
            let padding = " ".repeat(match number {
                1 => PART_BYTES,
                3 => 2 * ROW_BYTES_MAX,
                4..=6 => MESSAGE_BYTES_MAX,
                _ => 0,
            });
            let (method, headers, body) =
                (String::new(), Vec::new(), format!("{version} {number}{padding}").into());
            let message = InboxMessage { from: None, method, headers, body, ticket: None, trouble: None };
            self.write(inbox::enqueue(&self.rows, vec![(key.into(), message)], 1).unwrap().writes);
        }
        if let Some((number, message)) = inbox::next(AllRules, &self.rows, key).unwrap() {
            let rejection =
                inbox::record_attempt(&self.rows, key, number, &message, RunOutcome::Rejected, None, 1);
            self.write(rejection.unwrap().writes);
        }
        for number in 0..contents.records {
            let reply = GuestReply { status: 200, headers: Vec::new(), body: vec![version].into() };
            let record =
                call(key, version, number).record_reply(&self.rows, u64::MAX, 1, &reply, Duration::ZERO);
            self.write(record.unwrap());
        }
    }

    /// Runs the next step, and returns whether there was one.
    fn step(&mut self) -> bool {
        let pending =
            |rows: &MemoryState| rows.scan(&[PENDING], Some(&[PENDING + 1]), usize::MAX, usize::MAX);
        let Some(step) = next_step(&self.rows, KEY, CONTEXT.now).unwrap() else { return false };
        let expected = pending(&self.rows).unwrap().len().saturating_add_signed(step.update.pending_delta);
        self.write(step.update.writes);
        assert_eq!(pending(&self.rows).unwrap().len(), expected);
        true
    }

    /// Repeats a request until it is complete.
    fn request(
        &mut self,
        context: RequestContext<'_>,
        id: u64,
        action: RestoreAction,
    ) -> Result<(), RestoreError> {
        let request = RestoreRequest { id, action };
        if matches!(request.action, RestoreAction::Commit { .. }) {
            let metered = self.rows.0.iter().filter(|(row, _)| !is_staging_row(row));
            let metered = MemoryState(metered.map(|(row, value)| (row.clone(), value.clone())).collect());
            let mut check = QuotaCheck::new(
                &MeteredView { rows: &self.rows, bytes: metered.bytes() },
                context,
                &request,
            )?;
            while !check.advance(&self.rows)? {}
        }
        loop {
            let plan = handle_request(AllRules, &self.rows, context, &request)?;
            plan.batches.into_iter().for_each(|batch| self.write(batch));
            if plan.is_complete {
                return Ok(());
            }
            assert!(self.step(), "an incomplete request must make progress");
        }
    }

    fn restore(&mut self, id: u64, actions: &[RestoreAction]) {
        actions.iter().for_each(|action| self.request(CONTEXT, id, action.clone()).unwrap());
    }

    /// Fires the restore's timer until it is gone.
    fn run_timers(&mut self) {
        while find_due_timer(&self.rows, CONTEXT.now + u64::from(TTL_MS)).unwrap().is_some() {
            self.write(handle_timeout(&self.rows, KEY, CONTEXT.now).unwrap());
            while self.step() {}
        }
    }

    /// Checks that no row of a restore remains, and that every part and index row belongs to a value.
    fn assert_clean(&self) {
        let count =
            |kind| self.rows.0.keys().filter(|row| AuxiliaryKind::from_row(row) == Some(kind)).count();
        let manifests = self.rows.0.iter().filter(|(row, _)| parts::parse_manifest_key(row).is_some());
        let part_count =
            manifests.map(|(_, value)| parts::size_in_manifest(value).unwrap().div_ceil(PART_BYTES));
        assert_eq!(count(AuxiliaryKind::Part), part_count.sum::<usize>());
        assert_eq!(count(AuxiliaryKind::Ttl), count(AuxiliaryKind::TtlIndex));
        assert_eq!([AuxiliaryKind::StagedRestore, AuxiliaryKind::OrphanMarker].map(count), [0, 0]);
        assert_eq!(timer_name(KEY).read(&self.rows), Ok(None));
    }
}

/// A state whose size excludes staged rows, as on a node.
struct MeteredView<'a> {
    rows: &'a MemoryState,
    bytes: u64,
}

type Page = Result<Vec<(Bytes, Bytes)>, StateError>;

impl StateView for MeteredView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.rows.get(key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, rows: usize, bytes: usize) -> Page {
        self.rows.scan(start, end, rows, bytes)
    }

    fn scan_reverse(&self, start: &[u8], end: Option<&[u8]>, rows: usize, bytes: usize) -> Page {
        self.rows.scan_reverse(start, end, rows, bytes)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

fn call(key: &str, version: u8, number: usize) -> IdempotentCall {
    let headers = vec![(HEADER.to_owned(), format!("{version} {number}"))];
    let request =
        GuestRequest { key: key.into(), method: "m".into(), headers, body: Bytes::new(), http: None };
    IdempotentCall::from_request(&request).unwrap()
}

/// Everything that an object's calls and operators can observe.
#[derive(PartialEq, Eq)]
struct Observation {
    values: Vec<(Bytes, Option<Bytes>, Option<Bytes>)>,
    /// The object's timers, and its rows in the indexes of timers and TTLs.
    indexed_rows: Vec<(Bytes, Bytes)>,
    inbox: [Vec<Bytes>; 2],
    has_inbox_timer: bool,
    calls: Vec<IdempotencyStatus>,
}

fn observe(rows: &MemoryState, key: &str) -> Observation {
    let value = |(row, _): (&Bytes, &Bytes)| {
        let value = parts::read_split_value(&|row| rows.get(row), row).unwrap();
        (row.clone(), value, rows.get(&ttl_row(row)).unwrap())
    };
    let expiry_index = expiry::expired_range(key, u64::MAX);
    let is_indexed = |row: &Bytes| {
        let timer = match RowKind::from_row(row) {
            Some(RowKind::Timer | RowKind::TimerDeadLetter) => TimerName::from_row(row),
            _ => timers::parse_due_row(row).map(|(_, timer)| timer),
        };
        timer.is_some_and(|timer| timer.key == key && !timers::is_internal(timer.name))
            || expiry_index.contains(row)
    };
    let bodies =
        |kind| rows.0.range(messages::inbox_range(kind, key)).map(|(_, value)| value.clone()).collect();
    let calls = [1, 2].into_iter().flat_map(|version| (0..4).map(move |number| call(key, version, number)));
    Observation {
        values: rows.0.range(object::range(key)).map(value).collect(),
        indexed_rows: rows.0.clone().into_iter().filter(|(row, _)| is_indexed(row)).collect(),
        inbox: [PENDING, DEAD_LETTER].map(bodies),
        has_inbox_timer: TimerName { key, name: MESSAGES }.read(rows).unwrap().is_some(),
        calls: calls.map(|call| call.look_up(rows).unwrap()).collect(),
    }
}

/// Returns the requests that restore the object from a backup of these rows.
fn actions(backup: &MemoryState, part_rows: usize) -> Vec<RestoreAction> {
    let rows = extract_all(backup, KEY).into_iter().chain([shared_marker()]).collect();
    upload_actions(rows, part_rows, CommitMode::Replace)
}

fn upload_actions(rows: Vec<(Bytes, Bytes)>, part_rows: usize, mode: CommitMode) -> Vec<RestoreAction> {
    let rows: Vec<StateRow> = rows.into_iter().map(|(key, value)| StateRow { key, value }).collect();
    let parts = (0..)
        .zip(rows.chunks(part_rows))
        .map(|(part, rows)| RestoreAction::Stage { part, rows: rows.into() });
    let commit = RestoreAction::Commit { parts: rows.len().div_ceil(part_rows) as u32, mode };
    [RestoreAction::Begin { ttl_ms: TTL_MS }]
        .into_iter()
        .chain(parts)
        .chain([commit, RestoreAction::End])
        .collect()
}

fn shard_with(version: u8, contents: Contents) -> Shard {
    let mut shard = Shard::default();
    shard.fill(KEY, version, contents);
    shard.fill(NEIGHBOUR, version, SMALL);
    shard
}

fn check_interruptions(old: Contents, new: Contents, part_rows: usize) {
    let backup = shard_with(2, new).rows;
    check_requests(shard_with(1, old), &actions(&backup, part_rows), &backup);
}

/// Checks that the requests give the object its state in `result`, wherever they are interrupted.
fn check_requests(mut shard: Shard, requests: &[RestoreAction], result: &MemoryState) {
    let (old, new, neighbour) =
        (observe(&shard.rows, KEY), observe(result, KEY), observe(&shard.rows, NEIGHBOUR));
    let undo = actions(&shard.rows, 700);
    shard.history = Some(Vec::new());
    let (mut interruptions, mut is_committed) = (Vec::new(), false);
    for (index, action) in requests.iter().enumerate() {
        shard.request(CONTEXT, 7, action.clone()).unwrap();
        is_committed |= matches!(action, RestoreAction::Commit { .. });
        let history = shard.history.replace(Vec::new()).unwrap();
        interruptions.extend(history.into_iter().map(|rows| (index, is_committed, rows)));
    }
    for (index, is_committed, rows) in interruptions {
        let expected = if is_committed { &new } else { &old };
        let check = |shard: &Shard, expected: &Observation, case: &str| {
            let phase = RestoreMarker::read(&rows, KEY).unwrap().map(|marker| marker.phase);
            assert!(observe(&shard.rows, KEY) == *expected, "{case}, request {index}, {phase:?}");
            assert!(observe(&shard.rows, NEIGHBOUR) == neighbour, "{case}, request {index}, {phase:?}");
            shard.assert_clean();
        };
        assert!(
            is_switching(&rows, KEY).unwrap() || observe(&rows, KEY) == *expected,
            "a reader sees a mixture"
        );

        let mut shard = Shard::recover(&rows);
        shard.run_timers();
        check(&shard, expected, "the client is gone");

        let mut shard = Shard::recover(&rows);
        shard.restore(7, &requests[index..]);
        check(&shard, &new, "the client retries");

        let mut shard = Shard::recover(&rows);
        shard.restore(8, &undo);
        check(&shard, &old, "another restore follows");

        let mut shard = Shard::default();
        shard.restore(9, &actions(&rows, 700));
        assert!(observe(&shard.rows, KEY) == *expected, "a backup has a mixture, request {index}");

        let mut shard = Shard::recover(&rows);
        while is_switching(&shard.rows, KEY).unwrap() {
            shard.step();
        }
        shard.write(erasure::start_writes(&shard.rows, KEY, 5).unwrap().into());
        let mut erasure = Erasure::new(KEY);
        while let Some(step) = erasure.step(&shard.rows, 5).unwrap() {
            shard.write(step.writes);
        }
        assert_eq!(erasure::has_data(&shard.rows, KEY), Ok(false));
        shard.assert_clean();
    }
}

fn contents() -> impl Strategy<Value = Contents> {
    // Some counts exceed one step.
    let count = || prop_oneof![3 => 0..4_usize, 1 => 501..520_usize];
    (count(), prop_oneof![Just(10), Just(4_096)], 0..3_usize, count(), count(), 0..4_usize).prop_map(
        |(values, value_bytes, large_values, timers, messages, records)| Contents {
            values,
            value_bytes,
            large_values,
            timers,
            messages,
            records,
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn interrupted_restore_leaves_old_or_new_object(old in contents(), new in contents(), part_rows in 200..900_usize) {
        check_interruptions(old, new, part_rows);
    }
}

#[test]
fn every_phase_survives_interruption() {
    let contents = Contents { values: 301, value_bytes: 4_096, large_values: 2, messages: 502, ..SMALL };
    check_interruptions(contents, contents, 600);
}

/// Returns the rows of a database whose stamp is `version`.
fn database_rows(version: u8, pages: u32) -> Vec<(Bytes, Bytes)> {
    let (space, mut head) = (sql_pages::key_space(), Head::new(version.into()));
    let mut page_row = |number| head.add_page(number, &[version; PAGE_BYTES]).unwrap();
    let mut rows =
        Vec::from_iter((1..=pages).map(|number| (space.key(&sql_pages::page_key(number)), page_row(number))));
    rows.push((space.key(HEAD_KEY), head.encode()));
    rows
}

fn shard_with_database(version: u8, pages: u32) -> Shard {
    let mut shard = shard_with(1, SMALL);
    let writes =
        database_rows(version, pages).into_iter().map(|(key, value)| Write { key, value: Some(value) });
    shard.write(object::scope_writes(StateScope::Object, KEY, writes.collect()));
    shard
}

#[test]
fn replacing_database_keeps_other_rows() {
    for (old_pages, new_pages) in [(520, 3), (3, 140)] {
        let requests = upload_actions(database_rows(2, new_pages), 100, CommitMode::Database { stamp: 1 });
        check_requests(shard_with_database(1, old_pages), &requests, &shard_with_database(2, new_pages).rows);
    }
}

#[test]
fn rejected_database_changes_nothing() {
    let value = |bucket| vec![(key_layout::join(bucket, b"x").unwrap(), Bytes::new())];
    for (extra_rows, stamp, state_bytes, expected) in [
        (Vec::new(), 7, u64::MAX, "another stamp"),
        (value(None), 1, u64::MAX, "not part of a database"),
        (value(Some("bucket")), 1, u64::MAX, "not part of a database"),
        // The object's other rows are not freed, so the database cannot grow into their space.
        (Vec::new(), 1, 1, "state_bytes"),
    ] {
        let mut shard = shard_with_database(1, 3);
        let (before, context) = (observe(&shard.rows, KEY), RequestContext { state_bytes, ..CONTEXT });
        let requests =
            upload_actions([database_rows(2, 4), extra_rows].concat(), 100, CommitMode::Database { stamp });
        let error =
            requests.into_iter().try_for_each(|action| shard.request(context, 1, action)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        shard.run_timers();
        assert!(observe(&shard.rows, KEY) == before, "{expected}");
        shard.assert_clean();
    }
}

#[test]
fn overlapping_restores_do_not_mix() {
    let (first, second) = (actions(&shard_with(1, SMALL).rows, 4), shard_with(2, SMALL).rows);
    for sent in 1..first.len() - 1 {
        let mut shard = Shard::default();
        shard.restore(1, &first[..sent]);
        for action in actions(&second, 4) {
            shard.request(CONTEXT, 2, action).unwrap();
            assert_eq!(shard.request(CONTEXT, 1, first[sent].clone()), Err(RestoreError::NotInProgress));
            shard.request(CONTEXT, 1, RestoreAction::End).unwrap();
        }
        assert!(observe(&shard.rows, KEY) == observe(&second, KEY));
        shard.assert_clean();
    }
}

#[test]
fn missing_part_is_rejected() {
    let (requests, mut shard) = (actions(&shard_with(2, SMALL).rows, 4), Shard::default());
    shard.restore(1, &requests[..2]);
    for action in [&requests[3], &requests[requests.len() - 2]] {
        let error = shard.request(CONTEXT, 1, action.clone()).unwrap_err().to_string();
        assert!(error.contains("has 1 staged part(s)"), "{error}");
    }
}

#[test]
fn rows_that_the_switch_could_not_write_are_rejected() {
    let timer = |key| TimerName { key, name: "t" }.row();
    let cases = [
        (timer(NEIGHBOUR), Timer::internal(1).encode().unwrap(), "does not belong"),
        (erasure::marker_row(KEY), Vec::new(), "does not belong"),
        (timer(KEY), b"not a timer".to_vec(), "is invalid"),
        (vec![0; 1_300].into(), Vec::new(), "has a key of 1300 bytes"),
        (Bytes::from_static(b"\0v"), vec![0; VALUE_BYTES_MAX as usize + 1], "has a value of"),
        (messages::row(PENDING, KEY, 1), vec![0; LARGE_ROW_BYTES_MAX + 1], "has a value of"),
    ];
    let mut shard = Shard::default();
    shard.restore(1, &[RestoreAction::Begin { ttl_ms: TTL_MS }]);
    for (key, value, expected) in cases {
        let rows = vec![StateRow { key, value: value.into() }];
        let error =
            shard.request(CONTEXT, 1, RestoreAction::Stage { part: 0, rows }).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn largest_rows_fit_their_batches() {
    let (key, bucket) = ("k".repeat(object::KEY_BYTES_MAX), "b".repeat(255));
    let mut rows = BTreeMap::new();
    for number in 0..300 {
        let row = key_layout::join(Some(&bucket), format!("{number:01024}").as_bytes()).unwrap();
        let bytes = if number == 20 { VALUE_BYTES_MAX as usize } else { 1 };
        rows.extend([(ttl_row(&row), Bytes::from(vec![1; 8])), (row, Bytes::from(vec![2; bytes]))]);
    }
    let part = rows.iter().map(|(key, value)| StateRow { key: key.clone(), value: value.clone() }).collect();
    let (mut shard, context) = (Shard::default(), RequestContext { key: &key, ..CONTEXT });
    let stage = RestoreAction::Stage { part: 0, rows: part };
    for action in [
        RestoreAction::Begin { ttl_ms: TTL_MS },
        stage,
        RestoreAction::Commit { parts: 1, mode: CommitMode::Replace },
    ] {
        shard.request(context, 1, action).unwrap();
    }
    while let Some(step) = next_step(&shard.rows, &key, 5).unwrap() {
        shard.write(step.update.writes);
    }
    assert!(BTreeMap::from_iter(extract_all(&shard.rows, &key)) == rows);
}

#[test]
fn many_undone_calls_are_forgotten() {
    let (mut shard, backup) = (Shard::default(), shard_with(2, SMALL).rows);
    shard.fill(KEY, 1, Contents { records: 35_000, ..Contents::default() });
    shard.restore(1, &actions(&backup, 100));
    assert!(observe(&shard.rows, KEY) == observe(&backup, KEY));
    assert_eq!(shard.rows.0.keys().filter(|row| row[0] == RowKind::Reply as u8).count(), SMALL.records);
}

#[test]
fn quota_applies_to_the_result() {
    let contents = |values| Contents { values, value_bytes: 4_096, ..Contents::default() };
    // The neighbour has about 100 KB, and each value 4 KB.
    for (old, new, state_bytes, fits) in [
        (300, 300, 1_500_000, true),
        (300, 300, 1, true),
        (300, 301, 1, false),
        (300, 330, 1_500_000, true),
        (300, 350, 1_500_000, false),
        (0, 400, 1_500_000, false),
    ] {
        let (mut shard, backup) = (shard_with(1, contents(old)), shard_with(2, contents(new)).rows);
        let (before, context) = (observe(&shard.rows, KEY), RequestContext { state_bytes, ..CONTEXT });
        let result =
            actions(&backup, 50).into_iter().try_for_each(|action| shard.request(context, 1, action));
        shard.run_timers();
        match result {
            Ok(()) => assert!(fits && observe(&shard.rows, KEY) == observe(&backup, KEY), "{old} {new}"),
            Err(RestoreError::Quota { .. }) => {
                assert!(!fits && observe(&shard.rows, KEY) == before, "{old} {new}")
            }
            Err(error) => panic!("{error}"),
        }
    }
}
