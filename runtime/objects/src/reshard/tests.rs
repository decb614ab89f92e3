//! Reshards generated clusters, and compares what every key observes with and without resharding.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout;
use shardloom_protocol::live::{FeedEntry, SocketContext, SocketId};
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_sharding::ids::{Epoch, NodeId, Position};
use shardloom_sharding::key::shard_of_str;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::{RunOutcome, Schedule};

use super::*;
use crate::erasure::{self, Erasure};
use crate::expiry::{self, ExpiryWatermark};
use crate::in_flight::{DeliveryMarks, OutgoingMessage};
use crate::memory::MemoryState;
use crate::messages::{self, Channel, DEAD_LETTER, SentMessage, StagedMessage, encode};
use crate::outbox::{self, DeliveryBatch, MessageNamer};
use crate::parts::{self, PART_BYTES, SplitBatch};
use crate::replies::{HEADER, IdempotencyStatus, IdempotentCall, RECORD_AGE_MAX, RECORDS_MAX, REPLIES_MAX};
use crate::rows::{AuxiliaryKind, RowKind};
use crate::staged_restore::{self, RequestContext};
use crate::state::{StateView, Write};
use crate::timer_scheduler::WorkloadShard;
use crate::timers::{self, Timer, TimerName};
use crate::{expiry_index, feed, inbox, key_layout, object, sockets};

const WORKLOADS: [&str; 2] = ["a", "b"];
const KEYS: [&str; 6] = ["", "ada", "adam", "bob", "é", "z"];

/// A workload and a key.
type Object = (&'static str, &'static str);

/// A shard count, and each workload's shard function: 0 is the built-in one, and others salt the key.
#[derive(Clone, Copy, Debug)]
struct Layout {
    shards: u32,
    functions: [u8; 2],
}

impl Layout {
    fn function(self, workload: &str) -> u8 {
        self.functions[usize::from(workload == WORKLOADS[1])]
    }

    fn shard_of(self, workload: &str, key: &str) -> ShardId {
        shard_of_str(&format!("{}{key}", "salt".repeat(self.function(workload).into())), self.shards)
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Set,
    SetExpiring,
    SetLarge,
    AbandonLarge,
    StartSweep,
    SetTimer,
    DeadLetterTimer,
    Send(Object),
    /// Delivers the channels of the object's shard, but loses the confirmations.
    Deliver,
    /// Delivers and confirms them while a backup is running.
    DeliverAndRetain,
    RejectMessage,
    Record,
    /// Records a call as early releases did, without the hash of its key.
    RecordWithoutOwner,
    Erase,
    Publish,
    Watch,
    /// Stages a value, and every message to the object that a sender still stores.
    StageRestore,
    /// Also commits that restore, and runs this many steps of its switch.
    CommitRestore(usize),
}

const SINGLE_STEPS: [Step; 15] = [
    Step::Set,
    Step::SetExpiring,
    Step::SetLarge,
    Step::AbandonLarge,
    Step::StartSweep,
    Step::SetTimer,
    Step::DeadLetterTimer,
    Step::DeliverAndRetain,
    Step::Deliver,
    Step::RejectMessage,
    Step::Record,
    Step::RecordWithoutOwner,
    Step::Erase,
    Step::Publish,
    Step::Watch,
];

#[derive(Clone)]
struct Cluster {
    layout: Layout,
    origin: u64,
    states: BTreeMap<(ShardId, &'static str), MemoryState>,
    /// The number of steps so far, which serves as time, log position and unique ID.
    clock: u64,
    calls: Vec<(Object, IdempotentCall)>,
}

fn objects() -> impl Iterator<Item = Object> {
    WORKLOADS.into_iter().flat_map(|workload| KEYS.map(|key| (workload, key)))
}

fn call(key: &str, id: u64) -> IdempotentCall {
    let headers = vec![(HEADER.to_owned(), id.to_string())];
    let request =
        GuestRequest { key: key.into(), method: "m".into(), headers, body: Bytes::new(), http: None };
    IdempotentCall::from_request(&request).unwrap()
}

fn record(state: &mut MemoryState, call: &IdempotentCall, elapsed: Duration) {
    let reply = GuestReply { status: 200, headers: Vec::new(), body: "reply".into() };
    state.apply(call.record_reply(state, u64::MAX, 1, &reply, elapsed).unwrap());
}

fn write(state: &mut MemoryState, writes: Vec<Write>) {
    let writes = expiry_index::with_expiry(state, writes).unwrap();
    state.apply(timers::with_timer_index(state, writes).unwrap());
}

fn value_row(key: &str, bucket: Option<&str>, name: &str) -> Bytes {
    [object::prefix(key), key_layout::join(bucket, name.as_bytes()).unwrap()].concat().into()
}

fn rows_in(state: &MemoryState, range: std::ops::Range<Bytes>) -> Vec<(Bytes, Bytes)> {
    state.scan(&range.start, Some(&range.end), usize::MAX, usize::MAX).unwrap()
}

impl Cluster {
    fn new(layout: Layout) -> Cluster {
        Cluster { layout, origin: 0, states: BTreeMap::new(), clock: 0, calls: Vec::new() }
    }

    fn state(&mut self, (workload, key): Object) -> &mut MemoryState {
        self.states.entry((self.layout.shard_of(workload, key), workload)).or_default()
    }

    fn run(&mut self, object: Object, step: Step) {
        self.clock += 1;
        match step {
            Step::Deliver | Step::DeliverAndRetain => {
                objects().for_each(|object| self.run_switch(object, usize::MAX))
            }
            _ => self.run_switch(object, usize::MAX),
        }
        let ((workload, key), now, layout, origin) = (object, self.clock, self.layout, self.origin);
        let state = self.state(object);
        let set = |key: Bytes, value: Vec<u8>| Write { key, value: Some(value.into()) };
        let text = now.to_string().into_bytes();
        let writes = match step {
            Step::Set => vec![set(value_row(key, Some("bucket"), "plain"), text)],
            Step::SetExpiring => {
                let row = value_row(key, None, "expiring");
                vec![set(expiry::ttl_row(&row), now.to_be_bytes().into()), set(row, text)]
            }
            Step::SetLarge | Step::AbandonLarge => {
                let writes = vec![set(value_row(key, None, "large"), vec![now as u8; PART_BYTES + 1])];
                let id = || Ok(u128::from(now).to_be_bytes());
                let split = parts::split_values(&|row| state.get(row), writes, id).unwrap();
                let batches = split.batches(AllRules).into_iter().flat_map(|batch| match (batch, step) {
                    (SplitBatch::Call(_), Step::AbandonLarge) => Vec::new(),
                    (SplitBatch::Parts(writes) | SplitBatch::Call(writes), _) => writes,
                });
                return state.apply(batches);
            }
            Step::StartSweep => {
                let resume_at = expiry::expired_range(key, now).start;
                vec![ExpiryWatermark::write(key, Some(&ExpiryWatermark { until: now, resume_at }))]
            }
            Step::SetTimer | Step::DeadLetterTimer => {
                let given_up = u32::from(matches!(step, Step::DeadLetterTimer));
                let timer = Timer::new(Schedule { given_up, ..Schedule::once(now) }, "m".into(), text.into());
                vec![TimerName { key, name: &format!("t{given_up}") }.write(Some(&timer)).unwrap()]
            }
            Step::Send((receiver, to)) => {
                let (from, method, mut text) = (key.to_owned(), "m".to_owned(), text);
                if now % 8 == 0 {
                    text.resize(shardloom_protocol::batch::ROW_BYTES_MAX + 1, b' ');
                }
                let message = SentMessage { from, to: to.into(), method, body: text.into(), known: 0 };
                let staged = key_layout::KeySpace::outbox(receiver).key(&0_u32.to_be_bytes());
                assert!(StagedMessage::from_row(&staged).is_some());
                let namer = MessageNamer { epoch: Epoch(1), last: Position(now), origin };
                let writes = vec![set(staged, encode(&message).unwrap())];
                namer.assign_names(AllRules, writes, vec![layout.shard_of(receiver, to)])
            }
            Step::Deliver | Step::DeliverAndRetain => {
                let source = (layout.shard_of(workload, key), workload);
                self.deliver(source, matches!(step, Step::DeliverAndRetain).then_some(true));
                return;
            }
            Step::RejectMessage => {
                let Some((number, message)) = inbox::next(AllRules, state, key).unwrap() else { return };
                let run = RunOutcome::Rejected;
                inbox::record_attempt(state, key, number, &message, run, None, now).unwrap().writes
            }
            Step::Record | Step::RecordWithoutOwner => {
                let (call, before) = (call(key, now), state.clone());
                record(state, &call, Duration::from_secs(now % 3));
                if matches!(step, Step::RecordWithoutOwner) {
                    let is_new = |row: &Bytes| row[0] == RowKind::Reply as u8 && !before.0.contains_key(row);
                    let (_, value) = state.0.iter_mut().find(|(row, _)| is_new(row)).unwrap();
                    value.truncate(value.len() - 8);
                }
                return self.calls.push((object, call));
            }
            Step::Erase => erasure::start_writes(state, key, now).unwrap().into(),
            Step::StageRestore => return self.stage_restore(object, None),
            Step::CommitRestore(steps) => {
                self.stage_restore(
                    object,
                    Some(RestoreAction::Commit { parts: 1, mode: CommitMode::Replace }),
                );
                return self.run_switch(object, steps);
            }
            Step::Publish => {
                let context = feed::FeedContext { key, now, nonce: 1 };
                write(state, feed::create(AllRules, state, context).unwrap().1);
                let staged = feed::stage_entries(&[FeedEntry::Recheck(now.to_string())]);
                let change = feed::FeedChange::Publish(staged.value.unwrap());
                feed::update(AllRules, state, feed::FeedContext { nonce: 2, ..context }, change)
                    .unwrap()
                    .writes
            }
            Step::Watch => {
                let context =
                    SocketContext { socket: SocketId(now.into()), node: NodeId(1), is_watched: false };
                sockets::watch(AllRules, state, key, context, "closed", now).unwrap()
            }
        };
        write(state, writes);
    }

    fn stage_restore(&mut self, object: Object, commit: Option<RestoreAction>) {
        let ((workload, key), id) = (object, self.clock);
        let mut rows =
            vec![StateRow { key: Bytes::from_static(b"\0restored"), value: id.to_string().into() }];
        for ((shard, sender), state) in &self.states {
            for (row, value) in &state.0 {
                let Some(message) = OutgoingMessage::parse(*shard, sender, row) else { continue };
                let extracted = message.extract_row(workload, key, value).unwrap();
                rows.extend(extracted.map(|(key, value)| StateRow { key, value }));
            }
        }
        self.run_erasure(object);
        let (state, context) = (self.state(object), RequestContext { key, now: 0, state_bytes: u64::MAX });
        let actions = [RestoreAction::Begin { ttl_ms: 1 }, RestoreAction::Stage { part: 0, rows }];
        for request in actions.into_iter().chain(commit).map(|action| RestoreRequest { id, action }) {
            loop {
                let plan = staged_restore::handle_request(AllRules, state, context, &request).unwrap();
                plan.batches.into_iter().for_each(|batch| write(state, batch));
                if plan.is_complete {
                    break;
                }
                write(state, staged_restore::next_step(state, key, 0).unwrap().unwrap().update.writes);
            }
        }
    }

    /// Runs up to `steps` steps of an object's switch.
    fn run_switch(&mut self, object: Object, steps: usize) {
        let state = self.state(object);
        for _ in 0..steps {
            let Some(step) = staged_restore::next_step(state, object.1, 0).unwrap() else { break };
            let split = parts::split_values(&|row| state.get(row), step.update.writes, || unreachable!());
            write(state, split.unwrap().writes);
        }
    }

    fn run_erasure(&mut self, object: Object) {
        let (state, mut erasure) = (self.state(object), Erasure::new(object.1));
        while let Some(update) = erasure.step(state, 0).unwrap() {
            write(state, update.writes);
        }
    }

    /// Delivers one batch on each channel of a shard, and returns whether there was any. With `confirm`, the
    /// sender learns of it, and the value says whether a backup is running.
    fn deliver(&mut self, source: (ShardId, &'static str), confirm: Option<bool>) -> bool {
        let location = WorkloadShard { shard: source.0, workload: source.1.into() };
        let mut has_delivered = false;
        for channel in outbox::list_channels(&self.states[&source], &location).unwrap() {
            let batch =
                DeliveryBatch::oldest(AllRules, &self.states[&source], &channel, self.origin).unwrap();
            let Some(batch) = batch else { continue };
            assert!(batch.keys().all(|key| self.layout.shard_of(&channel.to, key.unwrap()) == channel.shard));
            let receiver = WORKLOADS.into_iter().find(|name| **name == *channel.to).unwrap();
            let state = self.states.entry((channel.shard, receiver)).or_default();
            let (messages, mark) =
                inbox::accept_delivery(AllRules, state, &batch.delivery(), |_| true).unwrap();
            write(state, inbox::enqueue(state, messages, 0).unwrap().writes);
            state.apply(mark);
            if let Some(Ok((writes, _))) = confirm.map(|is_backup| batch.confirm(self.origin, is_backup)) {
                self.states.get_mut(&source).unwrap().apply(writes);
            }
            has_delivered = true;
        }
        has_delivered
    }

    fn rows(&self, shard: ShardId) -> Vec<StateRow> {
        let states = self.states.iter().filter(|((other, _), _)| *other == shard);
        let rows = states.flat_map(|((_, workload), state)| {
            state.0.iter().map(|(row, value)| StateRow::new(workload, row, value.clone()))
        });
        rows.collect()
    }

    fn marks(&self) -> DeliveryMarks {
        let rows = || {
            self.states.iter().flat_map(|(location, state)| state.0.iter().map(move |row| (*location, row)))
        };
        let messages: Vec<OutgoingMessage> =
            rows().filter_map(|((shard, name), (row, _))| OutgoingMessage::parse(shard, name, row)).collect();
        let mut marks = DeliveryMarks::for_messages(&messages);
        rows().for_each(|((shard, name), (row, value))| marks.add_row(shard, name, row.clone(), value));
        marks
    }

    fn plan(&self, layout: Layout) -> ReshardPlan {
        let with_function = |function: u8| {
            let shard_function = (function > 0).then_some(Digest([function; 32]));
            Box::new(layout::Layout { shard_function, ..layout::Layout::default() })
        };
        let movement = |name| match (self.layout.function(name), layout.function(name)) {
            (old, new) if old == new && self.layout.shards == layout.shards => KeyMovement::None,
            (old, new) => KeyMovement::ByKey { old: with_function(old), new: with_function(new) },
        };
        ReshardPlan {
            old_pools: Pools::new(self.layout.shards),
            new_pools: Pools::new(layout.shards),
            workloads: WORKLOADS.into_iter().map(|name| (name.to_owned(), movement(name))).collect(),
            is_same_cluster: false,
            origin: self.origin + 1,
        }
    }

    /// Returns the restored cluster, and the number of dropped idempotency records.
    fn reshard(&self, layout: Layout, plan: &ReshardPlan) -> Result<(Cluster, u64), StateError> {
        let (marks, lookup) = (self.marks(), |workload: &str, key: &str| Ok(layout.shard_of(workload, key)));
        let mut splitter = Splitter::new(plan, &lookup, &marks);
        let mut staged = vec![Vec::new(); layout.shards as usize];
        let mut stage = |shard: ShardId, row| {
            staged[shard.0 as usize].push(row);
            Ok::<(), StateError>(())
        };
        for shard in (0..self.layout.shards).map(ShardId) {
            splitter.split_shard(
                shard,
                &|sink| self.rows(shard).into_iter().try_for_each(sink),
                &mut stage,
            )?;
        }
        let mut dropped = splitter.finish(&mut stage)?.dropped_records;
        let mut cluster =
            Cluster { layout, origin: self.origin + 2, states: BTreeMap::new(), ..self.clone() };
        for (shard, rows) in (0..).map(ShardId).zip(staged) {
            let mut emit = |row: StateRow| {
                let (name, key) = split_key(&row)?;
                let name = WORKLOADS.into_iter().find(|other| *other == name).unwrap();
                let state = cluster.states.entry((shard, name)).or_default();
                assert_eq!(state.0.insert(key, row.value.clone()), None, "a row is restored twice");
                Ok::<(), StateError>(())
            };
            dropped += merge_shard(plan, &|sink| rows.iter().rev().cloned().try_for_each(sink), &mut emit)?;
        }
        Ok((cluster, dropped))
    }

    fn restored_as(&self, layout: Layout) -> Cluster {
        let (cluster, dropped) = self.reshard(layout, &self.plan(layout)).unwrap();
        assert_eq!(dropped, 0);
        cluster
    }

    /// Sends one more message between all objects, finishes all pending work, and describes the result.
    fn observe(mut self) -> Vec<String> {
        objects().for_each(|from| objects().for_each(|to| self.run(from, Step::Send(to))));
        let sources: Vec<_> = self.states.keys().copied().collect();
        sources.into_iter().for_each(|source| while self.deliver(source, Some(false)) {});
        let mut lines = Vec::new();
        objects().for_each(|object| self.run_erasure(object));
        for object @ (_, key) in objects() {
            let state = self.state(object);
            let mut see = |what: String| lines.push(format!("{object:?} {what}"));
            for (row, _) in rows_in(state, object::prefix(key)..object::start_after(key)) {
                let value = parts::read_split_value(&|row| state.get(row), &row).unwrap().unwrap();
                let ttl = state.get(&expiry::ttl_row(&row));
                see(format!("{row:?} {} {:?} {ttl:?}", value.len(), value.last()));
            }
            let dead_letters =
                messages::inbox_prefix(DEAD_LETTER, key)..messages::row(DEAD_LETTER, key, u64::MAX);
            let ranges = [
                timers::guest_range(key),
                expiry::expired_range(key, u64::MAX),
                sockets::row_range(key),
                dead_letters,
            ];
            see(format!("{:?}", ranges.map(|range| rows_in(state, range))));
            for row in state.0.keys() {
                let is_due = timers::parse_due_row(row).is_some_and(|(_, timer)| timer.key == key);
                let is_dead = row[0] == timers::DEAD_LETTER
                    && TimerName::from_row(row).is_some_and(|timer| timer.key == key);
                if is_due || is_dead {
                    see(format!("{row:?}"));
                }
            }
            let start = shardloom_protocol::live::EventId { call: 0, number: 0, word: 1 };
            see(format!("{:?}", feed::read_backlog(AllRules, state, key, start)));
            see(format!("{:?}", ExpiryWatermark::read(state, key)));
            // Only the order per sender is defined.
            let mut received: BTreeMap<_, Vec<Bytes>> = BTreeMap::new();
            while let Some((number, message)) = inbox::next(AllRules, state, key).unwrap() {
                let run = inbox::record_attempt(state, key, number, &message, RunOutcome::Done, None, 0);
                write(state, run.unwrap().writes);
                received.entry(message.from).or_default().push(message.body);
            }
            see(format!("{received:?}"));
        }
        lines
    }

    fn look_up_calls(&mut self) -> Vec<IdempotencyStatus> {
        let calls = self.calls.clone();
        calls.iter().map(|(object, call)| call.look_up(self.state(*object)).unwrap()).collect()
    }
}

/// Checks that a restore into `layout` is indistinguishable from one that does not reshard.
fn check(original: &Cluster, layout: Layout) -> Cluster {
    let mut resharded = original.restored_as(layout);
    let mut plain = Cluster { origin: resharded.origin, ..original.clone() };
    let is_marked = original.states.values().any(|state| erasure::is_any_marked(state).unwrap());
    for (actual, expected) in resharded.look_up_calls().into_iter().zip(plain.look_up_calls()) {
        assert!(
            actual == expected || is_marked && actual == IdempotencyStatus::Replied(1, None),
            "{actual:?}"
        );
    }
    assert_eq!(resharded.clone().observe(), plain.observe());
    resharded
}

fn layouts() -> impl Strategy<Value = Layout> {
    (prop_oneof![Just(4), 1..20_u32], [0..3_u8, 0..3_u8])
        .prop_map(|(shards, functions)| Layout { shards, functions })
}

fn steps() -> impl Strategy<Value = Vec<(Object, Step)>> {
    let object = || prop::sample::select(Vec::from_iter(objects()));
    let step = prop_oneof![
        12 => prop::sample::select(&SINGLE_STEPS[..]),
        6 => object().prop_map(Step::Send),
        1 => prop_oneof![Just(Step::StageRestore), (0..10_usize).prop_map(Step::CommitRestore)],
    ];
    prop::collection::vec((object(), step), 0..120)
}

proptest! {
    #[test]
    fn objects_observe_no_difference(first in layouts(), second in layouts(), third in layouts(), steps in steps()) {
        let mut cluster = Cluster::new(first);
        steps.into_iter().for_each(|(object, step)| cluster.run(object, step));
        check(&check(&cluster, second), third);
    }
}

const ONE: Layout = Layout { shards: 1, functions: [0, 0] };
const MANY: Layout = Layout { shards: 16, functions: [0, 0] };
const ADA: Object = ("a", "ada");

/// Fails when a kind of row is added, until a step produces it.
#[test]
fn steps_produce_every_kind_of_row() {
    let mut cluster = Cluster::new(ONE);
    for step in SINGLE_STEPS {
        cluster.run(ADA, Step::Send(ADA));
        cluster.run(ADA, step);
    }
    cluster.run(("a", "bob"), Step::CommitRestore(0));
    let rows = || cluster.states.values().flat_map(|state| state.0.keys());
    for kind in RowKind::ALL {
        let is_shard_scoped = matches!(kind, RowKind::Value | RowKind::BucketValue);
        assert_eq!(rows().any(|row| RowKind::from_row(row) == Some(kind)), !is_shard_scoped, "{kind:?}");
    }
    for kind in AuxiliaryKind::ALL {
        let is_in_backups = !matches!(kind, AuxiliaryKind::HistoryHead | AuxiliaryKind::HistoryPoint);
        assert_eq!(rows().any(|row| AuxiliaryKind::from_row(row) == Some(kind)), is_in_backups, "{kind:?}");
    }
    check(&cluster, MANY);
}

#[test]
fn switch_continues_with_messages_in_flight() {
    for steps in 0..10 {
        let mut cluster = Cluster::new(ONE);
        for step in [Step::Set, Step::Send(ADA), Step::Deliver, Step::Send(ADA), Step::CommitRestore(steps)] {
            cluster.run(ADA, step);
        }
        check(&cluster, MANY);
    }
}

#[test]
fn rejects_rows_without_an_object() {
    for row in [&b"\x00value"[..], b"\x01\x01bvalue", b"\x0f\x00\x00value", b"\x0f\x7f", b"\x7f"] {
        let mut cluster = Cluster::new(ONE);
        cluster.state(ADA).0.insert(Bytes::from_static(row), Bytes::new());
        let error = cluster.reshard(MANY, &cluster.plan(MANY)).err().unwrap();
        assert!(error.to_string().contains("belongs to no object"), "{error}");
    }
}

#[test]
fn rejects_a_row_on_two_shards() {
    let mut cluster = Cluster::new(MANY);
    for shard in [0, 1] {
        let state = cluster.states.entry((ShardId(shard), "a")).or_default();
        state.0.insert(value_row("ada", None, "v"), Bytes::new());
    }
    let error = cluster.reshard(ONE, &cluster.plan(ONE)).err().unwrap();
    assert!(error.to_string().contains("\"ada\" of a has the same row on two shards"), "{error}");
}

#[test]
fn running_receiver_recognizes_restored_messages() {
    let (mut live, layout) = (Cluster::new(MANY), Layout { functions: [1, 0], ..MANY });
    KEYS.into_iter().for_each(|key| live.run(("a", key), Step::Send(("b", "bob"))));
    let mut plan = ReshardPlan { is_same_cluster: true, ..live.plan(layout) };
    plan.workloads.remove("b");
    let (mut restored, _) = live.reshard(layout, &plan).unwrap();
    live.run(ADA, Step::Deliver);
    restored.states.extend(live.states.into_iter().filter(|((_, workload), _)| *workload == "b"));
    for source in Vec::from_iter(restored.states.keys().copied()) {
        while restored.deliver(source, Some(false)) {}
    }
    let pending = restored.state(("b", "bob")).0.keys().filter(|row| row[0] == messages::PENDING);
    assert_eq!(pending.count(), KEYS.len());
}

#[test]
fn unknown_receiver_shard_is_left_to_the_sender() {
    let mut cluster = Cluster::new(ONE);
    cluster.run(ADA, Step::Send(("b", "bob")));
    let (plan, marks, mut shards) = (cluster.plan(MANY), cluster.marks(), BTreeSet::new());
    let lookup =
        |name: &str, _: &str| if name == "a" { Ok(ShardId(3)) } else { Err(StateError::new("trap")) };
    let mut stage = |shard, row: StateRow| {
        shards.insert((shard, Channel::from_row(&split_key(&row)?.1).unwrap().0.shard));
        Ok::<(), StateError>(())
    };
    let mut splitter = Splitter::new(&plan, &lookup, &marks);
    splitter
        .split_shard(ShardId(0), &|sink| cluster.rows(ShardId(0)).into_iter().try_for_each(sink), &mut stage)
        .unwrap();
    assert_eq!(shards, BTreeSet::from([(ShardId(3), outbox::UNROUTABLE)]));
}

#[test]
fn unfinished_erasure_strips_only_earlier_replies() {
    let mut cluster = Cluster::new(ONE);
    let steps = [(ADA, Step::Record), (("a", "bob"), Step::Record), (ADA, Step::Erase), (ADA, Step::Record)];
    steps.into_iter().for_each(|(object, step)| cluster.run(object, step));
    let mut cluster = cluster.restored_as(MANY);
    let (state, mut erasure) = (cluster.state(ADA), Erasure::new("ada"));
    while let Some(update) = erasure.step(state, 0).unwrap() {
        write(state, update.writes);
    }
    let has_reply = |status| matches!(status, IdempotencyStatus::Replied(_, Some(_)));
    assert_eq!(Vec::from_iter(cluster.look_up_calls().into_iter().map(has_reply)), [false, true, true]);
}

#[test]
fn records_keep_their_age() {
    let mut cluster = Cluster::new(MANY);
    record(cluster.state(ADA), &call("ada", 1), RECORD_AGE_MAX * 5);
    record(cluster.state(ADA), &call("ada", 2), RECORD_AGE_MAX / 2);
    let mut cluster = cluster.restored_as(ONE);
    let state = cluster.state(ADA);
    record(state, &call("ada", 3), RECORD_AGE_MAX * 3 / 4);
    let is_known = |id| call("ada", id).look_up(state).unwrap() != IdempotencyStatus::Unknown;
    assert_eq!([1, 2, 3].map(is_known), [false, true, true]);
}

#[test]
fn merged_shard_keeps_all_records_and_the_newest_replies() {
    let (mut cluster, keys) = (Cluster::new(MANY), ["ada", "bob"]);
    assert_ne!(MANY.shard_of("a", keys[0]), MANY.shard_of("a", keys[1]));
    let count = RECORDS_MAX / 2 + 1;
    for key in keys {
        cluster.run(("a", key), Step::Set);
        (0..count).for_each(|id| record(cluster.state(("a", key)), &call(key, id), Duration::from_millis(1)));
    }
    let (mut cluster, dropped) = cluster.reshard(ONE, &cluster.plan(ONE)).unwrap();
    assert_eq!(dropped, 0);
    let state = cluster.state(ADA);
    for key in keys {
        let status = |id| call(key, id).look_up(state).unwrap();
        let first_with_reply = count - REPLIES_MAX / 2;
        assert!(
            [0, first_with_reply - 1].into_iter().all(|id| status(id) == IdempotencyStatus::Replied(1, None))
        );
        assert!(matches!(status(first_with_reply), IdempotencyStatus::Replied(1, Some(_))));
    }
}

#[test]
fn copies_of_records_are_bounded() {
    let (mut cluster, layout) = (Cluster::new(ONE), Layout { shards: 65_536, functions: [1, 0] });
    (0..100).for_each(|_| cluster.run(ADA, Step::Record));
    let (plan, marks, mut bytes) = (cluster.plan(layout), cluster.marks(), 0);
    let lookup = |workload: &str, key: &str| Ok(layout.shard_of(workload, key));
    let mut stage = |_, row: StateRow| {
        bytes += row.key.len() + row.value.len();
        Ok::<(), StateError>(())
    };
    let mut splitter = Splitter::new(&plan, &lookup, &marks);
    splitter
        .split_shard(ShardId(0), &|sink| cluster.rows(ShardId(0)).into_iter().try_for_each(sink), &mut stage)
        .unwrap();
    let dropped = splitter.finish(&mut stage).unwrap().dropped_records;
    assert!(
        (1..100).contains(&dropped) && bytes <= 128 << 20,
        "{dropped} records dropped, {bytes} bytes staged"
    );
}
