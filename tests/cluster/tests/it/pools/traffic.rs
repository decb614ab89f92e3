//! Tenants that number their writes and messages, so that a lost, repeated or reordered one shows.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::{HttpClient, call_path};
use shardloom_harness::until;

use super::{OBJECT_SCOPE, WAIT_TIMEOUT, call};

/// The rounds that each tenant completes between two steps of a test.
const ROUNDS_BETWEEN: usize = 5;

/// In each round, a tenant notes the round's number in `shop`, and sends it to the next tenant's `ledger`.
pub(super) struct Traffic {
    urls: Vec<String>,
    tenants: Vec<(String, AtomicUsize)>,
    is_stopped: AtomicBool,
    /// The calls that failed, and were retried with their idempotency key.
    failures: AtomicUsize,
}

impl Traffic {
    /// Deploys both workloads with `flags`.
    pub(super) fn deploy(cluster: &Cluster, tenants: &[&str], flags: &[&str]) -> Result<Traffic> {
        let flags = [&OBJECT_SCOPE, flags].concat();
        cluster.deploy("posted", "ledger", &flags)?;
        cluster.deploy("posted", "shop", &[&flags[..], &["--grant", "call:ledger"]].concat())?;
        Ok(Traffic {
            urls: cluster.urls(),
            tenants: tenants.iter().map(|key| ((*key).to_owned(), AtomicUsize::new(0))).collect(),
            is_stopped: AtomicBool::new(false),
            failures: AtomicUsize::new(0),
        })
    }

    /// Runs the tenants during `steps`, and returns the number of failed calls.
    pub(super) fn during(&self, steps: impl FnOnce() -> Result<()>) -> Result<usize> {
        self.is_stopped.store(false, Ordering::Relaxed);
        thread::scope(|scope| {
            let tenants =
                Vec::from_iter((0..self.tenants.len()).map(|index| scope.spawn(move || self.run(index))));
            let result = self.wait_for_rounds().and_then(|()| steps()).and_then(|()| self.wait_for_rounds());
            self.is_stopped.store(true, Ordering::Relaxed);
            let ends = Vec::from_iter(tenants.into_iter().map(|tenant| tenant.join()));
            result?;
            ends.into_iter().try_for_each(|end| end.ok().context("a tenant panicked")?)
        })?;
        Ok(self.failures.swap(0, Ordering::Relaxed))
    }

    pub(super) fn wait_for_rounds(&self) -> Result<()> {
        let start = self.rounds();
        until("every tenant to make progress", WAIT_TIMEOUT, || {
            let rounds = self.rounds();
            ensure!(
                rounds.iter().zip(&start).all(|(now, start)| *now >= start + ROUNDS_BETWEEN),
                "{rounds:?}"
            );
            Ok(())
        })
    }

    /// Checks that every number was noted once and in order, on both ends.
    pub(super) fn verify(&self, cluster: &Cluster) -> Result<()> {
        for (index, rounds) in self.rounds().into_iter().enumerate() {
            let expected = String::from_iter((0..rounds).map(|round| format!("{round}\n")));
            for (workload, key) in [("shop", &*self.tenants[index].0), ("ledger", self.receiver(index))] {
                let notes = until("the last note", WAIT_TIMEOUT, || {
                    let notes = call(cluster, workload, key, "notes", "")?;
                    ensure!(
                        notes.ends_with(&format!("\n{}\n", rounds - 1)),
                        "{workload} {key} has {notes:?}"
                    );
                    Ok(notes)
                })?;
                ensure!(notes == expected, "{workload} {key} has {notes:?}");
            }
        }
        Ok(())
    }

    fn rounds(&self) -> Vec<usize> {
        self.tenants.iter().map(|(_, rounds)| rounds.load(Ordering::Relaxed)).collect()
    }

    fn receiver(&self, index: usize) -> &str {
        &self.tenants[(index + 1) % self.tenants.len()].0
    }

    fn run(&self, index: usize) -> Result<()> {
        let (http, (key, rounds)) = (HttpClient::new(), &self.tenants[index]);
        let mut urls = self.urls.iter().cycle().skip(index);
        while !self.is_stopped.load(Ordering::Relaxed) {
            let round = rounds.load(Ordering::Relaxed);
            let message = format!("ledger {} note {round}", self.receiver(index));
            for (method, body) in [("note", round.to_string()), ("send", message)] {
                until("a call to succeed", WAIT_TIMEOUT, || {
                    let url =
                        format!("{}{}", urls.next().context("no node")?, call_path("shop", key, method));
                    let request =
                        http.request("POST", url).header("idempotency-key", &format!("{method}-{round}"));
                    let reply = request.body(body.clone()).timeout(WAIT_TIMEOUT).send();
                    reply.and_then(|reply| reply.ensure_ok()).inspect_err(|_| {
                        self.failures.fetch_add(1, Ordering::Relaxed);
                    })
                })?;
            }
            rounds.store(round + 1, Ordering::Relaxed);
            // Leaves the machine to the steps under test.
            thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}
