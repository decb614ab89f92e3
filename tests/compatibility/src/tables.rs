//! A recorded node whose rows are all in table files: merged runs, and newer runs that replace and delete
//! rows.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::s3::S3Server;
use shardloom_harness::until;

use crate::backup::{back_up_to_bucket, pack_backup, pack_bucket};
use crate::nodes::{pack_nodes, single_node, start_cluster};

/// The subdirectory of a recording that holds this node. Builds before format level 10 have none.
pub const TABLES: &str = "tables";
/// The start of every row's key.
pub const ROW_PREFIX: &str = "row/";
const WORKLOAD: &str = "rows";
/// Several objects, so that shards share a table.
const OBJECTS: [&str; 3] = ["ada", "bob", "eve"];
/// Rows per object, which fill dozens of blocks.
const ROWS: usize = 4_000;
/// Each round changes every Nth row, and is flushed. Only the second causes a merge.
const STRIDES: [usize; 3] = [1, 2, 97];
/// The default limit on the changes of a call.
const ROWS_PER_CALL: usize = 1_000;

fn key(object: &str, row: usize) -> String {
    format!("{ROW_PREFIX}{object}/{row:04}")
}

/// Returns the value that a round writes, or `None` if it deletes the row.
fn value(row: usize, stride: usize) -> Option<String> {
    (stride == 1 || !row.is_multiple_of(3)).then(|| format!("{stride}:{row:030}"))
}

fn final_value(row: usize) -> Option<String> {
    value(row, STRIDES.into_iter().rfind(|stride| row.is_multiple_of(*stride))?)
}

/// Returns the rows that the recorded tables must contain.
pub fn table_rows() -> BTreeMap<String, String> {
    let rows = |object| (0..ROWS).filter_map(move |row| Some((key(object, row), final_value(row)?)));
    OBJECTS.into_iter().flat_map(rows).collect()
}

/// Builds the node with the binary under test, and saves it and its backups in `destination`.
pub(crate) fn record_tables(destination: &Path) -> Result<()> {
    let server = S3Server::start()?;
    let mut cluster = start_cluster(single_node()?)?;
    cluster.deploy("scripted", WORKLOAD, &["--state-scope", "object"])?;
    let [all_rows, many_rows, few_rows] = STRIDES;
    write_round(&cluster, all_rows)?;
    write_round(&cluster, many_rows)?;
    wait_for_metric(&cluster, "shardloom_state_compacted_bytes_total", |bytes| bytes > 0)?;
    // The final backup stores the last round as patches to this one.
    back_up_to_bucket(&cluster, &server)?;
    write_round(&cluster, few_rows)?;
    pack_backup(&cluster, destination)?;
    pack_bucket(&cluster, &server, destination)?;
    pack_nodes(&mut cluster, destination)
}

fn write_round(cluster: &Cluster, stride: usize) -> Result<()> {
    for object in OBJECTS {
        let step = |row| match value(row, stride) {
            Some(value) => format!("set {} {value}\n", key(object, row)),
            None => format!("delete {}\n", key(object, row)),
        };
        for steps in Vec::from_iter((0..ROWS).step_by(stride).map(step)).chunks(ROWS_PER_CALL) {
            let reply = cluster.call(0, WORKLOAD, object, "", steps.concat().as_bytes())?.ensure_ok()?.text();
            ensure!(reply == "ok\n".repeat(steps.len()), "{reply}");
        }
    }
    wait_for_flush(cluster)
}

/// Waits until a single node has written all of its rows to tables.
pub(crate) fn wait_for_flush(cluster: &Cluster) -> Result<()> {
    wait_for_metric(cluster, "shardloom_state_unflushed_bytes", |bytes| bytes == 0)
}

fn wait_for_metric(cluster: &Cluster, name: &str, condition: fn(u64) -> bool) -> Result<()> {
    until(name, READY_TIMEOUT, || {
        let value = cluster.metric(0, name)?;
        ensure!(condition(value), "it is {value}");
        Ok(())
    })
}

/// Reads every row through the workload, including the deleted ones.
pub fn verify_tables(cli: &CommandLine) -> Result<()> {
    for object in OBJECTS {
        for rows in Vec::from_iter(0..ROWS).chunks(ROWS_PER_CALL) {
            let script: String = rows.iter().map(|row| format!("get {}\n", key(object, *row))).collect();
            let reply = cli.run(&["call", WORKLOAD, object, "--body", &script])?;
            let mut lines = reply.lines();
            for &row in rows {
                let actual = lines.next();
                let expected = final_value(row).unwrap_or_else(|| "none".to_owned());
                ensure!(actual == Some(&expected), "{} is {actual:?}, not {expected}", key(object, row));
            }
        }
    }
    Ok(())
}
