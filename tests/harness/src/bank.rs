//! A load of bank transfers to run during faults. No money may be created or lost, and every acknowledged
//! transfer must take effect exactly once.
//!
//! Each transfer has an idempotency key and is retried through the next node until it gets a reply. The
//! clients' ledgers therefore determine the final balance of every account.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;

use crate::clients::run_clients_during;
use crate::http::{HttpClient, Reply};
use crate::random::Random;
use crate::shared::attempt::{Attempt, AttemptOutcome};

/// The name of the guest and of its workload.
pub const WORKLOAD: &str = "bank";
/// Enough tenants that no shard evicts the stored reply of a transfer that may still be retried.
const TENANTS: usize = 48;
/// Accounts per tenant.
const ACCOUNTS: usize = 20;
/// Large enough that no transfer is ever rejected.
const OPENING_BALANCE: u64 = 1_000_000_000;
const AMOUNT_MAX: usize = 1_000;
/// The timeout of one attempt, after which the next node is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The configuration of the bank load.
pub struct BankLoad {
    /// The nodes to call, round-robin.
    pub nodes: Vec<String>,
    pub clients: usize,
    /// The seed that selects accounts and amounts.
    pub seed: u64,
    /// A prefix that separates this load's tenants from those of other loads.
    pub name: String,
    /// The number of calls answered so far.
    pub completed: AtomicU64,
}

/// The acknowledged transfers and statistics of one or more clients.
#[derive(Default)]
pub struct Ledger {
    /// The expected change in balance, by tenant and account.
    changes: BTreeMap<(usize, usize), i64>,
    /// Acknowledged transfers.
    pub transfers: u64,
    /// The number of times a tenant's total balance was checked.
    pub checks: u64,
    /// Failed attempts that were retried.
    pub retries: u64,
    /// Transfers that got the stored reply of an earlier attempt.
    pub replayed: u64,
    /// The longest duration of a call, including retries.
    pub slowest: Duration,
    /// The arrival times of replies.
    reply_times: Vec<Instant>,
}

impl Ledger {
    fn merge(&mut self, other: Ledger) {
        for (account, change) in other.changes {
            *self.changes.entry(account).or_default() += change;
        }
        self.transfers += other.transfers;
        self.checks += other.checks;
        self.retries += other.retries;
        self.replayed += other.replayed;
        self.slowest = self.slowest.max(other.slowest);
        self.reply_times.extend(other.reply_times);
    }

    /// Returns the longest interval without a reply.
    pub fn longest_gap(&self) -> Duration {
        let mut sorted_times = self.reply_times.clone();
        sorted_times.sort_unstable();
        sorted_times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    fn record_transfer(&mut self, tenant: usize, from: usize, to: usize, amount: u64) {
        self.transfers += 1;
        *self.changes.entry((tenant, from)).or_default() -= amount as i64;
        *self.changes.entry((tenant, to)).or_default() += amount as i64;
    }

    /// Checks a tenant's balances against the acknowledged transfers.
    fn check_balances(&self, tenant: usize, balances: &BTreeMap<String, u64>) -> Result<()> {
        for account in 0..ACCOUNTS {
            let change = self.changes.get(&(tenant, account)).copied().unwrap_or_default();
            let (expected, actual) =
                (OPENING_BALANCE.checked_add_signed(change), balances.get(&account_name(account)).copied());
            ensure!(
                expected == actual,
                "account {account} of tenant {tenant} holds {actual:?}, but the acknowledged transfers give {expected:?}"
            );
        }
        Ok(())
    }
}

/// Checks that all of a tenant's accounts exist and that their total is unchanged.
fn check_total(tenant: usize, balances: &BTreeMap<String, u64>) -> Result<()> {
    let (sum, expected): (u64, u64) = (balances.values().sum(), OPENING_BALANCE * ACCOUNTS as u64);
    ensure!(
        balances.len() == ACCOUNTS && sum == expected,
        "the {} accounts of tenant {tenant} hold {sum}, expected {expected}: {balances:?}",
        balances.len()
    );
    Ok(())
}

impl BankLoad {
    /// Opens the accounts, makes transfers while `action` runs, and then checks every account against the
    /// ledger.
    ///
    /// Fails if money was created or lost, or if a call got no reply despite retries.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, Ledger)> {
        let mut client = BankClient::new(self, self.clients);
        (0..TENANTS)
            .try_for_each(|tenant| (0..ACCOUNTS).try_for_each(|account| client.open(tenant, account)))?;
        let run_client = |number, stop: &AtomicBool| {
            let mut client = BankClient::new(self, number);
            while !stop.load(Ordering::Relaxed) {
                client.step()?;
            }
            Ok(client.ledger)
        };
        let (result, ledgers) = run_clients_during(0..self.clients, run_client, action)?;
        let mut ledger = Ledger::default();
        ledgers.into_iter().for_each(|client_ledger| ledger.merge(client_ledger));
        for tenant in 0..TENANTS {
            let balances = client.balances(tenant)?;
            ledger.check_balances(tenant, &balances)?;
        }
        ledger.merge(client.ledger);
        Ok((result, ledger))
    }
}

fn account_name(account: usize) -> String {
    format!("a{account}")
}

struct BankClient<'a> {
    load: &'a BankLoad,
    number: usize,
    http: HttpClient,
    random: Random,
    sequence: usize,
    ledger: Ledger,
}

impl<'a> BankClient<'a> {
    fn new(load: &'a BankLoad, number: usize) -> Self {
        let random = Random::new(load.seed, number as u64);
        Self {
            load,
            number,
            http: HttpClient::with_connections(1),
            random,
            sequence: number,
            ledger: Ledger::default(),
        }
    }

    fn step(&mut self) -> Result<()> {
        let tenant = self.random.below(TENANTS);
        if self.random.percent(50) { self.transfer(tenant) } else { self.balances(tenant).map(drop) }
    }

    fn open(&mut self, tenant: usize, account: usize) -> Result<()> {
        let body = json!({ "account": account_name(account), "amount": OPENING_BALANCE }).to_string();
        self.call(tenant, "open", body.as_bytes()).map(drop)
    }

    fn transfer(&mut self, tenant: usize) -> Result<()> {
        let from = self.random.below(ACCOUNTS);
        let to = (from + 1 + self.random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let amount = 1 + self.random.below(AMOUNT_MAX);
        let body =
            json!({ "from": account_name(from), "to": account_name(to), "amount": amount }).to_string();
        let reply = self.call(tenant, "transfer", body.as_bytes())?;
        self.ledger.replayed += u64::from(!reply.header("idempotent-replayed").is_empty());
        self.ledger.record_transfer(tenant, from, to, amount as u64);
        Ok(())
    }

    /// Reads all of a tenant's balances and checks their total.
    fn balances(&mut self, tenant: usize) -> Result<BTreeMap<String, u64>> {
        let balances: BTreeMap<String, u64> = self.call(tenant, "balances", b"")?.json()?;
        check_total(tenant, &balances)?;
        self.ledger.checks += 1;
        Ok(balances)
    }

    /// Retries a call until it gets a reply.
    fn call(&mut self, tenant: usize, method: &str, body: &[u8]) -> Result<Reply> {
        let key = format!("{}-{tenant}", self.load.name);
        let idempotency = format!("{}-{}-{}", self.load.name, self.number, self.sequence);
        let writes = method != "balances";
        let attempt = Attempt {
            workload: WORKLOAD,
            key: &key,
            method,
            body,
            idempotency_key: writes.then_some(idempotency.as_str()),
            timeout: ATTEMPT_TIMEOUT,
        };
        let started = Instant::now();
        loop {
            self.sequence += 1;
            let node = &self.load.nodes[self.sequence % self.load.nodes.len()];
            let error = match attempt.send(&self.http, node) {
                AttemptOutcome::Answered(reply) => {
                    self.ledger.slowest = self.ledger.slowest.max(started.elapsed());
                    self.ledger.reply_times.push(reply.received);
                    self.load.completed.fetch_add(1, Ordering::Relaxed);
                    return reply.ensure_ok().with_context(|| format!("{method} for tenant {tenant}"));
                }
                AttemptOutcome::NotExecuted(error) | AttemptOutcome::Unknown(error) => error,
            };
            self.ledger.retries += 1;
            if started.elapsed() > RETRY_TIMEOUT {
                bail!(
                    "{method} for tenant {tenant} got no reply within {RETRY_TIMEOUT:?}; last error: {error}"
                );
            }
            thread::sleep(RETRY_DELAY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opening_balances() -> BTreeMap<String, u64> {
        (0..ACCOUNTS).map(|account| (account_name(account), OPENING_BALANCE)).collect()
    }

    /// Returns the balances after `transfers`, each given as (from, to, amount).
    fn balances_after(transfers: &[(usize, usize, u64)]) -> BTreeMap<String, u64> {
        let mut accounts = opening_balances();
        for (from, to, amount) in transfers {
            *accounts.entry(account_name(*from)).or_default() -= amount;
            *accounts.entry(account_name(*to)).or_default() += amount;
        }
        accounts
    }

    #[test]
    fn detects_lost_or_duplicated_transfer() {
        let mut ledger = Ledger::default();
        ledger.record_transfer(3, 0, 1, 5);
        ledger.record_transfer(3, 1, 2, 7);
        ledger.check_balances(3, &balances_after(&[(0, 1, 5), (1, 2, 7)])).unwrap();
        for wrong in [&[(0, 1, 5)][..], &[(0, 1, 5), (1, 2, 7), (1, 2, 7)], &[(0, 1, 5), (1, 2, 6)]] {
            let balances = balances_after(wrong);
            check_total(3, &balances).unwrap();
            assert!(ledger.check_balances(3, &balances).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn detects_changed_total_or_missing_account() {
        check_total(0, &opening_balances()).unwrap();
        for balance in [OPENING_BALANCE - 1, OPENING_BALANCE + 1, 0] {
            let mut accounts = opening_balances();
            accounts.insert(account_name(4), balance);
            assert!(check_total(0, &accounts).is_err());
        }
        let mut accounts = opening_balances();
        accounts.remove(&account_name(4));
        accounts.insert(account_name(5), 2 * OPENING_BALANCE);
        assert!(check_total(0, &accounts).is_err());
    }
}
