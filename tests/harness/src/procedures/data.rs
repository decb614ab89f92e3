//! Procedures that copy or convert data, or change the code that owns it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, mem, thread};

use anyhow::{Result, ensure};

use super::operator::{Operator, options};
use crate::clients::run_clients_during;
use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::{ClusterOptions, artefacts};

pub(super) fn change_the_shard_function(operator: &mut Operator) -> Result<()> {
    operator.step(&["fence", "w"])?;
    let backup = operator.step_into_directory(&["backup"])?;
    let function = format!("w={}", artefacts::guest("by-tenant")?.display());
    let restore = ["restore", &backup, "--workload", "w", "--shard-function", &function];
    ensure!(!operator.step(&restore)?.contains("will be lost"));
    operator.step(&["unfence", "w"])?;
    operator.step(&["resume", "w"])?;

    // A new fence does not make the old backup current.
    operator.step(&["fence", "w"])?;
    operator.step_once(&restore, "not taken under the current fence")?;
    let staging = Cluster::start_with(options(1)?)?;
    staging.deploy("counter", "w", &["--state-scope=object"])?;
    staging.cli(&["fence", "w"])?;
    ensure!(staging.cli(&restore).is_err_and(|error| error.to_string().contains("current fence")));
    operator.step(&["unfence", "w"]).map(drop)
}

/// Continues in a new cluster. The client calls the old one until the restore is complete.
fn restore_elsewhere(operator: &mut Operator, backup: &str, shards: u32) -> Result<()> {
    let _old = mem::replace(operator.cluster, Cluster::start_with(ClusterOptions { shards, ..options(1)? })?);
    operator.step(&["restore", backup])?;
    operator.step(&["resume", "--all"])?;
    operator.wait_for_writes()?;
    operator.repeat(&["restore", backup]).map(drop)
}

pub(super) fn change_the_shard_count(operator: &mut Operator) -> Result<()> {
    operator.step(&["fence", "--cluster"])?;
    let backup = operator.step_into_directory(&["backup"])?;
    restore_elsewhere(operator, &backup, 7)
}

pub(super) fn salvage_a_node(operator: &mut Operator) -> Result<()> {
    operator.cluster.kill(0)?;
    let data = operator.path("node-1");
    fs::remove_dir_all(format!("{data}/gossip.db"))?;
    let backup = operator.step_into_directory(&["salvage", "--data", &data, "--to"])?;
    restore_elsewhere(operator, &backup, 4)
}

pub(super) fn restore_and_undo(operator: &mut Operator) -> Result<()> {
    let old = operator.path("old");
    let key = operator.writer.acknowledged.lock()[0].clone();
    operator.cluster.cli(&["backup", &old])?;
    operator.wait_for_writes()?;
    ensure!(operator.step(&["restore", &old, "--workload=w", "--key", &key])?.contains("will be lost"));

    operator.step(&["fence", "w"])?;
    let newest = operator.step_into_directory(&["backup"])?;
    ensure!(operator.step(&["restore", &old, "--workload=w"])?.contains("will be lost"));
    operator.step(&["restore", &newest, "--workload=w"])?;
    operator.step(&["unfence", "w"])?;
    operator.step(&["resume", "w"]).map(drop)
}

pub(super) fn convert_to_object_scope(operator: &mut Operator) -> Result<()> {
    let directory = operator.path("before");
    operator.step(&["to-objects", "w", &directory, "--check"])?;
    operator.step_once(&["to-objects", "w", &directory], "already uses object scope")
}

pub(super) fn promote_roll_back_and_redeploy(operator: &mut Operator) -> Result<()> {
    let guest = artefacts::guest("counter")?.display().to_string();
    let deploy = ["deploy", &guest, "--name=w", "--state-scope=object", "--config=a=b", "--canary=50%"];
    operator.step(&deploy)?;
    operator.step_once(&["promote", "w"], "no canary")?;
    operator.repeat(&["rollback", "w", "--to=1"])?;
    ensure!(operator.cluster.cli(&["workloads", "w"])?.contains("version 1, current"));
    operator.repeat(&["undeploy", "w"])?;
    ensure!(operator.cluster.cli(&["workloads", "w"]).is_err());
    operator.step(&deploy[..4]).map(drop)
}

pub(super) fn import_and_migrate_a_database(operator: &mut Operator) -> Result<()> {
    const SCRIPTS: [&str; 2] =
        ["DROP TABLE IF EXISTS bills; CREATE TABLE bills(id)", "ALTER TABLE bills ADD payer"];
    let [file, first, second] = ["bills.sqlite", "1.sql", "2.sql"].map(|name| operator.path(name));
    fs::write(&first, SCRIPTS[0])?;
    fs::write(&second, SCRIPTS[1])?;
    let configs = [1, 2].map(|number| format!("--config=migration.{number}={}", SCRIPTS[number - 1]));
    operator.cluster.deploy("sql", "app", &["--state-scope=object", &configs[0]])?;
    operator.cluster.cli(&[
        "sql",
        "app",
        "source",
        "--write",
        "CREATE TABLE bills(id); INSERT INTO bills VALUES (0)",
    ])?;
    operator.step(&["sql", "app", "source", "--export", &file, "--force"])?;
    let import = ["sql", "app", "ada", "--import", &file];
    operator.step_once(&import, "--force")?;

    let client = operator.cluster.command_line();
    let insert = |(), stop: &AtomicBool| {
        let mut acknowledged = 0;
        while !stop.load(Ordering::Relaxed) {
            let call = ["call", "app", "ada", "--body", r#"["INSERT INTO bills(id) VALUES (1)"]"#];
            acknowledged += u32::from(client.run(&call).is_ok());
            thread::sleep(Duration::from_millis(20));
        }
        Ok(acknowledged)
    };
    let ((), acknowledged) = run_clients_during([()], insert, || {
        operator.step_once(&import, "--force")?;
        operator.step(&["sql", "app", "ada", "--mark-applied", "1"])?;
        // This fails whenever the client has written meanwhile.
        let migrate = ["sql", "app", "ada", "--migrate", &first, &second];
        operator.repeat(&migrate)?;
        operator.cluster.deploy("sql", "app", &["--state-scope=object", &configs[0], &configs[1]])?;
        operator.cluster.wait("the migration", READY_TIMEOUT, |cluster| cluster.cli(&migrate)).map(drop)
    })?;
    let rows = operator.cluster.cli(&[
        "call",
        "app",
        "ada",
        "--body",
        r#"["SELECT min(id), sum(id), count(payer) FROM bills"]"#,
    ])?;
    ensure!(
        acknowledged[0] > 0 && rows.contains(&format!("[[0,{},0]]", acknowledged[0])),
        "{acknowledged:?} {rows}"
    );
    Ok(())
}
