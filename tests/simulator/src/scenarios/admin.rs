//! Two operators run overlapping commands on one workload, and interrupt some, while a client writes each key
//! once and reads earlier ones.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use shardloom_api::status::Status;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::random::Random;
use shardloom_harness::shared::attempt::{Attempt, AttemptOutcome};
use shardloom_harness::{Cluster, HttpClient, artefacts, simulation, until};
use shardloom_preload::world::SECOND;
use shardloom_preload::{log, world};

use super::ledger::{Interval, Reset, ResetResult, is_visible};
use super::reshard_under_faults;
use crate::faults::sleep_up_to;
use crate::nemesis::Nemesis;
use crate::plan::Plan;

const WORKLOAD: &str = "w";
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest pause between an operator's commands.
const PAUSE_MAX: Duration = Duration::from_secs(6);
/// The longest time until a command is interrupted. Most commands finish within it.
const INTERRUPT_MAX: Duration = Duration::from_millis(500);
/// The longest delay of a failed command's last request: three faults, and an election.
const LATE_EFFECT: u64 = 30 * SECOND;

/// The shared state of the operators and the client.
struct AdminLoad {
    cli: CommandLine,
    http: HttpClient,
    resets: Mutex<Vec<Reset>>,
    /// The directories of the complete backups.
    backups: Mutex<Vec<(String, Interval)>>,
    /// The keys of the acknowledged writes.
    writes: Mutex<Vec<(String, Interval)>>,
}

pub(super) fn run(
    cluster: &mut Cluster,
    plan: &Plan,
    nemesis: &mut Nemesis,
    random: &mut Random,
) -> Result<()> {
    let load = AdminLoad {
        cli: cluster.command_line(),
        http: HttpClient::with_connections(1),
        resets: Mutex::default(),
        backups: Mutex::default(),
        writes: Mutex::default(),
    };
    load.make_writable()?;
    let [client, operators @ ..] = [0, 1, 2].map(|stream| Random::new(random.next_u64(), stream));
    let operate = |random, stop: &AtomicBool| load.operate_until(random, stop);
    run_clients_during(
        [client],
        |random, stop| load.call_until(random, stop),
        || {
            run_clients_during(operators, operate, || {
                reshard_under_faults(cluster, plan, nemesis, &[WORKLOAD])
            })?;
            until("the operators to get the workload back", READY_TIMEOUT, || load.make_writable())?;
            let count = load.writes.lock().len();
            until("writes to be acknowledged again", READY_TIMEOUT, || {
                ensure!(load.writes.lock().len() >= count + 5);
                Ok(())
            })
        },
    )?;
    let writes = load.writes.lock().clone();
    for write in &writes {
        let is_answered = load.check_read(random.pick::<String>(&load.cli.servers), write, READY_TIMEOUT)?;
        ensure!(is_answered, "{} cannot be read at the end", write.0);
    }
    log("checker", &format!("{} writes, {} backups", writes.len(), load.backups.lock().len()));
    Ok(())
}

fn now() -> u64 {
    world().now.get()
}

impl AdminLoad {
    fn call_until(&self, mut random: Random, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            let (key, node) = (format!("key-{}", now()), random.pick(&self.cli.servers));
            if let Some((_, interval)) = self.call(node, &key, "add", CALL_TIMEOUT) {
                self.writes.lock().push((key, interval));
            }
            let writes = self.writes.lock().clone();
            if !writes.is_empty() {
                self.check_read(node, random.pick(&writes), CALL_TIMEOUT)?;
            }
            simulation::think();
        }
        Ok(())
    }

    /// Returns the reply of a successful call.
    fn call(&self, node: &str, key: &str, method: &str, timeout: Duration) -> Option<(String, Interval)> {
        let (start, body) = (now(), if method == "add" { "1" } else { "" }.as_bytes());
        let attempt = Attempt { workload: WORKLOAD, key, method, body, idempotency_key: None, timeout };
        match attempt.send(&self.http, node) {
            AttemptOutcome::Answered(reply) if reply.status == 200 => Some((reply.text(), start..now())),
            _ => None,
        }
    }

    /// Returns whether the read was answered. Fails if the answer is wrong.
    fn check_read(&self, node: &str, (key, write): &(String, Interval), timeout: Duration) -> Result<bool> {
        let Some((total, read)) = self.call(node, key, "get", timeout) else { return Ok(false) };
        let is_correct = match is_visible(write, &read, &self.resets.lock()) {
            Some(true) => total == "1",
            Some(false) => total == "0",
            None => total == "0" || total == "1",
        };
        ensure!(
            is_correct,
            "{key} was incremented during {write:?} ns, and reads {total} during {read:?} ns through {node}"
        );
        Ok(true)
    }

    fn operate_until(&self, mut random: Random, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            sleep_up_to(&mut random, PAUSE_MAX);
            let backups = self.backups.lock().clone();
            let (choice, backup) = (random.below(12), backups.get(random.below(backups.len().max(1))));
            let interrupt = random.percent(20).then_some(&mut random);
            // Commands may fail during faults, and because of each other.
            let _ = match (choice, backup) {
                (0..3, Some((directory, interval))) => {
                    let result = ResetResult::Restored(interval.clone());
                    self.reset(&["restore", directory, "--workload", WORKLOAD], result, interrupt)
                }
                (0..5, _) => self.back_up(interrupt),
                (5, _) => {
                    self.reset(&["undeploy", WORKLOAD, "--delete-state"], ResetResult::Empty, interrupt)
                }
                (6, _) => self.command(&["undeploy", WORKLOAD], interrupt),
                (7, _) => self.command(&["rollback", WORKLOAD], interrupt),
                (8, _) => self.command(&["step-down"], interrupt),
                (9, _) => self.deploy(interrupt),
                _ => self.make_writable(),
            };
        }
        Ok(())
    }

    fn back_up(&self, interrupt: Option<&mut Random>) -> Result<()> {
        let (start, directory) = (now(), format!("backup-{}", now()));
        self.command(&["backup", &directory], interrupt)?;
        self.backups.lock().push((directory, start..now()));
        Ok(())
    }

    fn deploy(&self, interrupt: Option<&mut Random>) -> Result<()> {
        let (guest, config) = (artefacts::guest("counter")?, format!("--config=time={}", now()));
        self.command(
            &[
                "deploy",
                &guest.to_string_lossy(),
                "--name",
                WORKLOAD,
                "--state-scope=object",
                "--callers=open",
                &config,
            ],
            interrupt,
        )
    }

    /// Resumes or aborts an unfinished restore, and deploys the workload.
    fn make_writable(&self) -> Result<()> {
        let request = self.http.request("GET", format!("{}/v1/status", self.cli.servers[0]));
        let status: Status = request.token(&self.cli.token).send()?.json()?;
        for operation in status.operations.iter().filter(|operation| !operation.workloads.is_empty()) {
            let action = if operation.id.is_multiple_of(2) { "resume" } else { "abort" };
            self.reset(&["operations", action, &operation.id.to_string()], ResetResult::Unknown, None)?;
        }
        self.deploy(None)
    }

    /// Runs a command that replaces the workload's state with `result`.
    fn reset(&self, arguments: &[&str], result: ResetResult, interrupt: Option<&mut Random>) -> Result<()> {
        let (start, index) = (now(), self.resets.lock().len());
        self.resets.lock().push(Reset { interval: start..u64::MAX, result: ResetResult::Unknown });
        let outcome = self.command(arguments, interrupt);
        self.resets.lock()[index] = match outcome {
            Ok(()) => Reset { interval: start..now(), result },
            Err(_) => Reset { interval: start..now() + LATE_EFFECT, result: ResetResult::Unknown },
        };
        outcome
    }

    fn command(&self, arguments: &[&str], interrupt: Option<&mut Random>) -> Result<()> {
        let (mut cli, text) = (self.cli.clone(), arguments.join(" "));
        cli.servers.rotate_left(world().switches.load(Ordering::Relaxed) as usize % self.cli.servers.len());
        log("operator", &format!("{text} --server {}", cli.servers[0]));
        let mut child = cli.command(arguments)?.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        if let Some(random) = interrupt {
            sleep_up_to(random, INTERRUPT_MAX);
            child.kill()?;
        }
        let output = child.wait_with_output()?;
        let outcome = format!("{text}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
        log("operator", &outcome);
        ensure!(output.status.success(), outcome);
        Ok(())
    }
}
