//! Messages take effect exactly once and in order, across node crashes and restores.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// Number of accounts that pay each other, spread over all shards.
const ACCOUNTS: usize = 24;
/// Payments between two crashes.
const PAYMENTS: usize = 120;
/// Number of messages in a chain.
const CHAIN: usize = 200;
/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 8, ..ClusterOptions::new(3)? })
}

fn account(number: usize) -> String {
    format!("account-{:02}", number % ACCOUNTS)
}

fn call_text(cluster: &Cluster, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, "w", key, method, body.as_bytes())?.ensure_ok()?.text())
}

/// Makes `PAYMENTS` payments of 1 between the accounts, and updates the expected `balances`.
fn pay(cluster: &Cluster, begin: usize, balances: &mut [i64]) -> Result<()> {
    for number in begin..begin + PAYMENTS {
        let (from, to) = (number, number * 7 + 1);
        call_text(cluster, &account(from), "pay", &format!("{} 1", account(to)))?;
        balances[from % ACCOUNTS] -= 1;
        balances[to % ACCOUNTS] += 1;
    }
    Ok(())
}

fn balances(cluster: &Cluster) -> Result<Vec<i64>> {
    (0..ACCOUNTS).map(|number| Ok(call_text(cluster, &account(number), "get", "")?.parse()?)).collect()
}

/// Waits until no message is left, and all accounts have the expected balances.
fn wait_for_balances(cluster: &Cluster, expected: &[i64]) -> Result<()> {
    cluster.wait("all payments to arrive", WAIT_TIMEOUT, |cluster| {
        // Check the messages first, because a pending duplicate would still change a balance.
        for kind in [&["messages", "w"][..], &["messages", "w", "--dead-letters"]] {
            let listing = cluster.cli(kind)?;
            ensure!(listing.trim() == "no messages", "{listing}");
        }
        let actual = balances(cluster)?;
        ensure!(actual == expected, "got {actual:?}, expected {expected:?}");
        Ok(())
    })
}

/// The nodes that own the two ends of a chain of messages.
struct ChainOwners {
    sender: usize,
    receiver: usize,
}

/// Starts chains until one is observed unfinished, and adds their keys to `receivers`.
fn start_chain(cluster: &Cluster, receivers: &mut Vec<String>) -> Result<ChainOwners> {
    const ATTEMPTS_MAX: usize = 10;
    for _ in 0..ATTEMPTS_MAX {
        let key = format!("end-{}", receivers.len());
        receivers.push(key.clone());
        let owner = |key| cluster.owner_of(&cluster.call(0, "w", key, "get", b"")?.ensure_ok()?);
        let owners = ChainOwners { sender: owner("start")?, receiver: owner(&key)? };
        call_text(cluster, "start", "chain", &format!("{key} {CHAIN}"))?;
        if call_text(cluster, &key, "notes", "")?.lines().count() < CHAIN / 2 {
            return Ok(owners);
        }
    }
    bail!("all {ATTEMPTS_MAX} chains ran too fast to be interrupted")
}

#[test]
fn exactly_once_and_ordered_despite_crashes() {
    check_crashes("object");
}

#[test]
fn exactly_once_and_ordered_despite_crashes_in_shard_scope() {
    check_crashes("shard");
}

fn check_crashes(scope: &str) {
    with_cluster(options(), |cluster| {
        cluster.deploy("posted", "w", &["--state-scope", scope])?;
        let mut expected = vec![0; ACCOUNTS];
        let mut receivers = Vec::new();
        // The same node may crash repeatedly, and must not be quarantined for it.
        cluster.cli(&["settings", "set", "flap_limit=0"])?;
        for round in 0..3 {
            pay(cluster, round * PAYMENTS, &mut expected)?;
            let owners = start_chain(cluster, &mut receivers)?;
            let victim = if round % 2 == 0 { owners.sender } else { owners.receiver };
            cluster.kill(victim)?;
            pay(cluster, round * PAYMENTS + 11, &mut expected)?;
            cluster.wait_until_served(WAIT_TIMEOUT)?;
            cluster.restart(victim)?;
            cluster.wait_for_members(cluster.size(), WAIT_TIMEOUT)?;
            cluster.wait_until_served(WAIT_TIMEOUT)?;
        }
        pay(cluster, 5, &mut expected)?;
        start_chain(cluster, &mut receivers)?;
        for victim in 0..cluster.size() {
            cluster.kill(victim)?;
        }
        for victim in 0..cluster.size() {
            cluster.restart(victim)?;
        }
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        wait_for_balances(cluster, &expected)?;
        let lines: String = (1..=CHAIN).map(|line| format!("{line}\n")).collect();
        for receiver in &receivers {
            // The listing is not a snapshot, so it can miss messages that move between shards.
            let notes = cluster.wait("the end of a chain", WAIT_TIMEOUT, |cluster| {
                let notes = call_text(cluster, receiver, "notes", "")?;
                ensure!(notes.len() >= lines.len(), "{receiver}: {notes}");
                Ok(notes)
            })?;
            ensure!(notes == lines, "{receiver}: {notes}");
        }
        Ok(())
    });
}

#[test]
fn restore_delivers_each_payment_once() {
    with_cluster(options(), |cluster| {
        cluster.deploy("posted", "w", &["--state-scope", "object"])?;
        let backup = cluster.directory().join("backup").display().to_string();
        let mut expected = vec![0; ACCOUNTS];
        let source_cluster = &*cluster;
        std::thread::scope(|scope| {
            let payer = scope
                .spawn(|| (0..8).try_for_each(|round| pay(source_cluster, round * PAYMENTS, &mut expected)));
            source_cluster.cli(&["backup", &backup])?;
            payer.join().map_err(|_| anyhow::anyhow!("the paying client failed"))?
        })?;
        wait_for_balances(cluster, &expected)?;
        with_cluster(options(), |other| {
            other.cli(&["restore", &backup])?;
            other.cli(&["resume", "w"])?;
            // Payments that were debited but not yet credited arrive, and none arrives twice. If only the
            // receiver's shard was copied after a payment, the debit is missing.
            other.wait("the payments in flight to arrive", WAIT_TIMEOUT, |other| {
                let listing = other.cli(&["messages", "w"])?;
                ensure!(listing.trim() == "no messages", "{listing}");
                let sum: i64 = balances(other)?.iter().sum();
                ensure!(sum >= 0, "{} payments are lost", -sum);
                Ok(())
            })?;
            let mut restored_balances = balances(other)?;
            pay(other, 0, &mut restored_balances)?;
            wait_for_balances(other, &restored_balances)
        });
        Ok(())
    });
}
