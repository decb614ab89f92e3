//! An operator restores or converts a workload. The command is killed at a random time and its directory is
//! deleted, as when a CI job dies. After an abort, every key must have its old row, or every key its new one.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use shardloom_api::operations::OperationList;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::random::Random;
use shardloom_harness::shared::attempt::{Attempt, AttemptOutcome};
use shardloom_harness::{Cluster, HttpClient, artefacts, until};
use shardloom_preload::log;

use crate::faults::sleep_up_to;
use crate::nemesis::Nemesis;
use crate::plan::Plan;

const KEYS: [&str; 8] = ["ada", "bob", "cy", "di", "ed", "flo", "gus", "hal"];
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a step is retried. It outlasts any run of faults.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// The longest time until a kill, before any command has completed.
const FIRST_KILL_MAX: Duration = Duration::from_secs(2);

struct Operator {
    cli: CommandLine,
    http: HttpClient,
    random: Random,
    /// The longest time until a kill. It follows the commands' duration, so that kills hit all their steps.
    kill_max: Duration,
    /// The number of aborted operations that had started to write rows.
    aborts_while_writing: usize,
}

pub(super) fn run(
    cluster: &mut Cluster,
    plan: &Plan,
    nemesis: &mut Nemesis,
    random: &mut Random,
) -> Result<()> {
    let operator = Operator {
        cli: cluster.command_line(),
        http: HttpClient::with_connections(1),
        random: Random::new(random.next_u64(), 0),
        kill_max: FIRST_KILL_MAX,
        aborts_while_writing: 0,
    };
    run_clients_during([operator], Operator::work_until, || nemesis.run_for(cluster, plan.duration()))
        .map(drop)
}

impl Operator {
    fn work_until(mut self, stop: &AtomicBool) -> Result<()> {
        let mut rounds = 0;
        while !stop.load(Ordering::Relaxed) || self.aborts_while_writing == 0 {
            rounds += 1;
            let name = format!("w{rounds}");
            self.replace_rows(&name).with_context(|| name.clone())?;
        }
        log(
            "checker",
            &format!("{rounds} commands, {} aborted while writing rows", self.aborts_while_writing),
        );
        Ok(())
    }

    fn replace_rows(&mut self, name: &str) -> Result<()> {
        let guest = artefacts::guest("scripted")?;
        let deploy =
            ["deploy", &guest.to_string_lossy(), "--name", name, "--state-scope=shard", "--callers=open"];
        until("the deploy", RETRY_TIMEOUT, || self.cli.run(&deploy))?;
        self.call_all(name, "set KEY saved")?;
        let directory = &format!("{name}-backup");
        let (arguments, allowed): (&[&str], &[&str]) = if self.random.percent(50) {
            (&["to-objects", name, directory], &["saved"])
        } else {
            until("the backup", RETRY_TIMEOUT, || {
                let _ = std::fs::remove_dir_all(directory);
                let result = self.cli.run(&["backup", directory]);
                // A killed command's operation can start after the calls that would have noticed it.
                if result.is_err() {
                    let node = self.random.pick(&self.cli.servers).clone();
                    self.abort_operations(&node)?;
                }
                result
            })?;
            self.call_all(name, "set KEY later")?;
            (&["restore", directory, "--workload", name], &["saved", "later"])
        };
        self.run_and_kill(arguments)?;
        let _ = std::fs::remove_dir_all(directory);
        let values = Vec::from_iter(self.call_all(name, "get KEY")?);
        ensure!(
            matches!(&values[..], [value] if allowed.contains(&value.as_str())),
            "the keys read {values:?}"
        );
        Ok(())
    }

    fn run_and_kill(&mut self, arguments: &[&str]) -> Result<()> {
        let started = Instant::now();
        let mut child = self.cli.command(arguments)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        sleep_up_to(&mut self.random, self.kill_max);
        child.kill()?;
        let status = child.wait()?;
        log("operator", &format!("{} after {:?}: {status}", arguments.join(" "), started.elapsed()));
        self.kill_max = match status.success() {
            true => started.elapsed(),
            false => (self.kill_max * 5 / 4).min(FIRST_KILL_MAX),
        };
        Ok(())
    }

    /// Runs a script for each key, and returns the distinct replies. Aborts any operation that blocks the
    /// calls, because the killed command's last request can arrive late.
    fn call_all(&mut self, workload: &str, script: &str) -> Result<BTreeSet<String>> {
        let mut replies = BTreeSet::new();
        for key in KEYS {
            let body = script.replace("KEY", key);
            let (body, idempotency_key) = (body.as_bytes(), script.starts_with("set").then_some(script));
            let attempt =
                Attempt { workload, key, method: "run", body, idempotency_key, timeout: CALL_TIMEOUT };
            replies.insert(until("a call", RETRY_TIMEOUT, || {
                let node = self.random.pick(&self.cli.servers).clone();
                match attempt.send(&self.http, &node) {
                    AttemptOutcome::Answered(reply) => Ok(reply.ensure_ok()?.text().trim().to_owned()),
                    outcome => {
                        self.abort_operations(&node)?;
                        bail!("{outcome:?}")
                    }
                }
            })?);
        }
        Ok(replies)
    }

    fn abort_operations(&mut self, node: &str) -> Result<()> {
        let request = self.http.request("GET", format!("{node}/v1/admin/operations")).token(&self.cli.token);
        let list: OperationList = request.send()?.ensure_ok()?.json()?;
        for operation in list.running().filter(|operation| !operation.summary.workloads.is_empty()) {
            self.cli.run(&["operations", "abort", &operation.summary.id.to_string()])?;
            self.aborts_while_writing += usize::from(operation.replaces_state);
        }
        Ok(())
    }
}
