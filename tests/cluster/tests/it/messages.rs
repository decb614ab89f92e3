//! Messages take effect exactly once and in order, across node crashes and restores.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use shardloom_api::messages::Messages;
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

/// Body sizes around the limits of a timer's body, of an ordinary row, and of a message.
const LARGE_BYTES: [usize; 5] = [1 << 20, (48 << 10) + 1, 10, 60 << 10, 300_000];

/// Sends a body of each size to `to`, alternately from a handler and from the CLI. Returns the expected
/// notes.
fn send_large_messages(cluster: &Cluster, to: &str, first_sender: usize) -> Result<String> {
    let mut notes = String::new();
    for (number, bytes) in LARGE_BYTES.into_iter().enumerate() {
        let body = format!("{number}{to}").repeat(bytes)[..bytes].to_owned();
        if (number + first_sender).is_multiple_of(2) {
            call_text(cluster, "sender", "send", &format!("- {to} note {body}"))?;
        } else {
            let file = cluster.directory().join("body");
            std::fs::write(&file, &body)?;
            cluster.cli(&["send", "w", to, "note", "--body", &format!("@{}", file.display())])?;
        }
        notes += &format!("{body}\n");
    }
    Ok(notes)
}

/// Waits until `key` has noted exactly these lines. Messages of different senders arrive in any order.
fn wait_for_notes(cluster: &Cluster, key: &str, expected: &str) -> Result<()> {
    let sorted = |notes: &str| {
        let mut lines = Vec::from_iter(notes.lines().map(str::to_owned));
        lines.sort();
        lines
    };
    cluster.wait("the notes", WAIT_TIMEOUT, |cluster| {
        let notes = call_text(cluster, key, "notes", "")?;
        ensure!(sorted(&notes) == sorted(expected), "{key} has {} of {} bytes", notes.len(), expected.len());
        Ok(())
    })
}

/// Waits until the listing of `key` has messages of these sizes, in ascending order.
fn wait_for_listing(cluster: &Cluster, key: &str, flags: &[&str], sizes: &[usize]) -> Result<()> {
    cluster.wait("the listed messages", WAIT_TIMEOUT, |cluster| {
        let listing = cluster.cli(&[&["messages", "w", key, "--json"], flags].concat())?;
        let listing: Messages = serde_json::from_str(&listing)?;
        let mut listed = Vec::from_iter(listing.messages.iter().map(|message| message.body.len()));
        listed.sort_unstable();
        ensure!(listed == sizes, "{key} has messages of {listed:?} bytes");
        Ok(())
    })
}

#[test]
fn large_messages_survive_moves_restores_and_retries() {
    with_cluster(options(), |cluster| {
        cluster.wait_for_format_level()?;
        cluster.deploy("posted", "w", &["--state-scope", "object"])?;
        let largest = "x".repeat(1 << 20);
        let from_handler =
            cluster.call(0, "w", "sender", "send", format!("- ada note {largest}x").as_bytes())?;
        let from_client =
            cluster.request(0, "POST", "/v1/send/w/ada?method=note").body(format!("{largest}x")).send()?;
        ensure!(from_client.status == 413);
        for reply in [from_handler, from_client] {
            let expected = r#"the message "note" to "ada" in w has a body of 1048577 bytes"#;
            ensure!(reply.text().replace('\\', "").contains(expected), "{}", reply.text());
        }
        call_text(cluster, "sender", "send", &format!("- dead refuse {largest}"))?;
        wait_for_listing(cluster, "dead", &["--dead-letters"], &[1 << 20])?;
        // This one fails until `late` has the note `ready`.
        call_text(cluster, "sender", "send", &format!("- late once {largest}"))?;
        cluster.wait("a failed attempt", WAIT_TIMEOUT, |cluster| {
            let listing: Messages =
                serde_json::from_str(&cluster.cli(&["messages", "w", "late", "--json"])?)?;
            ensure!(listing.messages.iter().any(|message| message.trouble.is_some()));
            Ok(())
        })?;
        call_text(cluster, "late", "note", "ready")?;

        cluster.cli(&["pause", "w"])?;
        let notes = [
            ("ada", send_large_messages(cluster, "ada", 0)?),
            ("bob", send_large_messages(cluster, "bob", 1)?),
        ];
        let mut sizes = LARGE_BYTES;
        sizes.sort_unstable();
        wait_for_listing(cluster, "ada", &[], &sizes)?;
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        let check_delivery = |cluster: &Cluster| {
            cluster.cli(&["resume", "w"])?;
            notes.iter().try_for_each(|(key, notes)| wait_for_notes(cluster, key, notes))?;
            wait_for_notes(cluster, "late", &format!("ready\n{largest}\n"))?;
            wait_for_listing(cluster, "dead", &["--dead-letters"], &[1 << 20])
        };
        let owner = cluster.owner_of(&cluster.call(0, "w", "ada", "get", b"")?.ensure_ok()?)?;
        cluster.terminate(owner)?;
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        check_delivery(cluster)?;

        with_cluster(
            ClusterOptions::new(1).map(|options| ClusterOptions { shards: 3, ..options }),
            |other| {
                other.wait_for_format_level()?;
                other.cli(&["restore", &backup])?;
                check_delivery(other)?;
                other.cli(&["erase", "w", "dead", "--yes"])?;
                wait_for_listing(other, "dead", &["--dead-letters"], &[])?;
                other.cli(&["restore", &backup, "--workload", "w", "--key", "dead", "--yes"])?;
                wait_for_listing(other, "dead", &["--dead-letters"], &[1 << 20])
            },
        );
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
