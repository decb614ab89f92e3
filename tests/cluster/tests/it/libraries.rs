//! The three client libraries ask and follow an object while its nodes are killed.
//!
//! Each runs as a program that prints a line of JSON for each update: the example `follow` of the Rust library,
//! and its two likes in `libraries/`.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::cluster::{Cluster, READY_MAX, check};
use shardloom_harness::http::call_path;
use shardloom_harness::wait::Hopeless;
use shardloom_harness::{Http, Options, Reply, artefacts, until};

const NODES: usize = 3;
/// Calls that publish around one kill: fewer than the 64 whose events are kept.
const CALLS: usize = 20;

#[test]
fn each_library_has_each_event_once_while_its_node_and_the_owner_are_killed() {
    check(Options::of(NODES), |cluster| {
        cluster.deploy("live", "live", &["--state-scope", "object", "--callers", "token"])?;
        let first_owner = owner(cluster)?;
        let other = (first_owner + 1) % NODES;
        let mut away = followers(cluster, other)?;
        let mut near = followers(cluster, first_owner)?;
        wait_for(&mut away, 0)?;
        wait_for(&mut near, 0)?;

        let count = kill_while_adding(cluster, other)?;
        wait_for(&mut away, count)?;
        for follower in &away {
            ensure!(follower.said()?.contains("break: "), "{} has had no break", follower.name);
            ensure!(follower.seen()?.states == 1, "{} has not gone on behind its last event", follower.name);
        }
        cluster.restart(other)?;
        cluster.wait_until_settled(READY_MAX)?;

        let mut all: Vec<Follower> = away.into_iter().chain(near).collect();
        let count = kill_while_adding(cluster, owner(cluster)?)?;
        wait_for(&mut all, count)?;

        // Hints may be missing, so they are told until all have one.
        until("a hint for each", READY_MAX, || {
            call(cluster, "hint", "typing süß: 蟹")?;
            for follower in &all {
                let hint = follower.seen()?.hint;
                ensure!(hint.as_deref() == Some("süß: 蟹"), "{} has {hint:?}", follower.name);
            }
            Ok(())
        })?;

        cluster.cli(&["undeploy", "live"])?;
        for follower in &mut all {
            until("the feed to be refused", READY_MAX, || follower.child.try_wait()?.context("it runs"))?;
            let said = follower.said()?;
            let mut last_words = said.lines().filter(|line| !line.starts_with("break: "));
            ensure!(last_words.any(|line| line.contains("unknown-workload")), "{}: {said}", follower.name);
            ensure!(follower.seen()?.count == Some(count), "{} has another count", follower.name);
        }
        Ok(())
    });
}

/// Kills a node in the middle of calls that publish, and gives the count after them.
fn kill_while_adding(cluster: &mut Cluster, victim: usize) -> Result<u64> {
    let url = cluster.url((victim + 1) % NODES, &call_path("live", "room", "add"));
    let token = cluster.token().to_owned();
    let http = Http::new();
    // Whether a call counts does not matter: followers are held against the count.
    let add = || (0..CALLS / 2).for_each(|_| drop(http.ask("POST", url.clone()).token(&token).send()));
    add();
    thread::scope(|threads| {
        threads.spawn(add);
        cluster.kill(victim)
    })?;
    Ok(until("a call after the kill", READY_MAX, || call(cluster, "add", ""))?.text().parse()?)
}

fn call(cluster: &Cluster, method: &str, body: &str) -> Result<Reply> {
    let path = call_path("live", "room", method);
    cluster.admin(cluster.any()?, "POST", &path).body(body.as_bytes()).send()?.good()
}

fn owner(cluster: &Cluster) -> Result<usize> {
    cluster.index_of(&call(cluster, "get", "")?.stamp().context("the reply names no node")?.node)
}

fn wait_for(followers: &mut [Follower], count: u64) -> Result<()> {
    for follower in followers {
        until(&format!("{} to be at {count}", follower.name), READY_MAX, || {
            if let Some(status) = follower.child.try_wait()? {
                bail!(Hopeless(format!("it has ended with {status}: {}", follower.said()?)));
            }
            let seen = follower.seen()?.count;
            ensure!(seen == Some(count), "it is at {seen:?}: {}", follower.said()?);
            Ok(())
        })?;
    }
    Ok(())
}

/// A follower in each language that the machine has. Each knows all nodes, and its feed begins at this one.
fn followers(cluster: &Cluster, first: usize) -> Result<Vec<Follower>> {
    let scripts = artefacts::workspace().join("tests/cluster/tests/it/libraries");
    let mut all = vec![Follower::start(cluster, "rust", Command::new(example()?), first)?];
    for (program, script) in [("node", "follow.mjs"), ("python3", "follow.py")] {
        if Command::new(program).arg("--version").output().is_err() {
            // Straight to the stream: the test runner would keep the words of a test that passes to itself.
            let _ = writeln!(std::io::stderr(), "skipped: {program} is not here");
            continue;
        }
        let mut command = Command::new(program);
        command.arg(scripts.join(script)).env("PYTHONDONTWRITEBYTECODE", "1");
        command.env("PYTHONPATH", artefacts::workspace().join("sdk/client-python"));
        all.push(Follower::start(cluster, program, command, first)?);
    }
    Ok(all)
}

/// The Rust library's example. Whoever names the binary has built the workspace's tests, and the example with them.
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

/// A program that follows, until it is dropped.
struct Follower {
    name: String,
    child: Child,
    updates: PathBuf,
    errors: PathBuf,
}

/// What a follower has been told so far.
#[derive(Default)]
struct Seen {
    count: Option<u64>,
    states: usize,
    hint: Option<String>,
}

impl Follower {
    fn start(cluster: &Cluster, language: &str, mut command: Command, first: usize) -> Result<Follower> {
        let name = format!("{language}-from-{first}");
        let [updates, errors] = ["out", "err"].map(|end| cluster.directory().join(format!("{name}.{end}")));
        let servers: Vec<String> = (0..NODES).map(|next| cluster.url((first + next) % NODES, "")).collect();
        command.args(["live", "room", "view"]);
        command.env("SHARDLOOM_SERVER", servers.join(",")).env("SHARDLOOM_TOKEN", cluster.token());
        let child = command.stdout(File::create(&updates)?).stderr(File::create(&errors)?).spawn()?;
        Ok(Follower { name, child, updates, errors })
    }

    fn said(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.errors)?)
    }

    /// Reads its lines. Each event has to be the next one, and no state may go back.
    fn seen(&self) -> Result<Seen> {
        let text = fs::read_to_string(&self.updates)?;
        let mut seen = Seen::default();
        for (number, line) in text.split_inclusive('\n').filter(|line| line.ends_with('\n')).enumerate() {
            let (kind, topic, data, id): (String, Option<String>, String, Option<String>) =
                serde_json::from_str(line)?;
            let count = data.parse().ok();
            match (number, kind.as_str(), topic.as_deref(), id) {
                (0, "answer", None, None) if count == Some(0) => {}
                (1.., "state", Some("state"), Some(_)) if count >= seen.count.or(Some(0)) => {
                    (seen.count, seen.states) = (count, seen.states + 1);
                }
                (2.., "event", Some("added"), Some(_)) if count == seen.count.map(|last| last + 1) => {
                    seen.count = count;
                }
                (2.., "hint", Some("typing"), None) => seen.hint = Some(data),
                _ => bail!(Hopeless(format!("{} has a wrong line {number}:\n{text}", self.name))),
            }
        }
        Ok(seen)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
