//! Sends the probe calls of the delay fault and records their results.
//!
//! The guest `timed` provides the start times. A call sets a timer with a relative due time, so the stored
//! due time reveals the owner's clock when the call ran. All nodes share the clock of this machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use parking_lot::{Mutex, MutexGuard};

use super::evidence::{Evidence, ProbeWrite, WriteOutcome};
use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::history::register::{RegisterAnswer, RegisterCall};
use crate::history::{Operation, Register};
use crate::http::{HttpClient, Reply};
use crate::shared::attempt::{Attempt, AttemptOutcome};
use crate::shared::subject::ModelledGuest;
use crate::wait::{FatalError, until};

/// The workload that stores start times.
const STARTS: &str = "delay-starts";
/// The workload with registers.
const REGISTERS: &str = "delay-registers";
/// A year, so that no timer fires during a run.
const TIMER_DELAY_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
/// The timeout of calls that are meant to outlast every hold.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(15);
/// How many keys are tried to find one on a given node. A drained node has none.
const KEY_TRIES_MAX: usize = 64;

/// Deploys the workloads that the probes call.
pub fn deploy(cluster: &Cluster) -> Result<()> {
    let by_object = ["--state-scope", "object"];
    cluster.deploy("timed", STARTS, &by_object)?;
    cluster.deploy(Register::WORKLOAD, REGISTERS, &by_object)
}

/// A client shared by the probe threads of one run.
pub(super) struct ProbeClient {
    http: HttpClient,
    nodes: Vec<String>,
    key_prefix: String,
    origin: Instant,
    /// The wall-clock time of `origin`, since 1970.
    origin_unix: Duration,
    next_id: AtomicU64,
    evidence: Mutex<Evidence>,
}

impl ProbeClient {
    pub(super) fn new(cluster: &Cluster, key_prefix: &str) -> Result<Self> {
        Ok(Self {
            http: HttpClient::new(),
            nodes: cluster.urls(),
            key_prefix: key_prefix.to_owned(),
            origin: Instant::now(),
            origin_unix: SystemTime::now().duration_since(UNIX_EPOCH)?,
            next_id: AtomicU64::new(1),
            evidence: Mutex::default(),
        })
    }

    pub(super) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(super) fn unique(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn evidence(&self) -> MutexGuard<'_, Evidence> {
        self.evidence.lock()
    }

    /// Finds an unused key for start times whose shard belongs to the node with the id `owner`.
    pub(super) fn start_key(&self, ingress: usize, owner: &str) -> Option<String> {
        self.find_key(ingress, owner, STARTS, "get")
    }

    /// Finds an unused register whose shard belongs to the node with the id `owner`.
    pub(super) fn register_key(&self, ingress: usize, owner: &str) -> Option<String> {
        self.find_key(ingress, owner, REGISTERS, "delete")
    }

    fn find_key(&self, ingress: usize, owner: &str, workload: &str, method: &str) -> Option<String> {
        (0..KEY_TRIES_MAX).map(|_| format!("{}-{}", self.key_prefix, self.unique())).find(|key| {
            let (end, _) = self.send(ingress, workload, method, key, b"", LONG_TIMEOUT);
            matches!(end, AttemptOutcome::Answered(reply) if reply.header("shardloom-node") == owner)
        })
    }

    fn send(
        &self,
        ingress: usize,
        workload: &str,
        method: &str,
        key: &str,
        body: &[u8],
        timeout: Duration,
    ) -> (AttemptOutcome, WriteOutcome) {
        let attempt = Attempt { workload, key, method, body, idempotency_key: None, timeout };
        let (end, replied_at) = attempt.send_timed(&self.http, &self.nodes[ingress]);
        let outcome = match &end {
            AttemptOutcome::Answered(reply) if reply.status == 200 => WriteOutcome::Acknowledged,
            AttemptOutcome::Answered(_) | AttemptOutcome::NotExecuted(_) => WriteOutcome::Rejected,
            AttemptOutcome::Unknown(_) if replied_at.is_some() => WriteOutcome::Unknown,
            AttemptOutcome::Unknown(_) => WriteOutcome::NoReply,
        };
        (end, outcome)
    }

    /// Sends a write that stores its own start time.
    pub(super) fn store_start(&self, ingress: usize, key: &str, timeout: Duration) {
        let id = self.unique();
        let body = format!("{id} +{TIMER_DELAY_MS} get");
        let sent_at = self.now();
        let (_, outcome) = self.send(ingress, STARTS, "set", key, body.as_bytes(), timeout);
        let write = ProbeWrite { id, stores_start: true, sent: sent_at, timeout, ended: self.now(), outcome };
        self.evidence().writes.push(write);
    }

    /// Records the start times that are stored under `key`.
    pub(super) fn read_starts(&self, ingress: usize, key: &str) -> Result<()> {
        let reply: Reply = until("the stored start times", READY_TIMEOUT, || {
            match self.send(ingress, STARTS, "timers", key, b"", LONG_TIMEOUT).0 {
                AttemptOutcome::Answered(reply) => reply.ensure_ok(),
                AttemptOutcome::NotExecuted(error) | AttemptOutcome::Unknown(error) => bail!(error),
            }
        })?;
        for line in reply.text().lines() {
            let mut numbers = line.split(' ').map(|word| word.parse::<u64>().ok());
            let mut number = || numbers.next().flatten().with_context(|| format!("invalid timer {line:?}"));
            let (id, due_ms) = (number()?, number()?);
            let start = Duration::from_millis(due_ms.saturating_sub(TIMER_DELAY_MS));
            self.evidence().starts.insert(id, start.saturating_sub(self.origin_unix));
        }
        Ok(())
    }

    /// Calls a register, and returns its answer if there is one. Written values must be
    /// [`ProbeClient::unique`].
    pub(super) fn call(
        &self,
        ingress: usize,
        key: &str,
        call: RegisterCall,
        timeout: Duration,
    ) -> Result<Option<RegisterAnswer>> {
        let (method, body) = Register::request(&call);
        let sent_at = self.now();
        let (end, outcome) = self.send(ingress, REGISTERS, method, key, &body, timeout);
        let ended_at = self.now();
        if let RegisterCall::Put(id) | RegisterCall::Cas(_, id) = call {
            self.evidence().writes.push(ProbeWrite {
                id,
                stores_start: false,
                sent: sent_at,
                timeout,
                ended: ended_at,
                outcome,
            });
        }
        let answer = match end {
            AttemptOutcome::Answered(reply) => Some(Register::parse_reply(&call, &reply)?),
            AttemptOutcome::Unknown(_) => None,
            AttemptOutcome::NotExecuted(_) => return Ok(None),
        };
        let (invoked_at, ended_at) = (sent_at.as_nanos() as u64, ended_at.as_nanos() as u64);
        let end = answer.clone().map(|answer| (ended_at, answer));
        let cutoff = (outcome == WriteOutcome::Unknown).then_some(ended_at);
        self.evidence()
            .registers
            .record(key, Operation { client: ingress, invoked: invoked_at, call, end, cutoff });
        Ok(answer)
    }

    /// Reads a register, and retries until it gets an answer.
    pub(super) fn read_register(&self, ingress: usize, key: &str) -> Result<()> {
        until("the value of a register", READY_TIMEOUT, || {
            let answer = self.call(ingress, key, RegisterCall::Get, LONG_TIMEOUT);
            answer.map_err(|error| FatalError(format!("{error:#}")))?.context("no answer").map(drop)
        })
    }
}
