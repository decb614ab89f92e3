//! A load of messages and timers to run during faults: payments sent as messages, lines that must arrive in
//! order, and counters that timers increment, with and without a delay. Each must take effect exactly once.
//!
//! Lines and timers are requested with an idempotency key, and retried through the next node until they get a
//! reply. The clients therefore know the final state of each key. Payments have no idempotency key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::clients::run_clients_during;
use crate::cluster::Cluster;
use crate::http::{HttpClient, Reply};
use crate::payments::{ACCOUNTS, BalanceRanges};
use crate::random::Random;
use crate::shared::attempt::{Attempt, AttemptOutcome};
use crate::{simulation, until};

/// The guest that sends messages, and the guest that sets timers. Each is deployed under its own name.
const POSTED: &str = "posted";
const TIMED: &str = "timed";
/// The number of runs of each client's first timer, and the delay between them.
const RUNS: u32 = 60;
const PAUSE_MS: u32 = 100;
/// The number of runs of a timer without a delay, and the number of lines after which a client starts another
/// such timer.
const IMMEDIATE_RUNS: u32 = 20;
const LINES_PER_CHAIN: u64 = 10;
/// The timeout of one attempt, after which the next node is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call is retried, and the time allowed for all messages and timers to finish.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between a client's calls. The load on shared objects provides the throughput.
const PAUSE: Duration = Duration::from_millis(20);

/// The configuration of the load of messages and timers.
pub struct DurableCallLoad {
    /// The nodes to call, round-robin.
    pub nodes: Vec<String>,
    /// The number of clients, at least one.
    pub clients: usize,
    /// A prefix that separates this load's keys from those of other loads.
    pub name: String,
}

/// The numbers of operations that took effect, each exactly once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurableCallStats {
    /// Acknowledged payments.
    pub payments: u64,
    /// Messages that must arrive in order.
    pub lines: u64,
    /// Timer runs.
    pub runs: u64,
}

impl DurableCallLoad {
    /// The workloads that this load calls.
    pub const WORKLOADS: [&str; 2] = [POSTED, TIMED];

    /// Deploys the workloads. A deploy is rejected while the cluster is at an older format level.
    pub fn deploy(cluster: &Cluster) -> Result<()> {
        Self::WORKLOADS
            .iter()
            .try_for_each(|guest| cluster.deploy(guest, guest, &["--state-scope", "object"]))
    }

    /// Sends messages and sets timers during `action`, and then checks the keys' state against the requests.
    ///
    /// Fails if anything was lost, duplicated or reordered, or if a call got no reply despite retries.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, DurableCallStats)> {
        let (result, client_results) = run_clients_during(
            0..self.clients,
            |number, done| DurableCallClient::new(self, number).send_until(done),
            action,
        )?;
        let (lines, mut ranges): (Vec<u64>, _) =
            (client_results.iter().map(|(lines, _)| *lines).collect(), BalanceRanges::default());
        client_results.iter().for_each(|(_, client_ranges)| ranges.merge(client_ranges));
        until("all messages and timers to be processed", RETRY_TIMEOUT, || {
            self.check_state(&lines, &ranges)
        })?;
        let runs = |lines: &u64| u64::from(RUNS) + lines / LINES_PER_CHAIN * u64::from(IMMEDIATE_RUNS);
        let runs = lines.iter().map(runs).sum();
        Ok((result, DurableCallStats { payments: ranges.acknowledged, lines: lines.iter().sum(), runs }))
    }

    /// Checks the keys' state against what each client sent.
    fn check_state(&self, lines: &[u64], ranges: &BalanceRanges) -> Result<()> {
        let mut client = DurableCallClient::new(self, 0);
        let balance = |account| Ok(client.read(POSTED, &self.account(account), "get")?.text().parse()?);
        ranges.check_balances(&(0..ACCOUNTS).map(balance).collect::<Result<Vec<i64>>>()?)?;
        for (number, count) in lines.iter().enumerate() {
            check_order(&client.read(POSTED, &self.receiver_key(number), "notes")?.text(), *count)?;
            for chain in 0..=count / LINES_PER_CHAIN {
                let (key, expected) =
                    (self.chain_key(number, chain), if chain == 0 { RUNS } else { IMMEDIATE_RUNS });
                let runs = client.read(TIMED, &key, "get")?.text();
                ensure!(
                    runs == expected.to_string(),
                    "the timer of {key} ran {runs} times, expected {expected}"
                );
            }
        }
        Ok(())
    }

    fn account(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    /// Returns the key of one of a client's timer chains. Only chain 0 has delays.
    fn chain_key(&self, number: usize, chain: u64) -> String {
        format!("{}-{chain}", self.account(number))
    }

    /// Returns the key that receives a client's lines.
    fn receiver_key(&self, number: usize) -> String {
        format!("{}-end", self.account(number))
    }
}

/// Checks that the lines are the numbers from 1 to `count`.
fn check_order(notes: &str, count: u64) -> Result<()> {
    let mut expected = 1..=count;
    for line in notes.lines() {
        let next = expected.next().map(|next| next.to_string());
        ensure!(next.as_deref() == Some(line), "got line {line}, expected {next:?} of {count}");
    }
    ensure!(expected.is_empty(), "{} of {count} lines have not arrived", expected.count());
    Ok(())
}

struct DurableCallClient<'a> {
    load: &'a DurableCallLoad,
    number: usize,
    http: HttpClient,
    sequence: usize,
}

impl<'a> DurableCallClient<'a> {
    fn new(load: &'a DurableCallLoad, number: usize) -> Self {
        Self { load, number, http: HttpClient::with_connections(1), sequence: number }
    }

    /// Repeatedly pays 1 between two accounts, sends a line and sets timers. Returns the number of lines and
    /// the payments' outcomes.
    fn send_until(mut self, stop: &AtomicBool) -> Result<(u64, BalanceRanges)> {
        let (account, receiver) = (self.load.account(self.number), self.load.receiver_key(self.number));
        let (mut sent_count, mut ranges, mut random) =
            (0, BalanceRanges::default(), Random::new(0, self.number as u64));
        self.start_chain(0, PAUSE_MS, RUNS)?;
        while !stop.load(Ordering::Relaxed) {
            simulation::think();
            sent_count += 1;
            let (from, to) = (random.below(ACCOUNTS), random.below(ACCOUNTS));
            ranges.record(from, to, &self.pay(from, to));
            self.write(
                POSTED,
                &account,
                "send",
                &format!("- {receiver} note {sent_count}"),
                &format!("line-{sent_count}"),
            )?;
            if sent_count % LINES_PER_CHAIN == 0 {
                self.start_chain(sent_count / LINES_PER_CHAIN, 0, IMMEDIATE_RUNS)?;
            }
            thread::sleep(PAUSE);
        }
        Ok((sent_count, ranges))
    }

    fn pay(&mut self, from: usize, to: usize) -> AttemptOutcome {
        let (key, body) = (self.load.account(from), format!("{} 1", self.load.account(to)));
        let (method, body) = ("pay", body.as_bytes());
        self.send(&Attempt {
            workload: POSTED,
            key: &key,
            method,
            body,
            idempotency_key: None,
            timeout: ATTEMPT_TIMEOUT,
        })
    }

    fn start_chain(&mut self, chain: u64, pause_ms: u32, runs: u32) -> Result<()> {
        let timer = format!("again +{pause_ms} again {pause_ms} {runs}");
        self.write(TIMED, &self.load.chain_key(self.number, chain), "set", &timer, "timer")
    }

    /// Sends a call to the next node.
    fn send(&mut self, attempt: &Attempt<'_>) -> AttemptOutcome {
        self.sequence += 1;
        attempt.send(&self.http, &self.load.nodes[self.sequence % self.load.nodes.len()])
    }

    fn write(&mut self, workload: &str, key: &str, method: &str, body: &str, name: &str) -> Result<()> {
        let idempotency = format!("{key}-{name}");
        self.call(workload, key, method, body, Some(&idempotency)).map(drop)
    }

    fn read(&mut self, workload: &str, key: &str, method: &str) -> Result<Reply> {
        self.call(workload, key, method, "", None)
    }

    /// Retries a call until it gets a reply.
    fn call(
        &mut self,
        workload: &str,
        key: &str,
        method: &str,
        body: &str,
        idempotency: Option<&str>,
    ) -> Result<Reply> {
        let attempt = Attempt {
            workload,
            key,
            method,
            body: body.as_bytes(),
            idempotency_key: idempotency,
            timeout: ATTEMPT_TIMEOUT,
        };
        let started = Instant::now();
        loop {
            let error_text = match self.send(&attempt) {
                AttemptOutcome::Answered(reply) => return reply.ensure_ok(),
                AttemptOutcome::NotExecuted(error_text) | AttemptOutcome::Unknown(error_text) => error_text,
            };
            if started.elapsed() > RETRY_TIMEOUT {
                bail!("{method} for {key} got no reply within {RETRY_TIMEOUT:?}; last error: {error_text}");
            }
            thread::sleep(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_missing_duplicate_or_reordered_line() {
        check_order("1\n2\n3\n", 3).unwrap();
        for wrong in ["1\n2\n", "1\n3\n", "1\n2\n2\n3\n", "2\n1\n3\n", "1\n2\n3\n4\n"] {
            assert!(check_order(wrong, 3).is_err(), "{wrong:?}");
        }
    }
}
