//! A recorded node with a fenced workload, whose history holds the rows that a later version deleted.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use shardloom_harness::command_line::CommandLine;

use crate::backup::pack_backup;
use crate::nodes::{pack_nodes, single_node, start_cluster};

/// The subdirectory of a recording that holds this node. Builds before format level 11 have none.
pub const HISTORY: &str = "history";
const WORKLOAD: &str = "ledger";
const KEY: &str = "ada";
/// The file with the Unix time of the recording, in seconds.
const TIME_FILE: &str = "recorded-at";
const SELECT: &str = "SELECT group_concat(item) FROM entries";

/// Builds the node with the binary under test, and saves it and its backup in `destination`.
pub(crate) fn record_history(destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(single_node()?)?;
    let cli = cluster.command_line();
    let table = "--config=migration.0=CREATE TABLE entries(item TEXT)";
    cluster.deploy("sql", WORKLOAD, &["--state-scope=object", "--history=7d", table])?;
    execute(&cli, "INSERT INTO entries VALUES ('tea'), ('milk')")?;
    cluster.deploy("sql", WORKLOAD, &["--state-scope=object", table, "--config=bad=1"])?;
    execute(&cli, "DELETE FROM entries WHERE item = 'milk'")?;
    cli.run(&["fence", WORKLOAD])?;
    pack_backup(&cluster, destination)?;
    fs::write(destination.join(TIME_FILE), format!("{}\n", unix_seconds()?))?;
    pack_nodes(&mut cluster, destination)
}

/// Returns the age of a recording. Restore points expire, so its node must run with its clock set back.
pub fn history_age_seconds(recording: &Path) -> Result<i64> {
    Ok(unix_seconds()? - fs::read_to_string(recording.join(TIME_FILE))?.trim().parse::<i64>()?)
}

/// Checks that the fence still holds, and that the object can be rewound and then written.
pub fn verify_history(cli: &CommandLine) -> Result<()> {
    let insert = "INSERT INTO entries VALUES ('jam')";
    let result = execute(cli, insert);
    ensure!(result.as_ref().is_err_and(|error| error.to_string().contains("fenced")), "{result:?}");
    expect_items(&execute(cli, SELECT)?, "\"tea\"")?;
    cli.run(&["restore", "--workload", WORKLOAD, "--key", KEY, "--before-version=2", "--yes"])?;
    cli.run(&["unfence", WORKLOAD])?;
    execute(cli, insert)?;
    expect_items(&execute(cli, SELECT)?, "\"tea,milk,jam\"")
}

/// Checks that a restored backup accepts a write. It has neither the history nor the fence.
pub fn verify_history_backup(cli: &CommandLine) -> Result<()> {
    execute(cli, "INSERT INTO entries VALUES ('jam')")?;
    expect_items(&execute(cli, SELECT)?, "\"tea,jam\"")
}

fn expect_items(output: &str, items: &str) -> Result<()> {
    ensure!(output.contains(items), "expected {items} in {output}");
    Ok(())
}

fn execute(cli: &CommandLine, statement: &str) -> Result<String> {
    cli.run(&["call", WORKLOAD, KEY, "--body", &serde_json::to_string(&[statement])?])
}

fn unix_seconds() -> Result<i64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().try_into()?)
}
