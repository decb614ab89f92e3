//! Cluster events that continue when a node dies, the audit log, and token roles.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, wait};

/// The time allowed for an event to become visible.
const SEEN_TIMEOUT: Duration = Duration::from_secs(30);

/// A `curl -N` process that streams a node's events into a file. It is killed on drop.
struct EventSubscriber {
    curl: Child,
    path: std::path::PathBuf,
}

impl EventSubscriber {
    fn start(cluster: &Cluster, index: usize, last: Option<u64>) -> Result<EventSubscriber> {
        let path = cluster.directory().join(format!("events-{index}-{}", last.unwrap_or_default()));
        let mut curl = Command::new("curl");
        curl.args(["-sN", "-H"]).arg(format!("authorization: Bearer {}", cluster.token()));
        if let Some(last) = last {
            curl.arg("-H").arg(format!("last-event-id: {last}"));
        }
        curl.arg(cluster.url(index, "/v1/events?since=0")).stdin(Stdio::null());
        let curl = curl.stdout(File::create(&path)?).spawn().context("cannot start `curl`")?;
        Ok(EventSubscriber { curl, path })
    }

    /// Returns the index and type of each event received so far.
    fn received(&self) -> Result<Vec<(u64, String)>> {
        parse_events(&std::fs::read_to_string(&self.path)?)
    }
}

impl Drop for EventSubscriber {
    fn drop(&mut self) {
        // It has already exited if its node was killed.
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}

/// Parses the complete events of a stream.
fn parse_events(text: &str) -> Result<Vec<(u64, String)>> {
    let complete_text = text.rfind("\n\n").map_or("", |end| &text[..end]);
    let data = complete_text.lines().filter_map(|line| line.strip_prefix("data: "));
    data.map(|data| {
        let event: Value = serde_json::from_str(data)?;
        let index = event["index"].as_u64().context("an event without an index")?;
        Ok((index, event["type"].as_str().context("an event without a type")?.to_owned()))
    })
    .collect()
}

/// Returns all events that a node has retained.
fn retained_events(cluster: &Cluster, index: usize) -> Result<Vec<(u64, String)>> {
    parse_events(&cluster.admin(index, "GET", "/v1/events?since=0&follow=false").send()?.ensure_ok()?.text())
}

#[test]
fn event_stream_resumes_on_another_node() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let subscriber = EventSubscriber::start(cluster, 1, None)?;
        cluster.deploy("word-count", "words", &[])?;
        wait::until("the deploy event", SEEN_TIMEOUT, || {
            ensure!(
                subscriber.received()?.iter().any(|(_, kind)| kind == "deployed"),
                "{:?}",
                subscriber.received()?
            );
            Ok(())
        })?;
        cluster.kill(1)?;
        let first = subscriber.received()?;
        drop(subscriber);
        let last = first.last().context("no events were received")?.0;
        let second = EventSubscriber::start(cluster, 2, Some(last))?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        cluster.cli(&["undeploy", "words"])?;
        wait::until("the move and undeploy events", SEEN_TIMEOUT, || {
            let received_events = second.received()?;
            let has_event = |expected: &str| received_events.iter().any(|(_, kind)| kind == expected);
            ensure!(has_event("shards-moved") && has_event("undeployed"), "{received_events:?}");
            Ok(())
        })?;
        let mut all_events = first;
        all_events.extend(second.received()?);
        let end = all_events.last().context("no events were received")?.0;
        for node in [0, 2] {
            let stored_events: Vec<_> =
                retained_events(cluster, node)?.into_iter().filter(|(index, _)| *index <= end).collect();
            ensure!(
                stored_events == all_events,
                "node {node} reports {stored_events:?}, but the subscriber received {all_events:?}"
            );
        }
        let types = ["founded", "member-joined", "voters-changed", "shards-proposed"];
        for kind in types {
            ensure!(
                all_events.iter().any(|(_, received_events)| received_events == kind),
                "no {kind} in {all_events:?}"
            );
        }

        // Repeat with the CLI, which picks a node by itself.
        let cli = cluster.cli(&["events", "--json", "--since", &last.to_string()])?;
        let first: Value = serde_json::from_str(cli.lines().next().context("no events")?)?;
        ensure!(first["index"].as_u64() > Some(last), "{first}");
        cluster.restart(1)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        wait::until("the restarted node to have the same events", SEEN_TIMEOUT, || {
            let stored_events: Vec<_> =
                retained_events(cluster, 1)?.into_iter().filter(|(index, _)| *index <= end).collect();
            ensure!(stored_events == all_events, "the node reports {stored_events:?}");
            Ok(())
        })
    });
}

/// Runs a command with a token, and returns whether it succeeded and its output.
fn run_with_token(cluster: &Cluster, secret: &str, args: &[&str]) -> Result<(bool, String)> {
    let output = cluster.cli_command(args)?.env("SHARDLOOM_ADMIN_TOKEN", secret).output()?;
    let text = [output.stdout, output.stderr].concat();
    Ok((output.status.success(), String::from_utf8_lossy(&text).into_owned()))
}

#[test]
fn roles_are_enforced_and_audited() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let create = |role: &str, name: &str| -> Result<String> {
            Ok(cluster.cli(&["token", "create", "--role", role, "--name", name])?.trim().to_owned())
        };
        let (board, ci) = (create("reader", "board")?, create("deployer", "ci")?);
        let guest = shardloom_harness::artefacts::guest("word-count")?.display().to_string();
        let deploy = ["deploy", guest.as_str(), "--name", "words"];

        ensure!(run_with_token(cluster, &board, &["status"])?.0, "a reader token cannot read the status");
        let (is_success, output) = run_with_token(cluster, &board, &deploy)?;
        ensure!(!is_success && output.contains("board") && output.contains("deployer"), "{output}");
        let (is_success, output) = run_with_token(cluster, &ci, &deploy)?;
        ensure!(is_success, "{output}");
        let (is_success, output) = run_with_token(cluster, &ci, &["settings", "set", "replicas=2"])?;
        ensure!(!is_success && output.contains("admin"), "{output}");
        cluster.cli(&["settings", "set", "replicas=2"])?;
        let unknown = cluster.cli_output(&["node", "drain", "00000000000000ff"])?;
        ensure!(!unknown.status.success(), "an unknown node was drained");
        cluster.cli(&["token", "revoke", "ci"])?;
        let (is_success, output) = run_with_token(cluster, &ci, &["status"])?;
        ensure!(!is_success && output.contains("unauthenticated"), "{output}");

        let list: Vec<Value> = serde_json::from_str(&cluster.cli(&["token", "list", "--json"])?)?;
        let names: Vec<&str> = list.iter().filter_map(|token| token["name"].as_str()).collect();
        ensure!(names == ["board", "founder"], "{names:?}");

        let audit: Value = serde_json::from_str(&cluster.cli(&["audit", "--json"])?)?;
        let entries = audit["entries"].as_array().context("no entries")?;
        let is_audited = |actor: &str, action: &str, outcome: &str| {
            entries.iter().any(|entry| {
                entry["by"] == actor
                    && entry["what"].as_str().is_some_and(|is_audited| is_audited.contains(action))
                    && entry["outcome"] == outcome
            })
        };
        let digest = entries.iter().find(|entry| entry["what"] == "deploy words").context("no deploy")?;
        ensure!(digest["digest"].as_str().is_some_and(|digest| digest.len() == 64), "{digest}");
        ensure!(
            digest["version"] == 1 && digest["at_unix_ms"].as_u64() > Some(1_700_000_000_000),
            "{digest}"
        );
        for (actor, action, outcome) in [
            ("ci", "deploy words", "done"),
            ("founder", "set replicas=2", "done"),
            ("founder", "drain node 00000000000000ff", "refused"),
            ("founder", "revoke the token ci", "done"),
        ] {
            ensure!(is_audited(actor, action, outcome), "no {action} by {actor} in {audit:#}");
        }
        let joined_node = format!("node {}", cluster.id_of(1)?);
        ensure!(is_audited(&joined_node, "join as node", "done"), "no join by {joined_node} in {audit:#}");
        for secret in [&board, &ci] {
            ensure!(!cluster.cli(&["audit", "--json"])?.contains(secret), "a secret is in the audit log");
            ensure!(!logs_contain(cluster.directory(), secret)?, "a secret is in a node's log");
        }
        let other_log: Value = cluster.admin(2, "GET", "/v1/audit").send()?.ensure_ok()?.json()?;
        let local_log: Value = cluster.admin(0, "GET", "/v1/audit").send()?.ensure_ok()?.json()?;
        ensure!(other_log == local_log, "the nodes' audit logs differ");
        Ok(())
    });
}

/// Returns whether a log file in `directory` contains `text`.
fn logs_contain(directory: &Path, text: &str) -> Result<bool> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|kind| kind == "log")
            && std::fs::read_to_string(&path)?.contains(text)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
