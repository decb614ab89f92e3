//! Clients that read and write shared objects during faults.
//!
//! Some clients call healthy nodes, and each of their calls must be answered. The others call the faulty
//! nodes. They use a short timeout and then move on, so some of their calls execute long after they have
//! timed out. Only additions are retried, under the same idempotency key and through any node, until they get
//! a reply. Additions through the gateway have no key and are sent once, so a rerun would show.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::attempt::{Attempt, AttemptOutcome};
use super::record::SharedReport;
use super::subject::ModelledGuest;
use crate::clients::run_clients_during;
use crate::cluster::Cluster;
use crate::history::{AppendList, Counter, History, Operation, Register, append_list, counter, register};
use crate::http::{HttpClient, Reply};
use crate::random::Random;
use crate::simulation::{self, Simulation};

/// The maximum number of clients. Each adds pending operations, which make the linearizability search more
/// expensive.
pub const CLIENTS_MAX: usize = 8;
/// Keys per model: few enough that clients contend, and enough to cover shards on every node.
const KEYS: usize = 16;
/// The length at which a list is replaced by a new one, so that replies stay small.
const LINES_MAX: usize = 300;
/// The call timeout on healthy nodes. A node holds a call this long, whatever happens to the owner.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(20);
/// The call timeout on faulty nodes.
const FAULTY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an addition is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);
/// The pause after a failed call. Without it, a dead node would flood the record with failures.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The name of the gateway and of its guest.
const GATEWAY: &str = "gateway";

/// The configuration of the load on shared objects.
pub struct SharedLoad {
    /// Nodes through which every call must be answered. Empty if [`SharedLoad::faulty`] lists all nodes.
    pub healthy: Vec<String>,
    /// Nodes that faults are injected into.
    pub faulty: Vec<String>,
    /// The number of clients, at most [`CLIENTS_MAX`]. A quarter of them call the faulty nodes, if there are
    /// any.
    pub clients: usize,
    /// The seed that selects the calls.
    pub seed: u64,
    /// A prefix that separates this load's keys from those of other loads.
    pub name: String,
    /// Whether a third of the additions go through the gateway.
    pub with_gateway: bool,
    /// The number of calls answered so far.
    pub completed: AtomicU64,
}

impl SharedLoad {
    /// The workloads that must be deployed, each under the name of its guest.
    pub const WORKLOADS: [&str; 3] = [Register::WORKLOAD, AppendList::WORKLOAD, Counter::WORKLOAD];

    /// Deploys the workloads. Registers use shard scope, and lists and counters use object scope.
    pub fn deploy(cluster: &Cluster) -> Result<()> {
        let by_object = ["--state-scope", "object"];
        cluster.deploy(Register::WORKLOAD, Register::WORKLOAD, &[])?;
        [AppendList::WORKLOAD, Counter::WORKLOAD]
            .iter()
            .try_for_each(|guest| cluster.deploy(guest, guest, &by_object))
    }

    /// Deploys the gateway, which needs format level 11.
    pub fn deploy_gateway(cluster: &Cluster) -> Result<()> {
        cluster.deploy(
            GATEWAY,
            GATEWAY,
            &["--key-from=none", "--reuse", &format!("--grant=invoke:{}", Counter::WORKLOAD)],
        )
    }

    /// Runs the load during `action`, and then reads every object once more.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, SharedReport)> {
        ensure!((1..=CLIENTS_MAX).contains(&self.clients), "there must be 1 to {CLIENTS_MAX} clients");
        let state =
            LoadState { load: self, origin: Instant::now(), values: AtomicU64::new(0), lists: lists() };
        let run_client = |number, stop: &AtomicBool| {
            let mut client = SharedClient::new(&state, number);
            while !stop.load(Ordering::Relaxed) {
                client.step();
                simulation::think();
            }
            Ok(client.record)
        };
        let (result, records) = run_clients_during(0..self.clients, run_client, action)?;
        let mut record = SharedReport::default();
        records.into_iter().for_each(|client_record| record.merge(client_record));
        let mut last = SharedClient::new(&state, self.clients);
        last.must_answer = true;
        last.read_all(&record)?;
        record.merge(last.record);
        Ok((result, record))
    }
}

fn lists() -> Vec<AtomicU64> {
    (0..KEYS).map(|_| AtomicU64::new(0)).collect()
}

/// State shared by the clients of one load.
struct LoadState<'a> {
    load: &'a SharedLoad,
    /// The instant from which all times are measured.
    origin: Instant,
    /// The source of unique values and lines.
    values: AtomicU64,
    /// The number of the current list in each slot.
    lists: Vec<AtomicU64>,
}

/// The outcome of a call after all its attempts.
enum CallOutcome<A> {
    /// The time of the answer, and the answer.
    Answered(u64, A),
    /// The call may have run, or may still run.
    Unknown,
    /// It may have run. Nodes replied to all such attempts, so none may start after this time.
    UnknownAt(u64),
    /// The call did not run.
    NotExecuted,
}

struct SharedClient<'a> {
    shared: &'a LoadState<'a>,
    number: usize,
    http: HttpClient,
    random: Random,
    /// The nodes to call round-robin, and the nodes through which additions are retried.
    nodes: &'a [String],
    retry_nodes: &'a [String],
    must_answer: bool,
    sequence: usize,
    /// The last observed value of each register.
    seen: BTreeMap<usize, Option<u64>>,
    record: SharedReport,
}

impl<'a> SharedClient<'a> {
    fn new(state: &'a LoadState<'a>, number: usize) -> Self {
        let load = state.load;
        let is_faulty =
            !load.faulty.is_empty() && number < load.clients.div_ceil(4) || load.healthy.is_empty();
        let (nodes, retry_nodes) = if is_faulty {
            (&load.faulty[..], &load.healthy[..])
        } else {
            (&load.healthy[..], &load.faulty[..0])
        };
        Self {
            shared: state,
            number,
            http: HttpClient::with_connections(1),
            random: Random::new(load.seed, number as u64),
            nodes,
            retry_nodes,
            must_answer: !is_faulty,
            sequence: number,
            seen: BTreeMap::new(),
            record: SharedReport::default(),
        }
    }

    fn step(&mut self) {
        let slot = self.random.below(KEYS);
        match self.random.below(3) {
            0 => self.call_register(slot),
            1 => self.call_list(slot),
            _ => self.call_counter(slot),
        }
    }

    fn unique_value(&self) -> u64 {
        self.shared.values.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn call_register(&mut self, slot: usize) {
        use register::{RegisterAnswer, RegisterCall};
        let expected = self.seen.get(&slot).copied().flatten();
        let call = match self.random.below(20) {
            0..10 => RegisterCall::Get,
            10..14 => RegisterCall::Put(self.unique_value()),
            14 => RegisterCall::Delete,
            _ => RegisterCall::Cas(expected, self.unique_value()),
        };
        let key = format!("{}-{slot}", self.shared.load.name);
        let answer = self.run_operation::<Register>(&key, call.clone(), |record| &mut record.registers);
        match (answer, call) {
            (Some(RegisterAnswer::Value(value)), _) => drop(self.seen.insert(slot, value)),
            (Some(RegisterAnswer::Done), RegisterCall::Put(value) | RegisterCall::Cas(_, value)) => {
                self.seen.insert(slot, Some(value));
            }
            (Some(RegisterAnswer::Done), _) => drop(self.seen.insert(slot, None)),
            _ => {}
        }
    }

    fn call_list(&mut self, slot: usize) {
        use append_list::{ListAnswer, ListCall};
        let newest = self.shared.lists[slot].load(Ordering::Relaxed);
        let call =
            if self.random.percent(50) { ListCall::Append(self.unique_value()) } else { ListCall::Get };
        // Occasionally read a full list, to check that its contents persist.
        let reads_old_list = call == ListCall::Get && self.random.percent(10);
        let list = if reads_old_list { self.random.below(newest as usize + 1) as u64 } else { newest };
        let key = format!("{}-{slot}-{list}", self.shared.load.name);
        let answer = self.run_operation::<AppendList>(&key, call, |record| &mut record.lists);
        if let Some(ListAnswer::Length(LINES_MAX)) = answer {
            self.shared.lists[slot].fetch_max(list + 1, Ordering::Relaxed);
        }
    }

    fn call_counter(&mut self, slot: usize) {
        use counter::CounterCall;
        let add = self.random.percent(50);
        let call = if add { CounterCall::Add(1 + self.random.below(1_000) as u64) } else { CounterCall::Get };
        let key = format!("{}-{slot}", self.shared.load.name);
        self.run_operation::<Counter>(&key, call, |record| &mut record.counters);
    }

    /// Sends one operation, and records it unless it is known not to have executed.
    fn run_operation<S: ModelledGuest>(
        &mut self,
        key: &str,
        call: S::Call,
        history: fn(&mut SharedReport) -> &mut History<S>,
    ) -> Option<S::Answer> {
        let invoked_at = self.nanoseconds(Instant::now());
        let (end, cutoff) = match self.send::<S>(key, &call) {
            CallOutcome::Answered(ended_at, answer) => (Some((ended_at, answer)), None),
            CallOutcome::Unknown => (None, None),
            CallOutcome::UnknownAt(ended_at) => (None, Some(ended_at)),
            CallOutcome::NotExecuted => return None,
        };
        let answer = end.as_ref().map(|(_, answer)| answer.clone());
        if answer.is_some() {
            self.shared.load.completed.fetch_add(1, Ordering::Relaxed);
            self.record.writes += u64::from(!S::is_read(&call));
        }
        let operation = Operation { client: self.number, invoked: invoked_at, call, end, cutoff };
        history(&mut self.record).record(key, operation);
        answer
    }

    fn send<S: ModelledGuest>(&mut self, key: &str, call: &S::Call) -> CallOutcome<S::Answer> {
        let (method, body) = S::request(call);
        let is_addition = S::WORKLOAD == Counter::WORKLOAD && !S::is_read(call);
        let uses_gateway = is_addition && self.shared.load.with_gateway && self.random.below(3) == 0;
        let prefix = if uses_gateway { format!("/w/{GATEWAY}") } else { String::new() };
        let retries = is_addition && !uses_gateway;
        let idempotency =
            retries.then(|| format!("{}-{}-{}", self.shared.load.name, self.number, self.sequence));
        let faulty_timeout =
            Simulation::current().map_or(FAULTY_TIMEOUT, |simulation| simulation.call_timeout);
        let attempt = Attempt {
            workload: S::WORKLOAD,
            key,
            method,
            body: &body,
            idempotency_key: idempotency.as_deref(),
            timeout: if self.must_answer { HEALTHY_TIMEOUT } else { faulty_timeout },
        };
        let started = Instant::now();
        let mut outcome = CallOutcome::NotExecuted;
        let mut nodes = self.nodes;
        loop {
            self.sequence += 1;
            let base = format!("{}{prefix}", nodes[self.sequence % nodes.len()]);
            let (end, replied_at) = attempt.send_timed(&self.http, &base);
            match end {
                AttemptOutcome::Answered(reply) => {
                    if self.must_answer {
                        self.record.slowest = self.record.slowest.max(started.elapsed());
                    }
                    if uses_gateway {
                        self.record.gateway_writes += 1;
                    } else if let Err(error) = self.record.epochs.record(&reply) {
                        self.record.violations.push(format!("{error:#}"));
                    }
                    return self.handle_reply::<S>(key, call, &reply);
                }
                AttemptOutcome::NotExecuted(error_text) => self.handle_failure(error_text),
                AttemptOutcome::Unknown(error_text) => {
                    outcome = match (outcome, replied_at) {
                        (CallOutcome::Unknown, _) | (_, None) => CallOutcome::Unknown,
                        // A gateway's handler continues after its client's timeout, and can still call.
                        _ if uses_gateway => CallOutcome::Unknown,
                        (_, Some(ended_at)) => CallOutcome::UnknownAt(self.nanoseconds(ended_at)),
                    };
                    self.handle_failure(error_text);
                }
            }
            if !retries || started.elapsed() > RETRY_TIMEOUT {
                return outcome;
            }
            nodes = if self.retry_nodes.is_empty() { self.nodes } else { self.retry_nodes };
        }
    }

    fn handle_reply<S: ModelledGuest>(
        &mut self,
        key: &str,
        call: &S::Call,
        reply: &Reply,
    ) -> CallOutcome<S::Answer> {
        self.record.replayed += u64::from(!reply.header("idempotent-replayed").is_empty());
        match S::parse_reply(call, reply) {
            Ok(answer) => CallOutcome::Answered(self.nanoseconds(reply.received), answer),
            Err(error) => {
                self.record.violations.push(format!("{call:?} of {} {key}: {error:#}", S::WORKLOAD));
                CallOutcome::Unknown
            }
        }
    }

    fn handle_failure(&mut self, error_text: String) {
        if self.must_answer {
            self.record.failures.push(error_text);
        }
        thread::sleep(RETRY_DELAY);
    }

    fn nanoseconds(&self, instant: Instant) -> u64 {
        instant.saturating_duration_since(self.shared.origin).as_nanos() as u64
    }

    /// Reads every object once more, so that any lost write is detected.
    fn read_all(&mut self, record: &SharedReport) -> Result<()> {
        let unread = |key: &str| format!("{key} could not be read at the end");
        for key in record.registers.keys() {
            let call = register::RegisterCall::Get;
            self.run_operation::<Register>(key, call, |record| &mut record.registers)
                .with_context(|| unread(key))?;
        }
        for key in record.lists.keys() {
            let call = append_list::ListCall::Get;
            self.run_operation::<AppendList>(key, call, |record| &mut record.lists)
                .with_context(|| unread(key))?;
        }
        for key in record.counters.keys() {
            let call = counter::CounterCall::Get;
            self.run_operation::<Counter>(key, call, |record| &mut record.counters)
                .with_context(|| unread(key))?;
        }
        Ok(())
    }
}
