//! Two operators deploy, promote and roll back an application, and kill some of their commands, while a
//! client calls its classes through the gateway. Every node must always run one whole release.

use std::fs;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;
use shardloom_api::applications::Application;
use shardloom_api::workloads::Workload;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::http::call_path;
use shardloom_harness::random::Random;
use shardloom_harness::{Cluster, HttpClient, artefacts, simulation, until};
use shardloom_preload::log;

use crate::faults::sleep_up_to;
use crate::nemesis::Nemesis;
use crate::plan::Plan;

const APPLICATION: &str = "app";
const CLASSES: [&str; 3] = ["a", "b", "c"];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest pause between an operator's commands. It is short, so that commands overlap.
const PAUSE_MAX: Duration = Duration::from_millis(600);

struct ReleaseLoad {
    cli: CommandLine,
    http: HttpClient,
    /// The longest time until a command is killed, in microseconds. It follows the duration of a deploy.
    kill_max_us: AtomicU64,
    killed_commands: AtomicU64,
}

/// The increments of one class's counter.
#[derive(Default)]
struct Increments {
    attempted: u64,
    acknowledged: u64,
}

pub(super) fn run(
    cluster: &mut Cluster,
    plan: &Plan,
    nemesis: &mut Nemesis,
    random: &mut Random,
) -> Result<()> {
    let load = ReleaseLoad {
        cli: cluster.command_line(),
        http: HttpClient::with_connections(1),
        kill_max_us: AtomicU64::new(0),
        killed_commands: AtomicU64::new(0),
    };
    let [client, operators @ ..] = [0, 1, 2].map(|stream| Random::new(random.next_u64(), stream));
    for _ in 0..2 {
        let directory = write_project(random)?;
        let started = Instant::now();
        load.cli.run(&["deploy", &directory, "--no-build"])?;
        load.kill_max_us.store(started.elapsed().as_micros() as u64, Ordering::Relaxed);
    }
    let operate = |random, stop: &AtomicBool| load.operate_until(random, stop);
    let (_, increments) = run_clients_during(
        [client],
        |random, stop| load.call_until(random, stop),
        || run_clients_during(operators, operate, || nemesis.run_for(cluster, plan.duration())),
    )?;
    let application =
        until("all nodes to agree on the release", READY_TIMEOUT, || load.agreed_application())?;
    for (class, Increments { attempted, acknowledged }) in CLASSES.into_iter().zip(&increments[0]) {
        let total = until("the total", READY_TIMEOUT, || {
            load.call(&load.cli.servers[0], class, "get", "")?.context("the call has failed")
        })?;
        ensure!(
            (*acknowledged..=*attempted).contains(&total),
            "{class} counts {total} of {acknowledged} acknowledged and {attempted} attempted increments"
        );
    }
    let newest = application.releases.last().map_or(0, |release| release.release);
    let killed = load.killed_commands.load(Ordering::Relaxed);
    log(
        "checker",
        &format!("{newest} releases, {killed} commands killed, release {} runs", application.release),
    );
    Ok(())
}

/// Writes a project, and returns its directory. The gateway's configuration repeats that of its classes, so
/// that a mix of two releases shows without the node's own record of them.
fn write_project(random: &mut Random) -> Result<String> {
    let (directory, words) =
        (format!("app-{}", random.next_u64()), CLASSES.map(|_| random.below(3).to_string()));
    let write = |directory: &str, name: &str, guest: &str, options: &str, word: &str| -> Result<()> {
        fs::create_dir_all(directory)?;
        fs::copy(artefacts::guest(guest)?, format!("{directory}/{name}.wasm"))?;
        let manifest =
            format!("name = '{name}'\nlanguage = 'rust'\n{options}\ndeploy.config.word = '{word}'\n");
        Ok(fs::write(format!("{directory}/shardloom.toml"), manifest)?)
    };
    let options = format!("deploy.key_from = 'none'\ngateway.workloads = {CLASSES:?}");
    write(&directory, APPLICATION, "gateway", &options, &words.concat())?;
    for (class, word) in CLASSES.into_iter().zip(&words) {
        write(&format!("{directory}/{class}"), class, "counter", "deploy.callers = 'named-token'", word)?;
    }
    Ok(directory)
}

impl ReleaseLoad {
    fn operate_until(&self, mut random: Random, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            sleep_up_to(&mut random, PAUSE_MAX);
            let (directory, release) = (write_project(&mut random)?, (1 + random.below(9)).to_string());
            let arguments: &[&str] = match random.below(12) {
                0 | 1 => &["rollback", APPLICATION],
                2 => &["rollback", APPLICATION, "--release", &release],
                3 | 4 => &["promote", APPLICATION],
                5 => &["step-down"],
                6 => &["deploy", &directory, "--no-build", "--canary=50%"],
                _ => &["deploy", &directory, "--no-build"],
            };
            self.command(arguments, &mut random)?;
            fs::remove_dir_all(directory)?;
        }
        Ok(())
    }

    /// Runs a command, which may fail because of a fault or of the other operator.
    fn command(&self, arguments: &[&str], random: &mut Random) -> Result<()> {
        let mut cli = self.cli.clone();
        cli.servers.rotate_left(random.below(self.cli.servers.len()));
        let mut child = cli.command(arguments)?.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        if random.percent(40) {
            sleep_up_to(random, Duration::from_micros(self.kill_max_us.load(Ordering::Relaxed)));
            child.kill()?;
        }
        let output = child.wait_with_output()?;
        self.killed_commands.fetch_add(u64::from(output.status.code().is_none()), Ordering::Relaxed);
        let errors = String::from_utf8_lossy(&output.stderr);
        log("operator", &format!("{}: {}\n{errors}", arguments.join(" "), output.status));
        Ok(())
    }

    fn call_until(&self, mut random: Random, stop: &AtomicBool) -> Result<[Increments; CLASSES.len()]> {
        let mut increments: [Increments; CLASSES.len()] = Default::default();
        while !stop.load(Ordering::Relaxed) {
            let (node, class) = (random.pick(&self.cli.servers), random.below(CLASSES.len()));
            increments[class].attempted += 1;
            increments[class].acknowledged +=
                u64::from(self.call(node, CLASSES[class], "add", "1")?.is_some());
            if let Ok(workloads) = self.get::<Vec<Workload>>(node, "/v1/workloads") {
                check_whole_release(&workloads).with_context(|| node.clone())?;
            }
            simulation::think();
        }
        Ok(increments)
    }

    /// Returns the counter, or `None` if a fault has prevented the call. Fails if the call is refused.
    fn call(&self, node: &str, class: &str, method: &str, body: &str) -> Result<Option<u64>> {
        let url = format!("{node}/w/{APPLICATION}{}", call_path(class, "key", method));
        let Ok(reply) = self.http.request("POST", url).body(body).timeout(REQUEST_TIMEOUT).send() else {
            return Ok(None);
        };
        ensure!(reply.status == 200 || reply.status >= 500, "{class} answers {}", reply.text());
        Ok(reply.text().parse().ok())
    }

    fn get<T: DeserializeOwned>(&self, node: &str, path: &str) -> Result<T> {
        let request = self.http.request("GET", format!("{node}{path}")).token(&self.cli.token);
        request.timeout(REQUEST_TIMEOUT).send()?.ensure_ok()?.json()
    }

    /// Checks that all nodes list the same releases, and run the current one.
    fn agreed_application(&self) -> Result<Application> {
        let path = format!("/v1/applications/{APPLICATION}");
        let first: Value = self.get(&self.cli.servers[0], &path)?;
        for node in &self.cli.servers {
            ensure!(self.get::<Value>(node, &path)? == first, "{node} lists other releases");
            check_whole_release(&self.get::<Vec<Workload>>(node, "/v1/workloads")?)?;
        }
        let application: Application = serde_json::from_value(first)?;
        ensure!(application.modified.is_empty(), "{:?} differ from the release", application.modified);
        Ok(application)
    }
}

fn check_whole_release(workloads: &[Workload]) -> Result<()> {
    let word = |name: &str| {
        let workload = workloads.iter().find(|workload| workload.name == name);
        workload.and_then(|workload| workload.spec.config.get("word")).map_or("?", String::as_str)
    };
    let (expected, actual) = (word(APPLICATION), CLASSES.map(word).concat());
    // A node that has lost its disk replays the log from its start.
    ensure!(
        expected == actual || actual == "???",
        "the gateway of release {expected} runs with the classes {actual}"
    );
    Ok(())
}
