//! The CLI's feedback to users: progress while waiting, timestamps, and warnings before data loss.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::nodes::NodeState;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::{ClusterOptions, artefacts, until};

/// How long a command may go without output. The documented limit is two seconds, and the rest is slack for a
/// busy machine.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// The deadline of every other wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a command, returns the first line of its stderr, and kills it.
fn first_stderr_line(mut command: Command) -> Result<String> {
    let started = Instant::now();
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut stderr = BufReader::new(child.stderr.take().context("no standard error")?);
    let (sender, line) = sync_channel(1);
    thread::spawn(move || {
        let mut line = String::new();
        let _ = stderr.read_line(&mut line);
        let _ = sender.send(line);
    });
    let line = line.recv_timeout(SILENCE_MAX);
    let elapsed = started.elapsed();
    child.kill()?;
    child.wait()?;
    line.with_context(|| format!("{command:?} printed nothing for {elapsed:?}"))
}

/// Runs a command in a pseudo-terminal with `input` as input. Returns whether it succeeded, and its output.
pub(crate) fn at_terminal(cluster: &Cluster, args: &[&str], input: &str) -> Result<(bool, String)> {
    let inner = cluster.cli_command(args)?;
    let line = [inner.get_program()].into_iter().chain(inner.get_args());
    let line: Vec<String> = line.map(|word| format!("'{}'", word.to_string_lossy())).collect();
    let mut command = Command::new("script");
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.args(["-qec", &line.join(" "), "/dev/null"]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("cannot start `script`")?;
    child.stdin.take().context("no standard input")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned()))
}

#[test]
fn write_command_skips_paused_server() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        let leader = cluster.leader()?;
        let paused_node = (leader + 1) % 3;
        cluster.pause(paused_node)?;
        // Nothing listens on the first address, so the paused node would be the first to accept the change.
        let closed_address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let servers =
            vec![format!("http://{closed_address}"), cluster.url(paused_node, ""), cluster.url(leader, "")];
        let mut command = CommandLine { servers, ..cluster.command_line() }.command(&[
            "settings",
            "set",
            "flap_limit=0",
        ])?;
        let output = command.output()?;
        cluster.resume(paused_node)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    });
}

#[test]
fn waiting_command_explains_why_promptly() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let leader = cluster.leader()?;
        let (survivor, frozen) = ((leader + 1) % 3, (leader + 2) % 3);
        let command_via = |cluster: &Cluster, node: usize, args: &[&str]| {
            CommandLine { servers: vec![cluster.url(node, "")], ..cluster.command_line() }.command(args)
        };
        cluster.pause(frozen)?;
        let stderr = first_stderr_line(command_via(cluster, frozen, &["nodes"])?)?;
        ensure!(
            stderr.contains("is not responding") && stderr.contains(&cluster.url(frozen, "")),
            "{stderr}"
        );
        cluster.resume(frozen)?;

        cluster.kill(leader)?;
        cluster.kill(frozen)?;
        until("the node to see that there is no leader", WAIT_TIMEOUT, || {
            ensure!(cluster.status(survivor)?.leader.is_none(), "there is still a leader");
            Ok(())
        })?;
        let guest = artefacts::guest("counter")?.display().to_string();
        for args in [["deploy", guest.as_str()].as_slice(), &["undeploy", "counter"], &["token", "create"]] {
            let stderr = first_stderr_line(command_via(cluster, survivor, args)?)?;
            ensure!(stderr.contains("no leader") && stderr.contains("Start node"), "{args:?}: {stderr}");
        }
        let stderr = first_stderr_line(command_via(cluster, leader, &["status", "--wait", "30"])?)?;
        ensure!(stderr.contains("requesting cluster status"), "{stderr}");
        Ok(())
    });
}

#[test]
fn logs_rejects_only_unknown_workloads() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        for args in [&["logs", "w"][..], &["logs", "w", "--follow"]] {
            let output = cluster.cli_output(args)?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.code() == Some(1) && stderr.contains("unknown-workload"), "{stderr}");
        }
        cluster.deploy("faulty", "w", &[])?;
        cluster.cli(&["logs", "w"])?;
        cluster.call(0, "w", "ada", "log-then-trap", b"thrown")?;
        cluster.wait("the failure's line", READY_TIMEOUT, |cluster| {
            ensure!(!cluster.cli(&["logs", "w"])?.is_empty());
            Ok(())
        })?;
        cluster.cli(&["undeploy", "w"])?;
        ensure!(!cluster.cli(&["logs", "w"])?.is_empty());
        cluster.cli(&["logs", "w", "--containing", "no such text"]).map(drop)
    });
}

#[test]
fn logs_names_unreachable_node() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let dead_node = (cluster.leader()? + 1) % 3;
        let id = cluster.id_of(dead_node)?;
        cluster.kill(dead_node)?;
        let output = cluster.cli_output(&["logs"])?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let notice = format!("the logs of node {id} are missing");
        ensure!(!output.status.success() && stderr.contains(&notice), "{stderr}");
        ensure!(!stderr.contains("cannot reach any node"), "{stderr}");
        cluster.cli(&["logs", "--node", &cluster.id_of((dead_node + 1) % 3)?])?;

        // A logged-in user who specifies only the dead node.
        let home = cluster.directory().join("home");
        let command_as_user = |servers: Vec<String>, args: &[&str]| -> Result<Command> {
            let mut command = CommandLine { servers, ..cluster.command_line() }.command(args)?;
            command.env("XDG_CONFIG_HOME", &home).env_remove("SHARDLOOM_ADMIN_TOKEN");
            Ok(command)
        };
        let other_urls = (0..3).filter(|node| *node != dead_node).map(|node| cluster.url(node, "")).collect();
        let mut login = command_as_user(other_urls, &["login"])?.stdin(Stdio::piped()).spawn()?;
        login.stdin.take().context("no standard input")?.write_all(cluster.token().as_bytes())?;
        ensure!(login.wait()?.success(), "the login failed");
        let output = command_as_user(vec![cluster.url(dead_node, "")], &["logs"])?.output()?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(stderr.contains("falling back") && stderr.contains(&notice), "{stderr}");
        Ok(())
    });
}

fn now_ms() -> Result<u64> {
    Ok(u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?)
}

/// Returns the index, time and `at_is_latest` flag of each event that a node reports.
fn event_times(cluster: &Cluster, node: usize) -> Result<Vec<(u64, u64, bool)>> {
    let text = cluster.admin(node, "GET", "/v1/events?since=0&follow=false").send()?.ensure_ok()?.text();
    let events = text.lines().filter_map(|line| line.strip_prefix("data: "));
    events
        .map(|event| {
            let event: Value = serde_json::from_str(event)?;
            let time_ms = event["at_unix_ms"].as_u64().with_context(|| format!("no time in {event}"))?;
            ensure!(
                event["at"]
                    .as_str()
                    .is_some_and(|timestamp| timestamp.starts_with("20") && timestamp.ends_with('Z')),
                "{event}"
            );
            Ok((event["index"].as_u64().context("no index")?, time_ms, event["at_is_latest"] == true))
        })
        .collect()
}

#[test]
fn event_times_survive_restart() {
    let started = now_ms();
    with_cluster(ClusterOptions::new(3), |cluster| {
        let started = started?;
        cluster.deploy("counter", "words", &[])?;
        cluster.cli(&["token", "create", "--role", "reader", "--name", "board"])?;
        let node = (cluster.leader()? + 1) % 3;
        let before = event_times(cluster, node)?;
        let now = now_ms()?;
        ensure!(before.iter().all(|(_, at, _)| (started..=now).contains(at)), "{started}, {now}: {before:?}");
        ensure!(
            before.iter().filter(|(.., is_latest)| !is_latest).count() > 1,
            "too few earlier events: {before:?}"
        );

        let year =
            &cluster.cli(&["audit"])?.lines().last().context("the audit log is empty")?.trim().to_owned();
        let year = year.split_whitespace().nth(1).context("no time")?[..5].to_owned();
        for args in [
            ["token", "list"].as_slice(),
            &["workloads"],
            &["workloads", "words"],
            &["events"],
            &["why", "0"],
        ] {
            let screen = cluster.cli(args)?;
            ensure!(screen.contains(&year) && !screen.contains("entry "), "{args:?}: {screen}");
        }

        cluster.terminate(node)?;
        cluster.restart(node)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        let after = event_times(cluster, node)?;
        ensure!(after[..before.len()] == before, "the events changed from {before:?} to {after:?}");
        Ok(())
    });
}

#[test]
fn events_report_node_outage_and_return() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let node = (cluster.leader()? + 1) % 3;
        let id = cluster.id_of(node)?;
        let wait_for_event = |cluster: &Cluster, expected: &str| {
            cluster.wait(expected, READY_TIMEOUT, |cluster| {
                let events = cluster.cli(&["events"])?;
                ensure!(events.lines().any(|line| line.contains(expected) && line.contains(&id)), "{events}");
                Ok(events.matches(expected).count())
            })
        };
        cluster.kill(node)?;
        wait_for_event(cluster, "node-silent")?;
        // The next leader must know that the event was already recorded.
        cluster.cli(&["step-down"])?;
        cluster.restart(node)?;
        wait_for_event(cluster, "node-returned")?;
        ensure!(wait_for_event(cluster, "node-silent")? == 1, "the event was reported twice");
        Ok(())
    });
}

#[test]
fn risky_drain_warns_and_prompts() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let node = (cluster.leader()? + 1) % 3;
        let id = cluster.id_of(node)?;
        let expected_warning = "one more failure can stop the cluster";
        let state = |cluster: &Cluster| -> Result<NodeState> {
            let nodes = cluster.status(cluster.first_running()?)?.nodes;
            Ok(nodes.into_iter().find(|node| node.id == id).context("the node is no longer a member")?.state)
        };
        let (is_success, screen) = at_terminal(cluster, &["node", "drain", &id], "no\n")?;
        ensure!(
            !is_success && screen.contains(expected_warning) && screen.contains("nothing was changed"),
            "{screen}"
        );
        ensure!(state(cluster)? == NodeState::Live, "the node was drained anyway");

        let output = cluster.cli_output(&["node", "drain", &id, "--wait", "0"])?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success() && stderr.contains(expected_warning), "{stderr}");
        ensure!(state(cluster)? == NodeState::Draining, "{}", state(cluster)?);
        Ok(())
    });
}

#[test]
fn deletion_warns_of_messages_and_timers() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("posted", "accounts", &["--state-scope", "object"])?;
        cluster.call(0, "accounts", "ada", "order", b"bob 20")?.ensure_ok()?;
        for key in ["bob", "eve"] {
            cluster.cli(&["send", "accounts", key, "--method", "refuse"])?;
        }
        cluster.wait("both messages to be dead-lettered", WAIT_TIMEOUT, |cluster| {
            let listing = cluster.cli(&["messages", "accounts", "--dead-letters"])?;
            ensure!(listing.contains("bob") && listing.contains("eve"), "{listing}");
            Ok(())
        })?;
        let (is_success, screen) = at_terminal(cluster, &["undeploy", "accounts", "--delete-state"], "\n")?;
        ensure!(!is_success && screen.contains(", including 2 message(s) and 1 timer(s)."), "{screen}");
        Ok(())
    });
}

#[test]
fn deletion_prompts_with_state_size() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for key in ["a", "b", "c"] {
            cluster.call(0, "counter", key, "add", b"5")?.ensure_ok()?;
        }
        let undeploy = ["undeploy", "counter", "--delete-state"];
        let (is_success, screen) = at_terminal(cluster, &undeploy, "\n")?;
        ensure!(
            !is_success && screen.contains(" B of state on ") && screen.contains("nothing was changed"),
            "{screen}"
        );
        ensure!(
            cluster.call(0, "counter", "a", "get", b"")?.ensure_ok()?.text() == "5",
            "the state was deleted"
        );

        let (is_success, screen) = at_terminal(cluster, &undeploy, "yes\n")?;
        ensure!(is_success && screen.contains("undeployed counter and deleted"), "{screen}");
        cluster.deploy("counter", "counter", &[])?;
        ensure!(
            cluster.call(0, "counter", "a", "get", b"")?.ensure_ok()?.text() != "5",
            "the state was not deleted"
        );
        let (is_success, screen) = at_terminal(cluster, &[&undeploy[..], &["--yes"]].concat(), "")?;
        ensure!(is_success && !screen.contains("Continue?"), "{screen}");
        Ok(())
    });
}

/// Starts a local TCP proxy to `node`, and returns an address for it that does not look like loopback.
pub(crate) fn non_loopback_address(node: SocketAddr) -> Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let name = format!("{}:{}", Ipv4Addr::UNSPECIFIED, listener.local_addr()?.port());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(node) else { continue };
            let directions = [(client.try_clone(), server.try_clone()), (Ok(server), Ok(client))];
            for (from, to) in directions {
                let (Ok(mut from), Ok(mut to)) = (from, to) else { continue };
                thread::spawn(move || {
                    let _ = io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Both);
                });
            }
        }
    });
    Ok(name)
}

#[test]
fn token_needs_https_or_a_flag() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let server = non_loopback_address(cluster.node(0).addresses.http)?;
        let line = CommandLine { servers: vec![server], ..cluster.command_line() };
        let run =
            |args: &[&str]| anyhow::Ok(line.command(args)?.env_remove("SHARDLOOM_PLAIN_HTTP").output()?);
        for args in
            [&["nodes"][..], &["logs"], &["events"], &["token", "create", "--role=reader", "--name=a"]]
        {
            let output = run(args)?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(!output.status.success() && stderr.contains("token was not sent"), "{args:?}: {stderr}");
        }
        for args in [&["nodes", "--plain-http"][..], &["health"]] {
            let output = run(args)?;
            ensure!(output.status.success(), "{args:?}: {output:?}");
        }
        Ok(())
    });
}
