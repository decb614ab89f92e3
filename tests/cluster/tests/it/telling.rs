//! What people are told who run commands: for what a command waits, when something happened, and what they are about to lose.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::nodes::NodeState;
use shardloom_harness::cluster::{Cluster, READY_MAX, check};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::{Options, artefacts, until};

use crate::upgrading::wait_for_newest_level;

/// How long a command may be silent. It promises two seconds; the others are for a machine that does much else.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// How long anything else may take.
const SOON: Duration = Duration::from_secs(60);

/// Begins a command, and returns the first line that it says on standard error; then it is ended.
fn first_words(mut command: Command) -> Result<String> {
    let begun = Instant::now();
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut said = BufReader::new(child.stderr.take().context("no standard error")?);
    let (sender, line) = sync_channel(1);
    thread::spawn(move || {
        let mut line = String::new();
        let _ = said.read_line(&mut line);
        let _ = sender.send(line);
    });
    let line = line.recv_timeout(SILENCE_MAX);
    let took = begun.elapsed();
    child.kill()?;
    child.wait()?;
    line.with_context(|| format!("{command:?} said nothing for {took:?}"))
}

/// Runs a command at a terminal where somebody types this; what it shows, and whether it has ended well.
fn at_terminal(cluster: &Cluster, words: &[&str], typed: &str) -> Result<(bool, String)> {
    let inner = cluster.cli_command(words)?;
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
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("script")?;
    child.stdin.take().context("no standard input")?.write_all(typed.as_bytes())?;
    let output = child.wait_with_output()?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned()))
}

#[test]
fn change_skips_a_paused_server() {
    check(Options::of(3).map(|options| Options { shards: 4, ..options }), |cluster| {
        wait_for_newest_level(cluster)?;
        let leader = cluster.leader()?;
        let paused = (leader + 1) % 3;
        cluster.stop(paused)?;
        // Nothing listens on the first address, so the paused node would be the first to accept the change.
        let closed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let servers = vec![format!("http://{closed}"), cluster.url(paused, ""), cluster.url(leader, "")];
        let mut command = CommandLine { servers, ..cluster.command_line() }.command(&[
            "settings",
            "set",
            "flap_limit=0",
        ])?;
        let output = command.output()?;
        cluster.cont(paused)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    });
}

#[test]
fn a_command_that_waits_says_for_what_at_once() {
    check(Options::of(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let leader = cluster.leader()?;
        let (asked, frozen) = ((leader + 1) % 3, (leader + 2) % 3);
        let through = |cluster: &Cluster, node: usize, words: &[&str]| {
            CommandLine { servers: vec![cluster.url(node, "")], ..cluster.command_line() }.command(words)
        };
        cluster.stop(frozen)?;
        let said = first_words(through(cluster, frozen, &["nodes"])?)?;
        ensure!(said.contains("is not responding") && said.contains(&cluster.url(frozen, "")), "{said}");
        cluster.cont(frozen)?;

        cluster.kill(leader)?;
        cluster.kill(frozen)?;
        until("the node to see that nobody leads", SOON, || {
            ensure!(cluster.status(asked)?.leader.is_none(), "somebody leads");
            Ok(())
        })?;
        let guest = artefacts::guest("counter")?.display().to_string();
        for words in [["deploy", guest.as_str()].as_slice(), &["undeploy", "counter"], &["token", "create"]] {
            let said = first_words(through(cluster, asked, words)?)?;
            ensure!(said.contains("no leader") && said.contains("Start node"), "{words:?}: {said}");
        }
        let said = first_words(through(cluster, leader, &["status", "--wait", "30"])?)?;
        ensure!(said.contains("requesting cluster status"), "{said}");
        Ok(())
    });
}

#[test]
fn the_lines_of_the_nodes_that_answer_are_shown_and_the_one_that_does_not_is_named() {
    check(Options::of(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let gone = (cluster.leader()? + 1) % 3;
        let id = cluster.id_of(gone)?;
        cluster.kill(gone)?;
        let output = cluster.cli_output(&["logs"])?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "the others answer: {said}");
        ensure!(said.contains(&format!("node {id} is unreachable")), "{said}");
        ensure!(!said.contains("cannot reach any node"), "{said}");

        // Somebody who has logged in and names only that one.
        let home = cluster.directory().join("home");
        let user = |servers: Vec<String>, words: &[&str]| -> Result<Command> {
            let mut command = CommandLine { servers, ..cluster.command_line() }.command(words)?;
            command.env("XDG_CONFIG_HOME", &home).env_remove("SHARDLOOM_ADMIN_TOKEN");
            Ok(command)
        };
        let others = (0..3).filter(|node| *node != gone).map(|node| cluster.url(node, "")).collect();
        let mut login = user(others, &["login"])?.stdin(Stdio::piped()).spawn()?;
        login.stdin.take().context("no standard input")?.write_all(cluster.token().as_bytes())?;
        ensure!(login.wait()?.success(), "the login failed");
        let output = user(vec![cluster.url(gone, "")], &["logs"])?.output()?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success() && said.contains(&format!("node {id} is unreachable")), "{said}");
        Ok(())
    });
}

fn now_ms() -> Result<u64> {
    Ok(u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?)
}

/// Events that this node tells, by index, with their times.
fn times(cluster: &Cluster, node: usize) -> Result<Vec<(u64, u64, bool)>> {
    let text = cluster.admin(node, "GET", "/v1/events?since=0&follow=false").send()?.good()?.text();
    let events = text.lines().filter_map(|line| line.strip_prefix("data: "));
    events
        .map(|event| {
            let event: Value = serde_json::from_str(event)?;
            let at = event["at_unix_ms"].as_u64().with_context(|| format!("no time in {event}"))?;
            ensure!(
                event["at"].as_str().is_some_and(|at| at.starts_with("20") && at.ends_with('Z')),
                "{event}"
            );
            Ok((event["index"].as_u64().context("no index")?, at, event["at_is_latest"] == true))
        })
        .collect()
}

#[test]
fn what_has_happened_has_a_time_that_outlives_the_process() {
    let begun = now_ms();
    check(Options::of(3), |cluster| {
        let begun = begun?;
        cluster.deploy("counter", "words", &[])?;
        cluster.cli(&["token", "create", "--role", "reader", "--name", "board"])?;
        let node = (cluster.leader()? + 1) % 3;
        let before = times(cluster, node)?;
        let now = now_ms()?;
        ensure!(before.iter().all(|(_, at, _)| (begun..=now).contains(at)), "{begun}, {now}: {before:?}");
        ensure!(
            before.iter().filter(|(.., is_latest)| !is_latest).count() > 1,
            "nothing is known: {before:?}"
        );

        let year = &cluster.cli(&["audit"])?.lines().last().context("no audit")?.trim().to_owned();
        let year = year.split_whitespace().nth(1).context("no time")?[..5].to_owned();
        for words in [
            ["token", "list"].as_slice(),
            &["workloads"],
            &["workloads", "words"],
            &["events"],
            &["why", "0"],
        ] {
            let shown = cluster.cli(words)?;
            ensure!(shown.contains(&year) && !shown.contains("entry "), "{words:?}: {shown}");
        }

        cluster.terminate(node)?;
        cluster.restart(node)?;
        cluster.wait_until_served(READY_MAX)?;
        let after = times(cluster, node)?;
        ensure!(after[..before.len()] == before, "{before:?} was told, and now {after:?}");
        Ok(())
    });
}

#[test]
fn there_is_an_event_when_a_node_falls_silent_and_when_it_returns() {
    check(Options::of(3), |cluster| {
        let node = (cluster.leader()? + 1) % 3;
        let id = cluster.id_of(node)?;
        let told = |cluster: &Cluster, what: &str| {
            cluster.wait(what, READY_MAX, |cluster| {
                let events = cluster.cli(&["events"])?;
                ensure!(events.lines().any(|line| line.contains(what) && line.contains(&id)), "{events}");
                Ok(events.matches(what).count())
            })
        };
        cluster.kill(node)?;
        told(cluster, "node-silent")?;
        // Whoever leads next knows that it was told.
        cluster.cli(&["step-down"])?;
        cluster.restart(node)?;
        told(cluster, "node-returned")?;
        ensure!(told(cluster, "node-silent")? == 1, "it was told twice");
        Ok(())
    });
}

#[test]
fn who_drains_one_of_three_nodes_is_told_first_and_asked_at_a_terminal() {
    check(Options::of(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let node = (cluster.leader()? + 1) % 3;
        let id = cluster.id_of(node)?;
        let loss = "one more failure can stop the cluster";
        let state = |cluster: &Cluster| -> Result<NodeState> {
            let nodes = cluster.status(cluster.any()?)?.nodes;
            Ok(nodes.into_iter().find(|node| node.id == id).context("it is gone")?.state)
        };
        let (done, shown) = at_terminal(cluster, &["node", "drain", &id], "no\n")?;
        ensure!(!done && shown.contains(loss) && shown.contains("nothing was changed"), "{shown}");
        ensure!(state(cluster)? == NodeState::Live, "it is drained all the same");

        let output = cluster.cli_output(&["node", "drain", &id, "--wait", "0"])?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success() && said.contains(loss), "{said}");
        ensure!(state(cluster)? == NodeState::Draining, "{}", state(cluster)?);
        Ok(())
    });
}

#[test]
fn who_deletes_state_is_told_of_the_messages_and_timers_that_go_with_it() {
    check(Options::of(1), |cluster| {
        wait_for_newest_level(cluster)?;
        cluster.deploy("posted", "accounts", &["--state-scope", "object"])?;
        cluster.call(0, "accounts", "ada", "order", b"bob 20")?.good()?;
        for key in ["bob", "eve"] {
            cluster.cli(&["send", "accounts", key, "--method", "refuse"])?;
        }
        cluster.wait("both messages to be given up", SOON, |cluster| {
            let listed = cluster.cli(&["messages", "accounts", "--given-up"])?;
            ensure!(listed.contains("bob") && listed.contains("eve"), "{listed}");
            Ok(())
        })?;
        let (done, shown) = at_terminal(cluster, &["undeploy", "accounts", "--delete-state"], "\n")?;
        ensure!(!done && shown.contains(", including 2 message(s) and 1 timer(s)."), "{shown}");
        Ok(())
    });
}

#[test]
fn state_is_deleted_at_a_terminal_only_after_a_question_that_says_how_much_it_is() {
    check(Options::of(1), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for key in ["a", "b", "c"] {
            cluster.call(0, "counter", key, "add", b"5")?.good()?;
        }
        let undeploy = ["undeploy", "counter", "--delete-state"];
        let (done, shown) = at_terminal(cluster, &undeploy, "\n")?;
        ensure!(
            !done && shown.contains(" B of state on ") && shown.contains("nothing was changed"),
            "{shown}"
        );
        ensure!(cluster.call(0, "counter", "a", "get", b"")?.good()?.text() == "5", "the state is gone");

        let (done, shown) = at_terminal(cluster, &undeploy, "yes\n")?;
        ensure!(done && shown.contains("undeployed counter and deleted"), "{shown}");
        cluster.deploy("counter", "counter", &[])?;
        ensure!(cluster.call(0, "counter", "a", "get", b"")?.good()?.text() != "5", "the state is there");
        let (done, shown) = at_terminal(cluster, &[&undeploy[..], &["--yes"]].concat(), "")?;
        ensure!(done && !shown.contains("Continue?"), "{shown}");
        Ok(())
    });
}

/// A name of a node that is of no address of loopback, and leads to it all the same, by way of a port of this machine.
pub(crate) fn seen_from_afar(node: SocketAddr) -> Result<String> {
    let door = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let name = format!("{}:{}", Ipv4Addr::UNSPECIFIED, door.local_addr()?.port());
    thread::spawn(move || {
        for client in door.incoming().flatten() {
            let Ok(server) = TcpStream::connect(node) else { continue };
            let both = [(client.try_clone(), server.try_clone()), (Ok(server), Ok(client))];
            for (from, to) in both {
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
fn who_sends_a_token_over_plain_http_to_another_machine_is_warned() {
    check(Options::of(1), |cluster| {
        let server = seen_from_afar(cluster.node(0).addresses.http)?;
        let line = CommandLine { servers: vec![server], ..cluster.command_line() };
        let said = |words: &[&str]| -> Result<String> {
            let output = line.command(words)?.output()?;
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            ensure!(output.status.success(), "{words:?}: {said}");
            Ok(said)
        };
        let warning = said(&["nodes"])?;
        ensure!(warning.matches("unencrypted").count() == 1, "{warning}");
        let allowed = said(&["nodes", "--plain-http"])?;
        ensure!(!allowed.contains("unencrypted"), "{allowed}");
        Ok(())
    });
}
