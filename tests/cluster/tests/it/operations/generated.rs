//! Generated schedules of overlapping and interrupted admin commands, checked against a model.
//!
//! The test forwards the commands' requests one by one in a seeded order, and writes and kills in between.
//! After each request, the workload must be unchanged, or changed in a way that this command may cause.
//!
//! `SHARDLOOM_RUNS=200` runs that many seeds, starting at `SHARDLOOM_SEED`.

use std::collections::BTreeMap;
use std::env;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::operations::{AdminOperation, OperationType};
use shardloom_api::workloads::Workload;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::load::CounterLoad;
use shardloom_harness::random::Random;
use shardloom_harness::{ClusterOptions, artefacts, until};

use super::model::{AdminCommand, CommandRun, Observation, WorkloadModel, WorkloadSnapshot};
use super::running_operations;
use super::stepped::{DEADLINE, SteppedCommand};

const SEEDS_IN_CI: u64 = 3;
const KEYS: [&str; 6] = ["ada", "adam", "bob", "cy", "di", "ed"];
const COMMANDS_PER_SEED: usize = 12;
const CONCURRENT_COMMANDS_MAX: usize = 3;
/// Rows per key that make a deletion slow enough for a restore to overtake it.
const BALLAST_ROWS: usize = 2_000;

struct RunningCommand {
    process: SteppedCommand,
    run: CommandRun,
    /// The model's history position when the command was spawned.
    spawned_at: usize,
}

struct CommandSchedule<'a> {
    cluster: &'a Cluster,
    name: String,
    random: Random,
    model: WorkloadModel,
    actors: Vec<RunningCommand>,
    /// The source of unique values, releases and directory names.
    counter: u64,
    trace: Vec<String>,
}

#[test]
fn overlapping_operations_match_the_model() {
    let number =
        |name, default| env::var(name).map_or(default, |text| text.parse().expect("the value is a number"));
    let (first, count) = (number("SHARDLOOM_SEED", 0), number("SHARDLOOM_RUNS", SEEDS_IN_CI));
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        cluster.deploy("counter", "bystander", &[])?;
        let load = CounterLoad::new("bystander", vec![cluster.url(0, "")], 1, "load");
        let ((), report) = load.run_during(|| {
            (first..first + count).try_for_each(|seed| {
                let mut schedule = CommandSchedule::new(cluster, seed)?;
                schedule
                    .run()
                    .with_context(|| format!("SHARDLOOM_SEED={seed}\n{}", schedule.trace.join("\n")))
            })
        })?;
        report.verify()
    });
}

fn deploy_arguments(name: &str, release: u64, has_objects: bool) -> Result<Vec<String>> {
    Ok(vec![
        "deploy".to_owned(),
        artefacts::guest("scripted")?.display().to_string(),
        format!("--name={name}"),
        format!("--config=release={release}"),
        format!("--state-scope={}", if has_objects { "object" } else { "shard" }),
        format!("--limit=changes={BALLAST_ROWS}"),
        "--limit=deadline_ms=20000".to_owned(),
    ])
}

fn as_strs(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

impl<'a> CommandSchedule<'a> {
    fn new(cluster: &'a Cluster, seed: u64) -> Result<CommandSchedule<'a>> {
        let (name, mut random) = (format!("shop-{seed}"), Random::new(seed, 0));
        let has_objects = random.percent(25);
        cluster.cli(&as_strs(&deploy_arguments(&name, 0, has_objects)?))?;
        let model = WorkloadModel::new(WorkloadSnapshot { release: 0, has_objects, values: BTreeMap::new() });
        Ok(CommandSchedule {
            cluster,
            name,
            random,
            model,
            actors: Vec::new(),
            counter: 0,
            trace: Vec::new(),
        })
    }

    fn run(&mut self) -> Result<()> {
        KEYS.iter().try_for_each(|key| self.write(key))?;
        self.spawn_backup()?;
        ensure!(self.drain()?, "the first backup failed");
        for _ in 0..COMMANDS_PER_SEED {
            self.spawn_random()?;
            while self.actors.len() >= CONCURRENT_COMMANDS_MAX || self.random.percent(50) {
                self.random_step()?;
            }
        }
        while !self.actors.is_empty() {
            self.random_step()?;
        }
        self.finish()
    }

    /// Resumes the interrupted operations, and then verifies each backup by restoring it.
    fn finish(&mut self) -> Result<()> {
        for operation in running_operations(self.cluster)? {
            match operation.summary.kind {
                OperationType::Backup => self.spawn_abort(&operation)?,
                _ => self.spawn_resume(&operation)?,
            }
            self.drain()?;
        }
        ensure!(running_operations(self.cluster)?.is_empty(), "an interrupted operation cannot be resumed");
        let earlier = self.model.backups();
        earlier.iter().try_for_each(|directory| self.verify_backup(directory))?;
        self.nest_restore_in_backup()?;
        for directory in self.model.backups().iter().filter(|directory| !earlier.contains(directory)) {
            self.verify_backup(directory)?;
        }
        self.cluster.cli(&["undeploy", &self.name, "--delete-state"]).map(drop)
    }

    fn verify_backup(&mut self, directory: &str) -> Result<()> {
        self.spawn_restore(directory.to_owned())?;
        ensure!(self.drain()?, "a completed backup cannot be restored");
        Ok(())
    }

    /// Starts and ends a restore at two random points of a backup. Random scheduling rarely produces this
    /// order.
    fn nest_restore_in_backup(&mut self) -> Result<()> {
        self.spawn_backup()?;
        let (steps_before, steps_during) = (1 + self.random.below(4), 1 + self.random.below(10));
        ensure!(self.advance_oldest(steps_before)?, "the backup exited early");
        self.spawn_random_restore()?;
        while self.model.serving().is_some() {
            ensure!(self.step(1)?.is_none(), "the restore had no effect");
        }
        let is_running = self.advance_oldest(steps_during)?;
        ensure!(self.drain()?, "the restore failed");
        if is_running {
            self.drain()?;
        }
        Ok(())
    }

    /// Forwards requests of the oldest command, and returns whether it is still running.
    fn advance_oldest(&mut self, requests: usize) -> Result<bool> {
        for _ in 0..requests {
            if self.step(0)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes a value, or lets one command make a burst of requests, after which it may be killed.
    fn random_step(&mut self) -> Result<()> {
        if self.actors.is_empty() || self.random.percent(25) {
            let key = self.random_key();
            return self.write(key);
        }
        let actor = self.random.below(self.actors.len());
        let burst = *self.random.pick(&[1, 1, 2, 3, 5, 8, 30]);
        for _ in 0..burst {
            if self.step(actor)?.is_some() {
                return Ok(());
            }
        }
        if self.random.percent(12) {
            let RunningCommand { process, run, .. } = &mut self.actors[actor];
            let pending = process.next_request()?;
            self.trace.push(format!("{:?} is killed with the pending request {pending:?}", run.command));
            process.kill()?;
        }
        Ok(())
    }

    /// Runs the newest command to its end, and returns whether it succeeded.
    fn drain(&mut self) -> Result<bool> {
        loop {
            if let Some(success) = self.step(self.actors.len() - 1)? {
                return Ok(success);
            }
        }
    }

    /// Forwards one request of a command. Returns whether the command succeeded if it has exited instead.
    fn step(&mut self, actor: usize) -> Result<Option<bool>> {
        let Some(request) = self.actors[actor].process.next_request()? else {
            return self.check_exit(actor).map(Some);
        };
        self.trace.push(format!("{:?}: {request}", self.actors[actor].run.command));
        self.actors[actor].process.send()?;
        let is_deletion =
            self.actors[actor].run.command == AdminCommand::Delete && request.starts_with("DELETE");
        let observation = if is_deletion
            && self.model.serving().is_some()
            && self.model.is_current(&self.actors[actor].run)
        {
            // The response stays in flight, so other commands overlap the removal of the rows.
            until("the deletion to take effect", DEADLINE, || {
                ensure!(self.observe()? == Observation::Deleted, "the workload still exists");
                Ok(Observation::Deleted)
            })?
        } else {
            self.actors[actor].process.receive()?;
            if request.starts_with("GET") { self.model.expected() } else { self.observe()? }
        };
        let mut runs: Vec<&mut CommandRun> = self.actors.iter_mut().map(|actor| &mut actor.run).collect();
        self.model.step(&mut runs, actor, observation).map(|()| None)
    }

    fn check_exit(&mut self, actor: usize) -> Result<bool> {
        let RunningCommand { mut process, run, spawned_at } = self.actors.remove(actor);
        let (code, stderr) = process.outcome()?;
        self.trace.push(format!("{:?} exits with {code:?}: {}", run.command, stderr.trim()));
        ensure!(matches!(code, None | Some(0 | 1)), "the command crashed, or its arguments are wrong");
        ensure!(code != Some(0) || run.is_fulfilled, "{run:?} succeeded without its effect");
        // Only a lost row can fail a restore that is still running.
        ensure!(!stderr.contains("the restore is incomplete"), "restored rows were lost");
        let (observation, expected) = (self.observe()?, self.model.expected());
        ensure!(
            observation == expected,
            "the workload changed by itself from {expected:?} to {observation:?}"
        );
        if let (AdminCommand::Backup { directory }, Some(0)) = (run.command, code) {
            let manifest: Value =
                serde_json::from_slice(&std::fs::read(format!("{directory}/manifest.json"))?)?;
            let mut workloads = manifest["workloads"].as_array().into_iter().flatten();
            if workloads.any(|workload| workload["name"] == self.name) {
                self.model.record_backup(directory, spawned_at);
            }
        }
        Ok(code == Some(0))
    }

    fn observe(&self) -> Result<Observation> {
        let operations = running_operations(self.cluster)?;
        let lock = operations.iter().find(|operation| operation.summary.workloads.contains(&self.name));
        let reply = self.cluster.admin(0, "GET", &format!("/v1/workloads/{}", self.name)).send()?;
        if lock.is_some() || reply.status == 404 {
            let status = self.cluster.call(0, &self.name, KEYS[0], "", b"get ada")?.status;
            ensure!(
                status == if lock.is_some() { 503 } else { 404 },
                "a locked or deleted workload answers with {status}"
            );
            return Ok(match lock {
                None => Observation::Deleted,
                Some(operation) if operation.replaces_state => Observation::Restoring,
                Some(_) => Observation::Converting,
            });
        }
        let spec = reply.ensure_ok()?.json::<Workload>()?.spec;
        let mut values = BTreeMap::new();
        for key in KEYS {
            match self.script(key, &format!("get {key}"))?.trim() {
                "none" => {}
                value => drop(values.insert(key.to_owned(), value.parse()?)),
            }
        }
        let (release, has_objects) = (spec.config["release"].parse()?, !spec.state_scope.is_default());
        Ok(Observation::Serving(WorkloadSnapshot { release, has_objects, values }))
    }

    fn script(&self, key: &str, script: &str) -> Result<String> {
        Ok(self.cluster.call(0, &self.name, key, "", script.as_bytes())?.ensure_ok()?.text())
    }

    fn write(&mut self, key: &str) -> Result<()> {
        if self.model.serving().is_some() {
            let value = self.unique();
            self.trace.push(format!("write {key} = {value}"));
            ensure!(self.script(key, &format!("set {key} {value}"))?.trim() == "ok", "the write failed");
            self.model.write(key, value);
        }
        Ok(())
    }

    fn unique(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn random_key(&mut self) -> &'static str {
        KEYS[self.random.below(KEYS.len())]
    }

    fn new_directory(&mut self) -> String {
        let number = self.unique();
        self.cluster.directory().join(format!("{}-{number}", self.name)).display().to_string()
    }

    fn spawn(&mut self, command: AdminCommand, arguments: &[&str]) -> Result<()> {
        self.trace.push(format!("spawn {}", arguments.join(" ")));
        let upstream = self.cluster.node(0).addresses.http;
        let process = SteppedCommand::spawn(self.cluster.cli_command(arguments)?, upstream)?;
        let run = CommandRun { command, started_in: None, has_acted: false, is_fulfilled: false };
        self.actors.push(RunningCommand { process, run, spawned_at: self.model.now() });
        Ok(())
    }

    fn spawn_random(&mut self) -> Result<()> {
        let name = &self.name.clone();
        let operations = running_operations(self.cluster)?;
        if !operations.is_empty() {
            let operation = self.random.pick(&operations);
            match self.random.below(5) {
                0 => return self.spawn_resume(operation),
                1 => return self.spawn_abort(operation),
                _ => {}
            }
        }
        let has_objects = self.model.serving().is_some_and(|now| now.has_objects);
        match self.random.below(12) {
            0 | 1 => {
                let release = self.unique();
                self.spawn(
                    AdminCommand::Deploy { release },
                    &as_strs(&deploy_arguments(name, release, has_objects)?),
                )
            }
            2 => self.spawn(AdminCommand::Rollback, &["rollback", name]),
            3 => self.spawn_deletion(),
            4..=6 => self.spawn_backup(),
            7..=9 => self.spawn_random_restore(),
            _ if has_objects => {
                let key = self.random_key();
                self.spawn(AdminCommand::Erase { key: key.to_owned() }, &["erase", name, key, "--if-exists"])
            }
            _ => {
                let directory = self.new_directory();
                self.spawn(AdminCommand::ToObjects, &["to-objects", name, &directory])
            }
        }
    }

    /// Some deletions have many rows to remove, and are followed by a restore at once.
    fn spawn_deletion(&mut self) -> Result<()> {
        let name = &self.name.clone();
        self.spawn(AdminCommand::Delete, &["undeploy", name, "--delete-state"])?;
        if self.model.serving().is_none() || self.random.percent(50) {
            return Ok(());
        }
        for key in KEYS {
            let script: String = (0..BALLAST_ROWS).map(|row| format!("set {key}\0{row} x\n")).collect();
            self.script(key, &script)?;
        }
        while self.model.serving().is_some() {
            ensure!(self.step(self.actors.len() - 1)?.is_none(), "the deletion had no effect");
        }
        self.spawn_random_restore()?;
        self.drain().map(drop)
    }

    fn spawn_backup(&mut self) -> Result<()> {
        let directory = self.new_directory();
        self.spawn(AdminCommand::Backup { directory: directory.clone() }, &["backup", &directory])
    }

    fn spawn_random_restore(&mut self) -> Result<()> {
        let directory = self.random.pick(&self.model.backups()).clone();
        self.spawn_restore(directory)
    }

    fn spawn_restore(&mut self, directory: String) -> Result<()> {
        let arguments = ["restore", &directory, "--workload", &self.name.clone()];
        self.spawn(AdminCommand::Restore { directory: directory.clone() }, &arguments)
    }

    fn spawn_resume(&mut self, operation: &AdminOperation) -> Result<()> {
        let directory = operation.directory.clone().context("the operation has no directory")?;
        let command = match operation.summary.kind {
            OperationType::Backup => AdminCommand::Backup { directory },
            OperationType::Restore => AdminCommand::Restore { directory },
            _ => AdminCommand::ToObjects,
        };
        self.spawn(command, &["operations", "resume", &operation.summary.id.to_string()])
    }

    fn spawn_abort(&mut self, operation: &AdminOperation) -> Result<()> {
        let lock = (operation.summary.kind != OperationType::Backup).then_some(self.model.locks);
        self.spawn(AdminCommand::Abort { lock }, &["operations", "abort", &operation.summary.id.to_string()])
    }
}
