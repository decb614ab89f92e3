//! Creates restore points of a growing SQL table, and reads each of them back after the faults.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::shared::attempt::{Attempt, AttemptOutcome};
use shardloom_harness::{Cluster, HttpClient};
use shardloom_preload::log;

pub(super) const WORKLOAD: &str = "history";
const KEY: &str = "ada";
const DEPLOY_FLAGS: [&str; 3] =
    ["--state-scope=object", "--history=24h", "--config=migration.1=CREATE TABLE t(n, padding)"];
/// Adds a page and changes all others. After `k` writes, `n` has the values from 1 to `k`.
const WRITE: &str = r#"["UPDATE t SET n = n + 1", "INSERT INTO t VALUES (1, randomblob(3000))"]"#;
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const WRITES_PER_POINT: u64 = 4;

struct RestorePoint {
    id: u64,
    rows: u64,
}

pub(super) fn check_during<T>(
    cluster: &mut Cluster,
    action: impl FnOnce(&mut Cluster) -> Result<T>,
) -> Result<T> {
    cluster.deploy("sql", WORKLOAD, &DEPLOY_FLAGS)?;
    let cli = cluster.command_line();
    let (result, points) = run_clients_during([&cli], write_until, || action(cluster))?;
    log("checker", &format!("{} restore points", points[0].len()));
    for RestorePoint { id, rows } in &points[0] {
        let command =
            ["sql", WORKLOAD, KEY, "--json", &format!("--point={id}"), "SELECT count(*), sum(n) FROM t"];
        let result: Value = serde_json::from_str(&cli.run(&command)?)?;
        let expected = json!([[rows, rows * (rows + 1) / 2]]);
        ensure!(
            result["rows"] == expected,
            "restore point {id} holds {}, but held {expected}",
            result["rows"]
        );
    }
    Ok(result)
}

fn write_until(cli: &CommandLine, stop: &AtomicBool) -> Result<Vec<RestorePoint>> {
    let http = HttpClient::new();
    let mut rows = 0;
    let mut points = Vec::new();
    for node in cli.servers.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        thread::sleep(WRITE_INTERVAL);
        let attempt = Attempt {
            workload: WORKLOAD,
            key: KEY,
            method: "run",
            body: WRITE.as_bytes(),
            idempotency_key: Some(&format!("row-{rows}")),
            timeout: WRITE_INTERVAL,
        };
        let AttemptOutcome::Answered(reply) = attempt.send(&http, node) else { continue };
        reply.ensure_ok()?;
        rows += 1;
        // An operator's edit always creates a restore point.
        if rows % WRITES_PER_POINT == 1
            && let Ok(output) = cli.run(&["state", WORKLOAD, KEY, "--json", &format!("--set=mark={rows}")])
        {
            let id = serde_json::from_str::<Value>(&output)?["restore_point"].as_u64();
            points.push(RestorePoint {
                id: id.with_context(|| format!("no restore point in {output}"))?,
                rows,
            });
        }
    }
    Ok(points)
}
