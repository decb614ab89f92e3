//! Sums that clients add to without idempotency keys, by calls of about 20 ms: an acknowledged call counts once, whatever becomes of its
//! workload meanwhile.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;

use crate::http::Http;
use crate::http::call_path;
use crate::wait::until;

/// The guest that is called.
pub const GUEST: &str = "scripted";
/// Keys, each with a sum that many clients add to.
pub const KEYS: [&str; 3] = ["a", "b", "c"];
/// Millions of steps that a call computes: about 20 ms.
const CALL_MILLIONS: usize = 16;
/// The longest that a call may take.
const CALL_MAX: Duration = Duration::from_secs(20);
/// How much longer its client waits.
const SLACK: Duration = Duration::from_secs(5);
/// After so long a caller hangs up that is in a hurry: its call may be waiting, running or done.
const HURRY: Duration = Duration::from_millis(10);
/// The pause after a call that was refused: between an undeploy and the next deploy a client would do nothing but fail.
const REFUSED_PAUSE: Duration = Duration::from_millis(5);
/// How long a sum may take to be read, on a machine that does much else.
const READ_MAX: Duration = Duration::from_secs(120);

/// Who adds to the sums of a workload.
#[derive(Clone, Debug)]
pub struct Sums {
    /// The name under which [`GUEST`] is deployed.
    pub workload: String,
    /// The nodes that are called, in turn.
    pub urls: Vec<String>,
    /// How many clients; many for each key have calls wait on its shard.
    pub clients: usize,
    /// The pause of each between two calls.
    pub pause: Duration,
    /// Each caller hangs up on one of so many calls; 0: on none.
    pub hangs_up_each: usize,
}

/// What clients were told of the calls for one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Told {
    /// Carried out.
    pub done: u64,
    /// Nobody knows.
    pub doubt: u64,
    /// In doubt before the state was deleted: they may still have been waiting then.
    pub late: u64,
}

/// What clients were told, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<&'static str, Told>);

impl Tally {
    /// Adds what others were told.
    pub fn join(&mut self, other: &Tally) {
        for (key, told) in &other.0 {
            let all = self.0.entry(key).or_default();
            (all.done, all.doubt) = (all.done + told.done, all.doubt + told.doubt);
        }
    }

    /// The state was deleted, so nothing counts that was done before.
    pub fn deleted(&mut self) {
        for told in self.0.values_mut() {
            *told = Told { done: 0, doubt: 0, late: told.doubt };
        }
    }

    /// How many calls were acknowledged since the state was last deleted.
    pub fn done(&self) -> u64 {
        self.0.values().map(|told| told.done).sum()
    }
}

impl Sums {
    /// Calls while `act` runs; says what was told of each key.
    ///
    /// # Errors
    /// As `act`, or a node answered what is no answer.
    pub fn during<T>(&self, act: impl FnOnce() -> Result<T>) -> Result<(T, Tally)> {
        let done = AtomicBool::new(false);
        thread::scope(|scope| {
            let done = &done;
            let clients: Vec<_> =
                (0..self.clients).map(|number| scope.spawn(move || self.client(number, done))).collect();
            let acted = act();
            done.store(true, Ordering::Relaxed);
            let mut tally = Tally::default();
            for client in clients {
                tally.join(&client.join().map_err(|_| anyhow!("a client panicked"))??);
            }
            acted.map(|acted| (acted, tally))
        })
    }

    /// Adds 1 to one sum after the other, and makes and removes a row beside it, so that the size of the state goes up and down.
    fn client(&self, number: usize, done: &AtomicBool) -> Result<Tally> {
        let http = Http::with_connections(1);
        let mut tally = Tally::default();
        for turn in number.. {
            if done.load(Ordering::Relaxed) {
                break;
            }
            let key = KEYS[number % KEYS.len()];
            let passing = if turn % 2 == 0 { "set passing some-value" } else { "delete passing" };
            let script = format!("add sum-{key} 1\nbusy {CALL_MILLIONS}\n{passing}");
            let url = format!("{}{}", self.urls[turn % self.urls.len()], call_path(&self.workload, key, ""));
            let ask = http.ask("POST", url).header("shardloom-timeout-ms", &CALL_MAX.as_millis().to_string());
            let in_a_hurry = self.hangs_up_each > 0 && turn % self.hangs_up_each == 0;
            let within = if in_a_hurry { HURRY } else { CALL_MAX + SLACK };
            let told = tally.0.entry(key).or_default();
            match ask.body(script).within(within).send() {
                Ok(reply) if reply.status == 200 => told.done += 1,
                Ok(reply) => {
                    let problem: Value = reply.json()?;
                    told.doubt += u64::from(problem["executed"] == "unknown");
                    thread::sleep(REFUSED_PAUSE);
                }
                Err(_) => told.doubt += 1,
            }
            thread::sleep(self.pause);
        }
        Ok(tally)
    }

    /// The sum of a key, as the workload says it through the first node that answers.
    ///
    /// # Errors
    /// If it does not say so in time.
    pub fn of(&self, key: &str) -> Result<u64> {
        let http = Http::new();
        let mut turn = 0;
        until("a sum", READ_MAX, || {
            turn += 1;
            let url = format!("{}{}", self.urls[turn % self.urls.len()], call_path(&self.workload, key, ""));
            let said = http.ask("POST", url).body(format!("add sum-{key} 0")).send()?.good()?.text();
            said.trim().parse().with_context(|| said.clone())
        })
    }

    /// Holds every sum against what clients were told.
    ///
    /// # Errors
    /// If an acknowledged call does not count, or one counts twice.
    pub fn check(&self, tally: &Tally) -> Result<()> {
        for (key, Told { done, doubt, late }) in &tally.0 {
            let found = self.of(key)?;
            ensure!(
                (*done..=done + doubt + late).contains(&found),
                "{}, {key}: {found} calls count, {done} were acknowledged, and {} are in doubt",
                self.workload,
                doubt + late
            );
        }
        Ok(())
    }
}
