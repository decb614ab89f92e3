//! A load of SQL statements to run during faults, with random rollbacks and traps.
//!
//! Each object has one client, which retries a call under one idempotency key until its outcome is known. The
//! client's model therefore predicts every result. There are many more objects than clients, so objects share
//! instances.

pub mod model;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde::Serialize;

use crate::clients::run_clients_during;
use crate::cluster::Cluster;
use crate::http::HttpClient;
use crate::random::Random;
use crate::shared::attempt::{Attempt, AttemptOutcome};
use crate::simulation;
use model::{Ending, ModelCall, ObjectModel, SCHEMA};

/// The guest that runs the statements in its request.
pub const GUEST: &str = "sql";
/// The flags that every deploy of [`GUEST`] needs.
pub const DEPLOY_FLAGS: [&str; 4] = ["--state-scope", "object", "--read-only", "query"];

const POOLED: &str = "sql-pooled";
const RESIDENT: &str = "sql-resident";
/// The workload of each client.
const CLIENTS: [&str; 4] = [POOLED, POOLED, POOLED, RESIDENT];
const OBJECTS_PER_CLIENT: usize = 12;
/// The timeout of one attempt, after which the next node is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for the retries of a call. The longest fault lasts a minute.
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);
/// The pause before each attempt. A call writes about 20 KB, and some faults use small disks.
const PAUSE: Duration = Duration::from_millis(30);
/// The first random stream for these clients. Other loads use lower streams, or those from 2,000.
const FIRST_STREAM: usize = 1_500;

/// The configuration of the SQL load.
pub struct SqlLoad {
    /// The nodes to call, round-robin.
    pub nodes: Vec<String>,
    pub seed: u64,
    /// An ASCII prefix that separates this load's keys from those of other loads.
    pub name: String,
}

/// The numbers of calls that had the predicted outcome.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct SqlStats {
    pub commits: u64,
    /// Calls that were rejected, or that left an SQL transaction open.
    pub rollbacks: u64,
    pub traps: u64,
    /// Queries that checked a whole database.
    pub checks: u64,
    /// Attempts that were repeated.
    pub retries: u64,
}

impl SqlStats {
    /// Adds the counts of another client or run.
    pub fn merge(&mut self, other: SqlStats) {
        self.commits += other.commits;
        self.rollbacks += other.rollbacks;
        self.traps += other.traps;
        self.checks += other.checks;
        self.retries += other.retries;
    }
}

impl fmt::Display for SqlStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SqlStats { commits, rollbacks, traps, checks, retries } = self;
        write!(f, "SQL: {commits} commits, {rollbacks} rollbacks, {traps} traps, ")?;
        write!(f, "{checks} integrity checks, {retries} retries")
    }
}

impl SqlLoad {
    /// The workloads that this load calls.
    pub const WORKLOADS: [&str; 2] = [POOLED, RESIDENT];

    /// Deploys the workloads. A deploy is rejected while the cluster is at an older format level.
    pub fn deploy(cluster: &Cluster) -> Result<()> {
        let migration = format!("migration.items={SCHEMA}");
        let flags = [&DEPLOY_FLAGS[..], &["--config", &migration]].concat();
        cluster.deploy(GUEST, POOLED, &flags)?;
        cluster.deploy(GUEST, RESIDENT, &[&flags[..], &["--resident"]].concat())
    }

    /// Runs the load during `action`, and then checks every database.
    ///
    /// Fails if a result differs from the model, or if a call has no definite outcome despite retries.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, SqlStats)> {
        let run_client = |number, stop: &AtomicBool| {
            let mut client = SqlClient::new(self, number);
            client.run_until(stop).map(|()| client)
        };
        let (result, clients) = run_clients_during(0..CLIENTS.len(), run_client, action)?;
        let mut stats = SqlStats::default();
        for mut client in clients {
            client.check_all()?;
            stats.merge(client.stats);
        }
        ensure!(stats.commits > 0, "the SQL load wrote nothing");
        Ok((result, stats))
    }
}

struct SqlClient<'a> {
    load: &'a SqlLoad,
    number: usize,
    http: HttpClient,
    random: Random,
    objects: Vec<ObjectModel>,
    /// The number of attempts so far.
    sequence: usize,
    stats: SqlStats,
}

impl<'a> SqlClient<'a> {
    fn new(load: &'a SqlLoad, number: usize) -> Self {
        Self {
            load,
            number,
            http: HttpClient::with_connections(1),
            random: Random::new(load.seed, (FIRST_STREAM + number) as u64),
            objects: vec![ObjectModel::default(); OBJECTS_PER_CLIENT],
            sequence: 0,
            stats: SqlStats::default(),
        }
    }

    fn key(&self, object: usize) -> String {
        format!("{}-{}-{object}", self.load.name, self.number)
    }

    fn run_until(&mut self, stop: &AtomicBool) -> Result<()> {
        let mut object = 0;
        while !stop.load(Ordering::Relaxed) {
            // Consecutive calls to one object reuse its connection.
            if self.random.percent(40) {
                object = self.random.below(OBJECTS_PER_CLIENT);
            }
            let tag = format!("{}#{}", self.key(object), self.sequence);
            let call = self.objects[object].random_call(&tag, &mut self.random);
            self.run(object, call)?;
            simulation::think();
        }
        Ok(())
    }

    fn check_all(&mut self) -> Result<()> {
        (0..OBJECTS_PER_CLIENT).try_for_each(|object| self.run(object, self.objects[object].full_check()))
    }

    /// Runs a call, checks its outcome, and updates the object's model.
    fn run(&mut self, object: usize, call: ModelCall) -> Result<()> {
        let key = self.key(object);
        self.send(&key, &call)
            .with_context(|| format!("the SQL object {key} of {}", CLIENTS[self.number]))?;
        match call.ending {
            Ending::Commit => self.stats.commits += 1,
            Ending::Query => self.stats.checks += 1,
            Ending::Trap => self.stats.traps += 1,
            Ending::Reject | Ending::OpenTransaction => self.stats.rollbacks += 1,
        }
        self.objects[object] = call.after;
        Ok(())
    }

    /// Retries a call until the guest has run it to its end.
    fn send(&mut self, key: &str, call: &ModelCall) -> Result<()> {
        let (body, idempotency_key) = (call.body(), format!("{key}-{}", self.sequence));
        let is_query = call.ending == Ending::Query;
        let attempt = Attempt {
            workload: CLIENTS[self.number],
            key,
            method: if is_query { "query" } else { "run" },
            body: body.as_bytes(),
            idempotency_key: (!is_query).then_some(idempotency_key.as_str()),
            timeout: ATTEMPT_TIMEOUT,
        };
        let started = Instant::now();
        loop {
            thread::sleep(PAUSE);
            self.sequence += 1;
            let node = &self.load.nodes[(self.number + self.sequence) % self.load.nodes.len()];
            let error = match attempt.send(&self.http, node) {
                AttemptOutcome::Answered(reply) if reply.status == 200 => {
                    ensure!(call.ending.error_text().is_none(), "{body} succeeded: {}", reply.text());
                    return call.check_reply(&reply.body).map_err(|error| anyhow!(error));
                }
                AttemptOutcome::Answered(reply) => reply.text(),
                AttemptOutcome::NotExecuted(error) | AttemptOutcome::Unknown(error) => error,
            };
            if call.ending.error_text().is_some_and(|text| error.contains(text)) {
                return Ok(());
            }
            // A retry could hide a failure that only one instance has.
            let is_guest_error = |code: &&str| error.contains(&format!(r#""code":"{code}""#));
            ensure!(!["failed", "guest-trap", "guest-limit"].iter().any(is_guest_error), "{body}: {error}");
            ensure!(
                started.elapsed() < RETRY_TIMEOUT,
                "no reply within {RETRY_TIMEOUT:?}; last error: {error}"
            );
            self.stats.retries += 1;
        }
    }
}
