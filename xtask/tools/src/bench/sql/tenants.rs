//! Tries a unique index on many objects, of which 20 violate it. Then rolls it out under live writes, with an
//! interrupted command and a killed node.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::{run_clients, run_clients_during};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};
use shardloom_harness::sql::{DEPLOY_FLAGS, GUEST};
use shardloom_harness::until;

const MIGRATIONS: [&str; 2] = [
    "CREATE TABLE users(mail); CREATE TABLE visits(id INTEGER PRIMARY KEY)",
    "CREATE UNIQUE INDEX by_mail ON users(mail)",
];
const FILL: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 50) \
    INSERT INTO users SELECT i || '@example.com' FROM n";
const VIOLATORS: usize = 20;
/// The pause between two live writes.
const WRITE_PAUSE: Duration = Duration::from_millis(5);

struct Tenants {
    cluster: Cluster,
    keys: Vec<String>,
    files: Vec<String>,
}

pub(super) fn run(count: usize) -> Result<()> {
    let tenants = Tenants::create(count)?;
    let violators = Vec::from_iter(tenants.keys.iter().step_by(count / VIOLATORS));
    violators.iter().try_for_each(|key| tenants.call(key, "INSERT INTO users VALUES ('1@example.com')"))?;
    println!("{count} tenants");
    let mut writes = tenants.measure("idle", || {
        thread::sleep(Duration::from_secs(5));
        Ok(())
    })?;
    writes += tenants.measure("query", || tenants.sum("SELECT count(*) FROM users").map(drop))?;
    writes += tenants.measure("dry run", || {
        let report: Value = serde_json::from_slice(&tenants.migrate()?.arg("--dry-run").output()?.stdout)?;
        let failed = Value::from_iter(
            report["failed"].as_array().into_iter().flatten().map(|failure| failure["key"].clone()),
        );
        ensure!(failed == json!(violators), "the dry run names {failed}");
        Ok(())
    })?;
    let indexes = "SELECT count(*) FROM sqlite_schema WHERE name = 'by_mail'";
    ensure!(tenants.sum(indexes)? == 0, "the dry run has changed a tenant");
    violators.iter().try_for_each(|key| tenants.call(key, "DELETE FROM users WHERE rowid > 50"))?;
    tenants.deploy(MIGRATIONS.len())?;
    writes += tenants.measure("rollout", || tenants.roll_out())?;
    ensure!(tenants.sum(indexes)? == count as u64, "the rollout is incomplete");
    ensure!(tenants.sum("SELECT count(*) FROM visits")? == writes, "a write was lost or repeated");
    println!(
        "  the dry run named the {VIOLATORS} violators; all tenants are migrated, with all {writes} writes"
    );
    Ok(())
}

impl Tenants {
    fn create(count: usize) -> Result<Tenants> {
        let cluster = Cluster::start(3)?;
        let mut files = Vec::new();
        for (number, script) in (1..).zip(MIGRATIONS) {
            let path = cluster.directory().join(format!("{number}.sql"));
            fs::write(&path, script)?;
            files.push(path.display().to_string());
        }
        let tenants = Tenants {
            cluster,
            files,
            keys: (0..count).map(|number| format!("tenant-{number:05}")).collect(),
        };
        until("the guest to deploy", READY_TIMEOUT, || tenants.deploy(1))?;
        run_clients(tenants.keys.chunks(count / 8), |keys| {
            keys.iter().try_for_each(|key| tenants.call(key, FILL))
        })?;
        Ok(tenants)
    }

    fn deploy(&self, migrations: usize) -> Result<()> {
        let config = Vec::from_iter(
            (1..=migrations)
                .zip(MIGRATIONS)
                .map(|(number, script)| format!("--config=migration.{number}={script}")),
        );
        self.cluster.deploy(
            GUEST,
            GUEST,
            &Vec::from_iter(config.iter().map(String::as_str).chain(DEPLOY_FLAGS)),
        )
    }

    fn call(&self, key: &str, sql: &str) -> Result<()> {
        self.cluster.call(0, GUEST, key, "run", json!([sql]).to_string().as_bytes())?.ensure_ok().map(drop)
    }

    fn sum(&self, sql: &str) -> Result<u64> {
        let result: Value =
            serde_json::from_str(&self.cluster.cli(&["sql", GUEST, "--all", sql, "--json"])?)?;
        Ok(result["rows"].as_array().into_iter().flatten().filter_map(|row| row[1].as_u64()).sum())
    }

    fn migrate(&self) -> Result<Command> {
        let mut command = self.cluster.cli_command(&["migrate", GUEST, "--json", "--yes"])?;
        command.args(&self.files).stderr(Stdio::null());
        Ok(command)
    }

    fn roll_out(&self) -> Result<()> {
        let signal_at = |percent: usize, signal: &str, pid: u32| {
            let probe = [
                "sql",
                GUEST,
                &self.keys[self.keys.len() * percent / 100],
                "SELECT mail FROM users INDEXED BY by_mail",
            ];
            until("the rollout to advance", READY_TIMEOUT, || self.cluster.cli(&probe))?;
            ensure!(Command::new("kill").args([signal, &pid.to_string()]).status()?.success(), "kill failed");
            Ok(())
        };
        let mut first = self.migrate()?.spawn()?;
        signal_at(10, "-INT", first.id())?;
        ensure!(!first.wait()?.success(), "the rollout ended before it was interrupted");
        let mut second = self.migrate()?.stdout(Stdio::null()).spawn()?;
        signal_at(40, "-KILL", self.cluster.node(2).pid().context("the node is not running")?)?;
        ensure!(second.try_wait()?.is_none(), "the rollout ended before the node was killed");
        ensure!(second.wait()?.success(), "the rollout failed");
        Ok(())
    }

    /// Runs an action under live writes, prints its costs, and returns the number of writes.
    fn measure(&self, name: &str, action: impl FnOnce() -> Result<()>) -> Result<u64> {
        let write = |(), stop: &AtomicBool| {
            let mut latencies = Vec::new();
            // The keys that show the rollout's progress get no writes.
            for key in
                self.keys.iter().skip(7).step_by(10).cycle().take_while(|_| !stop.load(Ordering::Relaxed))
            {
                let started = Instant::now();
                self.call(key, "INSERT INTO visits DEFAULT VALUES")?;
                latencies.push(started.elapsed());
                thread::sleep(WRITE_PAUSE);
            }
            Ok(latencies)
        };
        let started = Instant::now();
        let mut latencies = run_clients_during([()], write, action)?.1.concat();
        latencies.sort_unstable();
        let status = fs::read_to_string(format!(
            "/proc/{}/status",
            self.cluster.node(0).pid().context("the node is not running")?
        ))?;
        let kib: u64 = status
            .split_whitespace()
            .skip_while(|word| *word != "RssAnon:")
            .nth(1)
            .context("no RssAnon")?
            .parse()?;
        println!(
            "  {name}: {:.1?}, p99 of writes {:.1?}, node memory {} MiB",
            started.elapsed(),
            latencies[latencies.len() * 99 / 100],
            kib >> 10
        );
        Ok(latencies.len() as u64)
    }
}
