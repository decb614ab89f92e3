//! Compares history with a model that stores a snapshot for each write.

use std::collections::BTreeMap;

use proptest::prelude::*;
use shardloom_protocol::history::{Moment, PastState};
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::AllRules;

use super::*;
use crate::expiry::ttl_row;
use crate::expiry_index::with_expiry;
use crate::extract_reader::extract_all;
use crate::key_layout::KeySpace;
use crate::memory::MemoryState;
use crate::object::scope_writes;
use crate::rewind::plan_staging;
use crate::staged_restore::{RequestContext, RestoreError, handle_request, is_switching, next_step};

const KEY: &str = "ada";
const DAY: u64 = 86_400_000;
const INTERVAL: u64 = DAY / INTERVALS;

type Rows = BTreeMap<Bytes, Bytes>;

struct Shard {
    rows: MemoryState,
    context: RecordContext<'static>,
    /// Each write's context, and the object before it.
    log: Vec<(RecordContext<'static>, Rows)>,
    snapshots: BTreeMap<u64, Rows>,
}

impl Shard {
    fn new(bytes_max: u64) -> Shard {
        let now = 100 * DAY;
        let coverage = Coverage { id: 1, retention_ms: DAY, floor: Floor { since: now, version: 1 } };
        let cause = Some(PointCause::Handler);
        let context = RecordContext {
            key: KEY,
            coverage,
            now,
            version: 2,
            cause,
            bytes_max,
            shard_bytes: 0,
            new_id: 0,
        };
        let mut shard =
            Shard { rows: MemoryState::default(), context, log: Vec::new(), snapshots: BTreeMap::new() };
        shard.apply(HistoryBatch::default());
        shard
    }

    fn apply(&mut self, batch: HistoryBatch) {
        self.rows.apply(batch.writes);
        self.rows.apply([Coverage::write(Some(&self.context.coverage))]);
        self.context.new_id += 1;
        self.context.shard_bytes = self.context.shard_bytes.checked_add_signed(batch.growth).unwrap();
        let rows = self.rows.0.iter().filter(|(row, _)| is_history_row(row) && row.len() > 2);
        assert_eq!(
            rows.map(|(row, value)| (row.len() + value.len()) as u64).sum::<u64>(),
            self.context.shard_bytes
        );
    }

    fn current(&self) -> Rows {
        extract_all(&self.rows, KEY).into_iter().collect()
    }

    /// Logs a write, or only its first `crash_after` batches of images.
    fn attempt(&mut self, writes: Vec<Write>, crash_after: Option<usize>) {
        self.attempt_scoped(scope_writes(StateScope::Object, KEY, writes), crash_after);
    }

    fn attempt_scoped(&mut self, writes: Vec<Write>, crash_after: Option<usize>) {
        let before = self.current();
        self.log.push((self.context, before.clone()));
        let batches = match record(&self.rows, self.context, &writes).unwrap() {
            Some(recording) => {
                self.snapshots.entry(recording.point).or_insert(before);
                recording.batches
            }
            None => vec![record_loss(&self.rows, self.context).unwrap()],
        };
        batches.into_iter().take(crash_after.unwrap_or(usize::MAX)).for_each(|batch| self.apply(batch));
        if crash_after.is_none() {
            self.rows.apply(with_expiry(&self.rows, writes).unwrap());
        }
    }

    fn write(&mut self, writes: impl IntoIterator<Item = Write>) {
        self.attempt(writes.into_iter().collect(), None);
    }

    fn prune(&mut self) {
        let mut cursor = Bytes::new();
        while let Some(step) =
            prune(&self.rows, KEY, Some(&self.context.coverage), self.context.now, &mut cursor).unwrap()
        {
            self.context.coverage.floor.raise(step.floor.unwrap_or_default());
            self.apply(step.batch);
        }
    }

    fn select(&mut self, moment: Moment) -> Result<PastState, HistoryError> {
        let RecordContext { coverage, now, new_id, .. } = self.context;
        let selection = select(&self.rows, KEY, &coverage, moment, now, new_id)?;
        self.apply(selection.batch);
        Ok(selection.state)
    }

    fn read_state(&self, state: PastState) -> Result<Rows, HistoryError> {
        let mut rows = Rows::new();
        let mut next = Some(Bytes::new());
        while let Some(start) = next {
            let page = read_page(&self.rows, KEY, state, &start, self.context.now)?;
            rows.extend(page.rows);
            next = page.next;
        }
        Ok(rows)
    }

    fn read(&mut self, moment: Moment) -> Result<Rows, HistoryError> {
        self.select(moment).and_then(|state| self.read_state(state))
    }

    fn list(&self) -> shardloom_protocol::history::RestorePoints {
        list(&self.rows, KEY, &self.context.coverage, self.context.now).unwrap()
    }

    /// Handles a request of a restore as one time slice, but logs at most `batches_max` batches.
    fn request(&mut self, action: RestoreAction, batches_max: usize) -> Result<bool, RestoreError> {
        self.apply(close_point(&self.rows, KEY)?);
        let context = RequestContext { key: KEY, now: self.context.now, state_bytes: u64::MAX };
        let request = RestoreRequest { id: 1, action };
        let plan = match plan_staging(&self.rows, context, &request)? {
            Some(plan) => plan,
            None => handle_request(AllRules, &self.rows, context, &request)?,
        };
        plan.batches.into_iter().take(batches_max).for_each(|writes| self.rows.apply(writes));
        Ok(plan.is_complete)
    }

    /// Rewinds the object, while `between` runs before each request. It returns the batches to log of that
    /// request. Checks that a backup after any step of the switch has the result.
    fn rewind(
        &mut self,
        state: PastState,
        mut between: impl FnMut(&mut Shard) -> usize,
    ) -> Result<(), RestoreError> {
        self.request(RestoreAction::Begin { ttl_ms: 1_000 }, 1)?;
        while !is_switching(&self.rows, KEY)? {
            let batches_max = between(self);
            let before = self.current();
            let mode = CommitMode::RewindTo { state, force: false };
            let is_complete = self.request(RestoreAction::Commit { parts: 0, mode }, batches_max)?;
            assert!(is_complete || self.current() == before);
        }
        let expected = self.current();
        self.context.cause = Some(PointCause::Restore);
        self.write([]);
        self.context.cause = None;
        while let Some(step) = next_step(&self.rows, KEY, self.context.now)? {
            self.attempt_scoped(step.update.writes, None);
            assert!(self.current() == expected);
        }
        Ok(())
    }

    /// Checks that a state has no write after `time`, and all writes from more than an interval before it.
    fn is_valid_at(&self, rows: &Rows, time: u64) -> bool {
        let current = self.current();
        (0..=self.log.len()).any(|count| {
            let (included, undone) = self.log.split_at(count);
            included.iter().all(|(write, _)| write.now <= time)
                && undone.iter().all(|(write, _)| write.now + INTERVAL > time)
                && undone.first().map_or(&current, |(_, before)| before) == rows
        })
    }
}

/// Returns a write to a value, a page or a timer. A size of 0 removes the row.
fn set(row: u8, fill: u8, bytes: usize) -> Write {
    let space = [KeySpace::plain(), crate::sql_pages::key_space(), KeySpace::timers(KEY)];
    Write {
        key: space[usize::from(row % 3)].key(&[b'a' + row]),
        value: (bytes > 0).then(|| vec![fill; bytes].into()),
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(u8, u8, usize)>, PointCause, Option<usize>),
    Wait(i64),
    Deploy(u64),
    Prune,
    Read(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = prop_oneof![3 => Just(0), 9 => 1..99_usize, 1 => Just(600_000)];
    let cause = prop_oneof![
        4 => Just(PointCause::Handler),
        1 => Just(PointCause::Migration),
        1 => Just(PointCause::Operator),
    ];
    let write = (
        prop::collection::vec((0..6_u8, any::<u8>(), bytes), 1..4),
        cause,
        prop::option::weighted(0.2, 1..3_usize),
    );
    let day = DAY as i64;
    prop_oneof![
        9 => write.prop_map(|(rows, cause, crash_after)| Step::Write(rows, cause, crash_after)),
        5 => (0..2 * INTERVAL as i64).prop_map(Step::Wait),
        1 => prop::sample::select(vec![-day / 2, day / 2, day, 30 * day]).prop_map(Step::Wait),
        1 => (2..5_u64).prop_map(Step::Deploy),
        2 => Just(Step::Prune),
        3 => (0..4 * INTERVAL).prop_map(Step::Read),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn reads_match_the_model_despite_crashes_limits_and_clock_steps(
        steps in prop::collection::vec(step(), 1..50),
        bytes_max in prop::sample::select(vec![2_000, 4_000_000, HISTORY_BYTES_DEFAULT]),
    ) {
        let mut shard = Shard::new(bytes_max);
        let mut open_reads = Vec::new();
        for step in steps {
            match step {
                Step::Write(rows, cause, crash_after) => {
                    shard.context.cause = Some(cause);
                    let writes = rows.into_iter().map(|(row, fill, size)| set(row, fill, size));
                    shard.attempt(writes.collect(), crash_after);
                }
                Step::Wait(ms) => shard.context.now = shard.context.now.saturating_add_signed(ms),
                Step::Deploy(version) => shard.context.version = version,
                Step::Prune => shard.prune(),
                Step::Read(age) => {
                    let time = shard.context.now - age;
                    match shard.select(Moment::UnixMs(time)) {
                        Ok(state) => {
                            let rows = shard.read_state(state)?;
                            prop_assert!(shard.is_valid_at(&rows, time));
                            let mut nearer = shard.list().points;
                            nearer.retain(|point| point.number > state.point && point.unix_ms <= time);
                            let has_clock_step = !shard.log.is_sorted_by_key(|(write, _)| write.now);
                            prop_assert!(nearer.is_empty() || has_clock_step);
                            open_reads.push((state, rows));
                        }
                        Err(HistoryError::TooOld) => prop_assert!(Some(time) < shard.list().since_unix_ms),
                        Err(HistoryError::ClockStep) => {
                            prop_assert!(!shard.log.is_sorted_by_key(|(write, _)| write.now));
                        }
                        Err(error) => prop_assert!(error == HistoryError::NoObject && shard.current().is_empty()),
                    }
                }
            }
        }
        for (state, rows) in open_reads {
            prop_assert!([Ok(rows), Err(HistoryError::Dropped)].contains(&shard.read_state(state)));
        }
        for point in shard.list().points {
            prop_assert!(shard.read(Moment::Point(point.number))? == shard.snapshots[&point.number]);
        }
        for version in 2..5 {
            let result = shard.read(Moment::BeforeVersion(version));
            let mut calls =
                shard.log.iter().filter(|(write, _)| write.cause.is_some_and(PointCause::is_by_version));
            let expected = calls.find(|(write, _)| write.version == version).map(|(_, before)| before.clone());
            let is_refused = matches!(result, Err(HistoryError::OldVersion(_) | HistoryError::NoObject));
            prop_assert!(is_refused || result == expected.ok_or(HistoryError::NoWrite(version)));
        }
        shard.context.now += 2_000 * DAY;
        shard.prune();
        prop_assert_eq!(shard.context.shard_bytes, 0);
    }
}

/// Returns one call's writes. Some values have a TTL, and some need a step of their own.
fn call() -> impl Strategy<Value = Vec<Write>> {
    let bytes = prop_oneof![3 => Just(0), 9 => 1..99_usize, 3 => Just(300_000)];
    let writes = |(row, (fill, bytes, has_ttl)): (u8, (u8, usize, bool))| {
        let write = set(row, fill, bytes);
        let expiry = Bytes::from((200 * DAY + u64::from(fill)).to_be_bytes().to_vec());
        let ttl = Write { key: ttl_row(&write.key), value: Some(expiry) };
        [write].into_iter().chain((has_ttl && bytes > 0 && row % 3 == 0).then_some(ttl))
    };
    prop::collection::btree_map(0..9_u8, (any::<u8>(), bytes, any::<bool>()), 1..5)
        .prop_map(move |rows| rows.into_iter().flat_map(writes).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn rewind_gives_its_point_despite_calls_and_crashes_and_can_be_undone(
        calls in prop::collection::vec((call(), 0..INTERVAL), 1..12),
        mut concurrent in prop::collection::vec((call(), prop::sample::select(vec![0, 1, 99, 99])), 0..8),
        point in any::<prop::sample::Index>(),
    ) {
        let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
        for (writes, pause) in calls {
            shard.context.now += pause;
            shard.write(writes);
        }
        let point = point.get(&shard.list().points).number;
        let state = shard.select(Moment::Point(point))?;
        let mut replaced = Rows::new();
        shard.rewind(state, |shard| {
            let (writes, batches_max) = concurrent.pop().unzip();
            writes.into_iter().for_each(|writes| shard.write(writes));
            replaced = shard.current();
            batches_max.unwrap_or(usize::MAX)
        })?;
        prop_assert!(shard.current() == shard.snapshots[&point]);
        let undo_point = shard.list().points.last().unwrap().number;
        prop_assert!(shard.read(Moment::Point(undo_point))? == replaced);
    }
}

#[test]
fn rewind_copies_only_the_changed_rows() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    shard.write((0..100).map(|row| set(row, 1, 4_000)));
    let before = shard.current();
    shard.context.now += INTERVAL;
    let state = shard.select(Moment::AgoMs(0)).unwrap();
    shard.write([set(7, 2, 4_000)]);
    let history_bytes = shard.context.shard_bytes;
    shard.rewind(state, |_| usize::MAX).unwrap();
    assert!(shard.current() == before);
    assert!(shard.context.shard_bytes - history_bytes < 5_000);
}

#[test]
fn rewind_fails_if_a_call_has_no_images() {
    let mut shard = Shard::new(100_000);
    shard.write([set(0, 1, 50_000)]);
    shard.context.now += INTERVAL;
    let state = shard.select(Moment::AgoMs(0)).unwrap();
    shard.write([set(1, 1, 1)]);
    let mut calls = vec![Some(set(0, 2, 1)), None];
    let result = shard.rewind(state, |shard| {
        calls.pop().flatten().into_iter().for_each(|write| shard.write([write]));
        usize::MAX
    });
    assert_eq!(result, Err(HistoryError::Dropped.into()));
}

#[test]
fn switch_stays_in_its_point_across_an_interval_and_a_deploy() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    shard.write([set(0, 1, 1), set(1, 1, 1)]);
    let before = shard.current();
    shard.context.cause = Some(PointCause::Restore);
    shard.write([]);
    shard.context.cause = None;
    for write in [set(0, 0, 0), set(1, 0, 0), set(0, 2, 1)] {
        shard.context.now += INTERVAL;
        shard.context.version += 1;
        shard.write([write]);
    }
    let points = shard.list().points;
    assert_eq!(points.len(), 2);
    assert_eq!(shard.read(Moment::Point(points[1].number)), Ok(before));
}

#[test]
fn delete_of_200_mib_refuses_earlier_times() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    let value = set(0, 1, 8 << 20).value;
    shard.write((0..25).map(|row| Write { value: value.clone(), ..set(3 * row, 0, 0) }));
    shard.context.now += 2 * INTERVAL;
    shard.write((0..25).map(|row| set(3 * row, 0, 0)));
    assert_eq!(shard.read(Moment::AgoMs(1)), Err(HistoryError::TooOld));
    assert_eq!(shard.read(Moment::AgoMs(0)), Ok(Rows::new()));
}

#[test]
fn expired_value_is_absent_at_every_point() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    let expiry = (shard.context.now + 3 * INTERVAL).to_be_bytes();
    shard.write([
        set(0, 1, 1),
        Write { key: ttl_row(&set(0, 1, 1).key), value: Some(expiry.to_vec().into()) },
    ]);
    let with_ttl = shard.current();
    shard.context.version = 3;
    shard.write([set(0, 2, 1)]);
    assert_eq!(shard.read(Moment::BeforeVersion(3)), Ok(with_ttl));
    shard.context.now += 3 * INTERVAL;
    for version in [2, 3] {
        assert_eq!(shard.read(Moment::BeforeVersion(version)), Ok(Rows::new()));
    }
}

#[test]
fn longer_retention_does_not_extend_the_past() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    shard.write([set(0, 1, 1)]);
    shard.context.now += 3 * DAY;
    shard.prune();
    assert_eq!(Head::read(&shard.rows, KEY), Ok(None));
    shard.context.coverage = shard.context.coverage.with_retention(7 * DAY, shard.context.now);
    assert_eq!(shard.read(Moment::AgoMs(DAY + 1)), Err(HistoryError::TooOld));
    assert_eq!(shard.read(Moment::AgoMs(DAY)), Ok(shard.current()));
    assert_eq!(shard.read(Moment::BeforeVersion(2)), Err(HistoryError::OldVersion(2)));
}

#[test]
fn oldest_points_are_dropped_at_the_limit() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    shard.context.cause = Some(PointCause::Operator);
    for _ in 0..=record::POINTS_MAX {
        shard.write([set(0, 1, 1)]);
    }
    assert_eq!(shard.list().points.len() as u64, record::POINTS_MAX);
}

#[test]
fn row_format_is_stable() {
    let mut shard = Shard::new(HISTORY_BYTES_DEFAULT);
    shard.context.now = 5;
    shard.context.coverage = Coverage { id: 7, retention_ms: 9, floor: Floor { since: 3, version: 1 } };
    shard.context.new_id = 0;
    shard.rows.apply(scope_writes(StateScope::Object, KEY, vec![set(0, b'v', 1)]));
    shard.write([set(0, 0, 0)]);
    let expected: [(&[u8], &[u8]); 4] = [
        (b"\x0f\x0b", &[7, 9, 3, 1]),
        (b"\x0f\x0bada\0", &[7, 0, 3, 1, 1, 2, 1, 5, 6, 2, 0, 0, 6, 41, 0, 0]),
        (b"\x0f\x0cada\0\0\0\0\0\0\0\0\x01", &[5, 6, 2, 0, 0]),
        (b"\x0f\x0cada\0\0\0\0\0\0\0\0\x01\0\0a", &[0, 1, 1, b'v', 0]),
    ];
    assert_eq!(Vec::from_iter(shard.rows.0.iter().map(|(row, value)| (&row[..], &value[..]))), expected);
}
