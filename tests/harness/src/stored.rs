//! Calls that the state itself holds, while something happens to the nodes: money that is sent by messages, lines that arrive in
//! order, and counters that timers raise, after a pause and at once. Each must count once.
//!
//! Lines and timers are asked for with an idempotency key, and again through the next node until there is an answer. So in the end
//! the clients know what each key must hold. Payments have none.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};

use crate::cluster::Cluster;
use crate::http::{Http, Reply};
use crate::payments::{ACCOUNTS, Books};
use crate::random::Random;
use crate::shared::attempt::{Attempt, End};
use crate::until;

/// The guest that sends messages, and the one that sets timers; each is deployed under its own name.
const POSTED: &str = "posted";
const TIMED: &str = "timed";
/// How often each client's timer sets itself again, and after how many milliseconds.
const RUNS: u32 = 60;
const PAUSE_MS: u32 = 100;
/// How often a timer sets itself again without a pause, and with which of its lines a client begins another such one.
const RUNS_AT_ONCE: u32 = 20;
const LINES_PER_CHAIN: u64 = 10;
/// How long a node is given for a call, before the next one is asked.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a call is made again, and how long all may take to be carried out in the end.
const AGAIN_MAX: Duration = Duration::from_secs(120);
/// How long a client rests between two calls: the shared load is the one that makes haste.
const REST: Duration = Duration::from_millis(20);

/// How the load is made.
pub struct StoredLoad {
    /// The nodes that are called, in turn.
    pub nodes: Vec<String>,
    /// How many clients, at least one.
    pub clients: usize,
    /// Tells the keys of this load from those of others.
    pub name: String,
}

/// What was carried out in the end: all of it once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Carried {
    /// Payments that were answered.
    pub payments: u64,
    /// Messages that must arrive in order.
    pub lines: u64,
    /// Runs of timers.
    pub runs: u64,
}

impl StoredLoad {
    /// What the load calls.
    pub const WORKLOADS: [&str; 2] = [POSTED, TIMED];

    /// Deploys what the load calls.
    ///
    /// # Errors
    /// A deploy is refused, as long as the cluster writes older formats.
    pub fn deploy(cluster: &Cluster) -> Result<()> {
        Self::WORKLOADS
            .iter()
            .try_for_each(|guest| cluster.deploy(guest, guest, &["--state-scope", "object"]))
    }

    /// Has keys send messages and set timers while `act` runs, and holds what they keep against what was asked for.
    ///
    /// # Errors
    /// As `act`; something is lost, counts twice or is out of order; a call was not answered, however often it was made.
    pub fn during<T>(&self, act: impl FnOnce() -> Result<T>) -> Result<(T, Carried)> {
        let done = AtomicBool::new(false);
        let (acted, sent) = thread::scope(|scope| {
            let clients: Vec<_> = (0..self.clients)
                .map(|number| {
                    let done = &done;
                    scope.spawn(move || Client::new(self, number).send_until(done))
                })
                .collect();
            let acted = act();
            done.store(true, Ordering::Relaxed);
            let sent =
                clients.into_iter().map(|client| client.join().map_err(|_| anyhow!("a client panicked"))?);
            Ok::<_, anyhow::Error>((acted?, sent.collect::<Result<Vec<(u64, Books)>>>()?))
        })?;
        let (lines, mut books): (Vec<u64>, _) =
            (sent.iter().map(|(lines, _)| *lines).collect(), Books::default());
        sent.iter().for_each(|(_, of_client)| books.join(of_client));
        until("all messages and timers to be carried out", AGAIN_MAX, || self.agree(&lines, &books))?;
        let runs = |lines: &u64| u64::from(RUNS) + lines / LINES_PER_CHAIN * u64::from(RUNS_AT_ONCE);
        let runs = lines.iter().map(runs).sum();
        Ok((acted, Carried { payments: books.answered, lines: lines.iter().sum(), runs }))
    }

    /// Holds what the keys keep against what each client has sent.
    fn agree(&self, lines: &[u64], books: &Books) -> Result<()> {
        let mut client = Client::new(self, 0);
        let balance = |account| Ok(client.read(POSTED, &self.account(account), "get")?.text().parse()?);
        books.agree(&(0..ACCOUNTS).map(balance).collect::<Result<Vec<i64>>>()?)?;
        for (number, count) in lines.iter().enumerate() {
            in_order(&client.read(POSTED, &self.end(number), "notes")?.text(), *count)?;
            for chain in 0..=count / LINES_PER_CHAIN {
                let (key, wanted) = (self.chain(number, chain), if chain == 0 { RUNS } else { RUNS_AT_ONCE });
                let runs = client.read(TIMED, &key, "get")?.text();
                ensure!(
                    runs == wanted.to_string(),
                    "the timer of {key} has run {runs} times, and must {wanted} times"
                );
            }
        }
        Ok(())
    }

    fn account(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    /// The key of a client's timer: the first one has pauses.
    fn chain(&self, number: usize, chain: u64) -> String {
        format!("{}-{chain}", self.account(number))
    }

    /// Where the lines of a client arrive.
    fn end(&self, number: usize) -> String {
        format!("{}-end", self.account(number))
    }
}

/// Whether the lines are the numbers from 1 on.
fn in_order(notes: &str, count: u64) -> Result<()> {
    let mut wanted = 1..=count;
    for line in notes.lines() {
        let next = wanted.next().map(|next| next.to_string());
        ensure!(next.as_deref() == Some(line), "line {line} where {next:?} must come, of {count}");
    }
    ensure!(wanted.is_empty(), "{} of {count} lines have not arrived", wanted.count());
    Ok(())
}

struct Client<'a> {
    load: &'a StoredLoad,
    number: usize,
    http: Http,
    turn: usize,
}

impl<'a> Client<'a> {
    fn new(load: &'a StoredLoad, number: usize) -> Self {
        Self { load, number, http: Http::with_connections(1), turn: number }
    }

    /// Pays 1 from one account to another and sends a line, again and again, and sets timers; says how many lines, and
    /// what it was told of the payments.
    fn send_until(mut self, done: &AtomicBool) -> Result<(u64, Books)> {
        let (account, end) = (self.load.account(self.number), self.load.end(self.number));
        let (mut sent, mut books, mut random) = (0, Books::default(), Random::new(0, self.number as u64));
        self.begin_chain(0, (PAUSE_MS, RUNS))?;
        while !done.load(Ordering::Relaxed) {
            sent += 1;
            let accounts = (random.below(ACCOUNTS), random.below(ACCOUNTS));
            books.note(accounts, &self.pay(accounts));
            self.write(POSTED, &account, ("send", &format!("- {end} note {sent}")), &format!("line-{sent}"))?;
            if sent % LINES_PER_CHAIN == 0 {
                self.begin_chain(sent / LINES_PER_CHAIN, (0, RUNS_AT_ONCE))?;
            }
            thread::sleep(REST);
        }
        Ok((sent, books))
    }

    fn pay(&mut self, (from, to): (usize, usize)) -> End {
        let (key, body) = (self.load.account(from), format!("{} 1", self.load.account(to)));
        let (method, body) = ("pay", body.as_bytes());
        self.send(&Attempt {
            workload: POSTED,
            key: &key,
            method,
            body,
            idempotency: None,
            patience: PATIENCE,
        })
    }

    fn begin_chain(&mut self, chain: u64, (pause_ms, runs): (u32, u32)) -> Result<()> {
        let timer = format!("again +{pause_ms} again {pause_ms} {runs}");
        self.write(TIMED, &self.load.chain(self.number, chain), ("set", &timer), "timer")
    }

    /// Sends a call to the next node.
    fn send(&mut self, attempt: &Attempt<'_>) -> End {
        self.turn += 1;
        attempt.send(&self.http, &self.load.nodes[self.turn % self.load.nodes.len()])
    }

    fn write(&mut self, workload: &str, key: &str, (method, body): (&str, &str), name: &str) -> Result<()> {
        let idempotency = format!("{key}-{name}");
        self.ask(workload, key, (method, body), Some(&idempotency)).map(drop)
    }

    fn read(&mut self, workload: &str, key: &str, method: &str) -> Result<Reply> {
        self.ask(workload, key, (method, ""), None)
    }

    /// Makes a call until it is answered.
    fn ask(
        &mut self,
        workload: &str,
        key: &str,
        (method, body): (&str, &str),
        idempotency: Option<&str>,
    ) -> Result<Reply> {
        let attempt =
            Attempt { workload, key, method, body: body.as_bytes(), idempotency, patience: PATIENCE };
        let begun = Instant::now();
        loop {
            let words = match self.send(&attempt) {
                End::Answered(reply) => return reply.good(),
                End::NotExecuted(words) | End::Unknown(words) => words,
            };
            if begun.elapsed() > AGAIN_MAX {
                bail!("{method} for {key} was not answered within {AGAIN_MAX:?}; the last: {words}");
            }
            thread::sleep(REST);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_missing_or_comes_twice_or_too_early_is_found() {
        in_order("1\n2\n3\n", 3).unwrap();
        for wrong in ["1\n2\n", "1\n3\n", "1\n2\n2\n3\n", "2\n1\n3\n", "1\n2\n3\n4\n"] {
            assert!(in_order(wrong, 3).is_err(), "{wrong:?}");
        }
    }
}
