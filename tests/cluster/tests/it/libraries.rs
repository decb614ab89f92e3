//! The three client libraries query and subscribe to an object while its nodes are killed.
//!
//! Each runs as a program that prints one JSON line per update: the Rust client's `follow` example, and its
//! two equivalents in `libraries/`.

mod sockets;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::wait::FatalError;
use shardloom_harness::{ClusterOptions, HttpClient, Reply, artefacts, capability, until};

const NODES: usize = 3;
/// Publishing calls made around each kill. Fewer than 64, the number of calls whose events are retained.
const CALLS: usize = 20;

#[test]
fn clients_receive_events_once_despite_crashes() {
    with_cluster(ClusterOptions::new(NODES), |cluster| {
        cluster.deploy("live", "live", &["--state-scope", "object", "--callers", "token"])?;
        let first_owner = owner(cluster)?;
        let other_node = (first_owner + 1) % NODES;
        let mut via_other = start_subscribers(cluster, other_node)?;
        let mut via_owner = start_subscribers(cluster, first_owner)?;
        wait_for(&mut via_other, 0)?;
        wait_for(&mut via_owner, 0)?;

        let count = kill_while_adding(cluster, other_node)?;
        wait_for(&mut via_other, count)?;
        for subscriber in &via_other {
            ensure!(subscriber.stderr()?.contains("break: "), "{} was not disconnected", subscriber.name);
            ensure!(
                subscriber.received()?.states == 1,
                "{} did not resume after its last event",
                subscriber.name
            );
        }
        cluster.restart(other_node)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;

        let mut subscribers: Vec<Subscriber> = via_other.into_iter().chain(via_owner).collect();
        let count = kill_while_adding(cluster, owner(cluster)?)?;
        wait_for(&mut subscribers, count)?;

        // Ephemeral events may be lost, so send them until every subscriber has one.
        until("every subscriber to get the ephemeral event", READY_TIMEOUT, || {
            call(cluster, "hint", "typing süß: 蟹")?;
            for subscriber in &subscribers {
                let hint = subscriber.received()?.hint;
                ensure!(hint.as_deref() == Some("süß: 蟹"), "{} has {hint:?}", subscriber.name);
            }
            Ok(())
        })?;

        cluster.cli(&["undeploy", "live"])?;
        for subscriber in &mut subscribers {
            until("the feed to be rejected", READY_TIMEOUT, || {
                subscriber.child.try_wait()?.context("the subscriber is still running")
            })?;
            let stderr = subscriber.stderr()?;
            let mut error_lines = stderr.lines().filter(|line| !line.starts_with("break: "));
            ensure!(
                error_lines.any(|line| line.contains("unknown-workload")),
                "{}: {stderr}",
                subscriber.name
            );
            ensure!(subscriber.received()?.count == Some(count), "{} has the wrong count", subscriber.name);
        }
        Ok(())
    });
}

/// Kills a node during publishing calls, and returns the count afterwards.
fn kill_while_adding(cluster: &mut Cluster, victim: usize) -> Result<u64> {
    let url = cluster.url((victim + 1) % NODES, &call_path("live", "room", "add"));
    let token = cluster.token().to_owned();
    let http = HttpClient::new();
    // Failed calls do not matter, since subscribers are checked against the final count.
    let add = || (0..CALLS / 2).for_each(|_| drop(http.request("POST", url.clone()).token(&token).send()));
    add();
    thread::scope(|threads| {
        threads.spawn(add);
        cluster.kill(victim)
    })?;
    Ok(until("a call after the kill", READY_TIMEOUT, || call(cluster, "add", ""))?.text().parse()?)
}

fn call(cluster: &Cluster, method: &str, body: &str) -> Result<Reply> {
    let path = call_path("live", "room", method);
    cluster.admin(cluster.first_running()?, "POST", &path).body(body.as_bytes()).send()?.ensure_ok()
}

fn owner(cluster: &Cluster) -> Result<usize> {
    cluster
        .index_of(&call(cluster, "get", "")?.owner_and_epoch().context("the reply has no owner stamp")?.node)
}

fn wait_for(subscribers: &mut [Subscriber], count: u64) -> Result<()> {
    for subscriber in subscribers {
        until(&format!("{} to reach {count}", subscriber.name), READY_TIMEOUT, || {
            if let Some(status) = subscriber.child.try_wait()? {
                bail!(FatalError(format!("it has ended with {status}: {}", subscriber.stderr()?)));
            }
            let received_count = subscriber.received()?.count;
            ensure!(
                received_count == Some(count),
                "the subscriber is at {received_count:?}: {}",
                subscriber.stderr()?
            );
            Ok(())
        })?;
    }
    Ok(())
}

/// Starts a subscriber in each installed language. Each knows all nodes, and connects to `first` initially.
fn start_subscribers(cluster: &Cluster, first: usize) -> Result<Vec<Subscriber>> {
    let mut subscribers = vec![Subscriber::start(cluster, "rust", Command::new(example()?), first)?];
    for (program, script) in [("node", "follow.mjs"), ("python3", "follow.py")] {
        if let Some(command) = script_command(program, &[], script)? {
            subscribers.push(Subscriber::start(cluster, program, command, first)?);
        }
    }
    Ok(subscribers)
}

/// Returns the command that runs a script in `libraries/`, or `None` if the program is not installed.
fn script_command(program: &str, options: &[&str], script: &str) -> Result<Option<Command>> {
    if Command::new(program).arg("--version").output().is_err() {
        capability::skip(format_args!("{program} is not installed"));
        return Ok(None);
    }
    let root = artefacts::workspace();
    let modules = ["sdk/client-python", "target/tools/client-python"].map(|path| root.join(path));
    let mut command = Command::new(program);
    command.args(options).arg(root.join("tests/cluster/tests/it/libraries").join(script));
    command.env("PYTHONDONTWRITEBYTECODE", "1").env("PYTHONPATH", std::env::join_paths(modules)?);
    Ok(Some(command))
}

/// Returns the path of the Rust client's example, building it if needed. If `SHARDLOOM_BIN` is set, it was
/// built with the workspace's tests.
fn example() -> Result<PathBuf> {
    let directory = artefacts::profile_directory()?;
    let example = directory.join("examples/follow");
    if std::env::var_os("SHARDLOOM_BIN").is_none() || !example.exists() {
        let mut cargo = artefacts::cargo();
        cargo.args(["build", "--quiet", "--locked", "--package", "shardloom-client", "--example", "follow"]);
        cargo.arg("--target-dir").arg(directory.parent().context("no target directory")?);
        cargo.args(directory.ends_with("release").then_some("--release"));
        ensure!(cargo.status()?.success(), "the example `follow` does not build");
    }
    Ok(example)
}

/// A subscriber process, which is killed on drop.
struct Subscriber {
    name: String,
    child: Child,
    updates: PathBuf,
    errors: PathBuf,
}

/// A summary of the updates that a subscriber has received.
#[derive(Default)]
struct ReceivedUpdates {
    count: Option<u64>,
    states: usize,
    hint: Option<String>,
}

impl Subscriber {
    fn start(cluster: &Cluster, language: &str, mut command: Command, first: usize) -> Result<Subscriber> {
        let name = format!("{language}-from-{first}");
        let [updates, errors] = ["out", "err"].map(|end| cluster.directory().join(format!("{name}.{end}")));
        let servers: Vec<String> = (0..NODES).map(|next| cluster.url((first + next) % NODES, "")).collect();
        command.args(["live", "room", "view"]);
        command.env("SHARDLOOM_SERVER", servers.join(",")).env("SHARDLOOM_TOKEN", cluster.token());
        let child = command.stdout(File::create(&updates)?).stderr(File::create(&errors)?).spawn()?;
        Ok(Subscriber { name, child, updates, errors })
    }

    fn stderr(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.errors)?)
    }

    /// Parses the subscriber's output. Events must be consecutive, and the state must never go backwards.
    fn received(&self) -> Result<ReceivedUpdates> {
        let text = fs::read_to_string(&self.updates)?;
        let mut updates = ReceivedUpdates::default();
        for (number, line) in text.split_inclusive('\n').filter(|line| line.ends_with('\n')).enumerate() {
            let (kind, topic, data, id): (String, Option<String>, String, Option<String>) =
                serde_json::from_str(line)?;
            let count = data.parse().ok();
            match (number, kind.as_str(), topic.as_deref(), id) {
                (0, "answer", None, None) if count == Some(0) => {}
                (1.., "state", Some("state"), Some(_)) if count >= updates.count.or(Some(0)) => {
                    (updates.count, updates.states) = (count, updates.states + 1);
                }
                (2.., "event", Some("added"), Some(_)) if count == updates.count.map(|last| last + 1) => {
                    updates.count = count;
                }
                (2.., "hint", Some("typing"), None) => updates.hint = Some(data),
                _ => bail!(FatalError(format!("{} has a wrong line {number}:\n{text}", self.name))),
            }
        }
        Ok(updates)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
