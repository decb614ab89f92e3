//! A simulated CLI user that runs commands during faults and interrupts some of them. The user deploys a
//! private workload, undeploys it with or without its state, and calls it throughout. Each acknowledged call
//! must count exactly once.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::random::Random;
use shardloom_harness::sums::{GUEST, SumLoad, SumReport};
use shardloom_harness::{artefacts, until};

/// The random stream of the first terminal. The other terminals use the following ones.
const FIRST_STREAM: u64 = 2_001;
/// The number of clients per workload, and the pause between calls. The nodes have other loads too.
const CLIENTS: usize = 2;
const CALL_PAUSE: Duration = Duration::from_millis(100);
/// Each caller disconnects during one in this many calls.
const DISCONNECT_EVERY: usize = 7;
/// The number of commands between checks of the sums.
const COMMANDS: usize = 3;
/// The percentage of commands that are interrupted, and the maximum delay before the interruption.
const INTERRUPTED_PERCENT: usize = 25;
const INTERRUPTED_MS_MAX: usize = 400;
/// The timeout for a command during a fault, and the time for which a required command is retried.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval at which a running command is polled.
const POLL: Duration = Duration::from_millis(5);
/// The replica counts between which one terminal switches. A cluster starts with the first.
const REPLICAS: [&str; 2] = ["replicas=3", "replicas=4"];
/// The exit code of a panic.
const PANICKED: i32 = 101;

/// Runs commands and tracks the expected state of a workload.
pub(super) struct Terminal {
    number: u64,
    cli: CommandLine,
    guest: PathBuf,
    sums: SumLoad,
    expected: SumReport,
    random: Random,
    stats: TerminalStats,
}

/// The counts of a terminal's commands.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TerminalStats {
    commands: usize,
    rejected: usize,
    interrupted: usize,
    deletions: usize,
    backups: usize,
    /// The number of calls that were acknowledged and counted.
    calls: u64,
}

/// The result of a command.
enum CommandOutcome {
    Succeeded(String),
    Rejected(String),
    Interrupted,
}

impl Terminal {
    pub(super) fn new(cluster: &Cluster, number: u64, seed: u64) -> Result<Self> {
        let line = cluster.command_line();
        let sums = SumLoad {
            workload: format!("sums-{number}"),
            urls: line.servers.clone(),
            clients: CLIENTS,
            pause: CALL_PAUSE,
            disconnect_every: DISCONNECT_EVERY,
        };
        let random = Random::new(seed, FIRST_STREAM + number);
        let guest = artefacts::guest(GUEST)?;
        Ok(Self {
            number,
            cli: line,
            guest,
            sums,
            expected: SumReport::default(),
            random,
            stats: TerminalStats::default(),
        })
    }

    /// Runs until `end` is set, then deletes the workload and its state. Fails if an acknowledged call does
    /// not count exactly once, or a command fails in a way that is not allowed.
    pub(super) fn run_until(mut self, end: &AtomicBool) -> Result<TerminalStats> {
        self.deploy()?;
        while !end.load(Ordering::Relaxed) {
            let sums = self.sums.clone();
            let ((), report) =
                sums.run_during(|| (0..COMMANDS).try_for_each(|_| self.run_random_command()))?;
            self.expected.merge(&report);
            self.stats.calls += report.acknowledged();
            // A command may have undeployed the workload.
            self.deploy()?;
            self.sums.check(&self.expected)?;
            if self.random.percent(30) {
                self.delete()?;
                self.deploy()?;
                self.sums.check(&self.expected)?;
            }
        }
        self.delete()?;
        self.retry(|terminal| terminal.run(&["settings", "set", REPLICAS[0]], false))?;
        Ok(self.stats)
    }

    fn run_random_command(&mut self) -> Result<()> {
        let (name, turn) = (self.sums.workload.clone(), self.stats.commands);
        let deploy = self.deploy_args(&format!("turn={turn}"));
        let args: Vec<&str> = match self.random.below(12) {
            0 | 1 => vec!["undeploy", &name],
            2 | 3 => deploy.iter().map(String::as_str).collect(),
            4 => deploy.iter().map(String::as_str).chain(["--canary", "30%"]).collect(),
            5 => vec!["promote", &name],
            6 => vec!["rollback", &name],
            7 => return self.back_up(),
            8 => vec!["token", "create", "--expires-in", "60"],
            9 => vec!["status", "--json"],
            10 if self.number == 1 => vec!["settings", "set", *self.random.pick(&REPLICAS)],
            10 => vec!["rebalance", "now"],
            _ => vec!["audit", "--json"],
        };
        self.run(&args, true).map(drop)
    }

    fn deploy_args(&self, config: &str) -> Vec<String> {
        let guest = self.guest.display().to_string();
        ["deploy", &guest, "--name", &self.sums.workload, "--callers=open", "--config", config]
            .map(str::to_owned)
            .into()
    }

    /// Deploys the workload, whatever its current state.
    fn deploy(&mut self) -> Result<()> {
        let args = self.deploy_args("turn=last");
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let name = self.sums.workload.clone();
        self.retry(|terminal| {
            let deploy_outcome = terminal.run(&args, false)?;
            if matches!(&deploy_outcome, CommandOutcome::Rejected(reason) if reason.contains("canary")) {
                terminal.run(&["rollback", &name], false)?;
            }
            Ok(deploy_outcome)
        })
    }

    /// Deletes the workload's state, and retries if the command is interrupted.
    fn delete(&mut self) -> Result<()> {
        let name = self.sums.workload.clone();
        let args = ["undeploy", name.as_str(), "--delete-state"];
        self.run(&args, true)?;
        self.retry(|terminal| terminal.run(&args, false))?;
        self.expected.mark_deleted();
        self.stats.deletions += 1;
        Ok(())
    }

    /// Takes a backup, and checks that the running cluster rejects a restore.
    fn back_up(&mut self) -> Result<()> {
        let directory = self.cli.directory.join(format!("backup-{}-{}", self.number, self.stats.commands));
        let path = directory.display().to_string();
        if matches!(self.run(&["backup", &path], true)?, CommandOutcome::Succeeded(_)) {
            ensure!(directory.join("manifest.json").exists(), "{path} is not a backup");
            self.stats.backups += 1;
            if let CommandOutcome::Succeeded(stdout) = self.run(&["restore", &path], false)? {
                bail!("a backup was restored into a cluster that is in use: {stdout}");
            }
        }
        remove(&directory)
    }

    /// Retries a command until it succeeds.
    fn retry(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<CommandOutcome>) -> Result<()> {
        until("a required command to succeed", RETRY_TIMEOUT, || match attempt(self)? {
            CommandOutcome::Succeeded(_) => Ok(()),
            CommandOutcome::Rejected(reason) => bail!("{reason}"),
            CommandOutcome::Interrupted => bail!("the command timed out"),
        })
    }

    /// Runs a command to completion, unless it is randomly interrupted.
    fn run(&mut self, args: &[&str], may_interrupt: bool) -> Result<CommandOutcome> {
        let interrupt = may_interrupt && self.random.percent(INTERRUPTED_PERCENT);
        let timeout = match interrupt {
            true => Duration::from_millis(self.random.below(INTERRUPTED_MS_MAX) as u64),
            false => COMMAND_TIMEOUT,
        };
        self.stats.commands += 1;
        let outcome = run_for(self.cli.command(args)?, timeout).with_context(|| format!("{args:?}"))?;
        match &outcome {
            CommandOutcome::Succeeded(_) => {}
            CommandOutcome::Rejected(_) => self.stats.rejected += 1,
            CommandOutcome::Interrupted => self.stats.interrupted += 1,
        }
        Ok(outcome)
    }
}

/// Runs a command, and kills it after `timeout`.
fn run_for(mut command: Command, timeout: Duration) -> Result<CommandOutcome> {
    // Use files, because nothing would drain a pipe while the command runs.
    let (out, err) = (tempfile::NamedTempFile::new()?, tempfile::NamedTempFile::new()?);
    command.stdin(Stdio::null()).stdout(out.reopen()?).stderr(err.reopen()?);
    let (mut child, end) = (command.spawn()?, Instant::now() + timeout);
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() >= end {
            child.kill()?;
            child.wait()?;
            return Ok(CommandOutcome::Interrupted);
        }
        thread::sleep(POLL);
    };
    let stderr = std::fs::read_to_string(err.path())?;
    ensure!(status.code() != Some(PANICKED), "the command panicked: {stderr}");
    Ok(match status.success() {
        true => CommandOutcome::Succeeded(std::fs::read_to_string(out.path())?),
        false => CommandOutcome::Rejected(stderr),
    })
}

fn remove(directory: &Path) -> Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).context(directory.display().to_string())
        }
        _ => Ok(()),
    }
}

impl TerminalStats {
    /// Adds the counts of another terminal or run.
    pub(super) fn merge(&mut self, other: TerminalStats) {
        self.commands += other.commands;
        self.rejected += other.rejected;
        self.interrupted += other.interrupted;
        self.deletions += other.deletions;
        self.backups += other.backups;
        self.calls += other.calls;
    }
}

impl fmt::Display for TerminalStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TerminalStats { commands, rejected: rejections, interrupted, deletions, backups, calls } = self;
        write!(
            f,
            "at the terminals {commands} commands ({rejections} refused, {interrupted} interrupted), {deletions} deletions of state, {backups} backups, \
             {calls} calls that count once"
        )
    }
}
