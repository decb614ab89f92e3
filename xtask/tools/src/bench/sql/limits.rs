//! The largest index build and the largest database that work under the default limits.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::Cluster;

use super::server::{run_step, start_cluster};
use crate::bench::connection::Connection;

/// The rows that are added between two index builds, and by one call.
const INDEX_STEP_ROWS: u64 = 50_000;
const INDEX_FILL_ROWS: u64 = 25_000;
/// The rows that one call adds to the largest database. Each has 1,000 bytes.
const DATABASE_FILL_ROWS: u64 = 4_000;

pub(super) fn run() -> Result<()> {
    for (name, value) in
        [("an integer", "abs(random() % 1000000000)"), ("36 characters", "hex(randomblob(18))")]
    {
        largest_index(name, value)?;
    }
    largest_database()
}

/// An object on a node of its own, so that it has a whole `state_bytes` quota.
struct Database {
    connection: Connection,
    _cluster: Cluster,
}

impl Database {
    fn create() -> Result<Database> {
        let cluster = start_cluster(1)?;
        let connection = Connection::open(cluster.node(0).addresses.http)?;
        let mut database = Database { connection, _cluster: cluster };
        database.execute("CREATE TABLE t(id INTEGER PRIMARY KEY, value)")?;
        Ok(database)
    }

    /// Runs a statement as a call, and returns its first value.
    fn execute(&mut self, sql: &str) -> Result<Value> {
        Ok(run_step(&mut self.connection, "large", "run", &json!(sql))?["rows"][0][0].clone())
    }

    fn insert(&mut self, rows: u64, value: &str) -> Result<()> {
        let series = format!("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {rows})");
        self.execute(&format!("{series} INSERT INTO t(value) SELECT {value} FROM n")).map(drop)
    }
}

/// Grows a table until `CREATE INDEX` fails.
fn largest_index(name: &str, value: &str) -> Result<()> {
    let mut database = Database::create()?;
    let (mut rows, mut seconds) = (0, 0.0);
    let error = loop {
        (0..INDEX_STEP_ROWS / INDEX_FILL_ROWS).try_for_each(|_| database.insert(INDEX_FILL_ROWS, value))?;
        let started = Instant::now();
        if let Err(error) = database.execute("CREATE INDEX by_value ON t(value)") {
            break error;
        }
        (rows, seconds) = (rows + INDEX_STEP_ROWS, started.elapsed().as_secs_f64());

        database.execute("DROP INDEX by_value")?;
    };
    println!(
        "largest index on {name}: {rows} rows in {seconds:.1} s; {INDEX_STEP_ROWS} more fail: {error:#}"
    );
    Ok(())
}

/// Inserts rows until a call fails, and checks that the database still works.
fn largest_database() -> Result<()> {
    let mut database = Database::create()?;
    let (started, mut rows) = (Instant::now(), 0);
    let error = loop {
        match database.insert(DATABASE_FILL_ROWS, "randomblob(1000)") {
            Ok(()) => rows += DATABASE_FILL_ROWS,
            Err(error) => break error,
        }
    };
    let seconds = started.elapsed().as_secs_f64();
    ensure!(database.execute("SELECT max(id) FROM t")? == rows, "the table does not have {rows} rows");
    database.execute("UPDATE t SET value = randomblob(1000) WHERE id = 1")?;
    let bytes = database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")?;
    let mebibytes = bytes.as_u64().context("the size is not a number")? >> 20;
    println!(
        "largest database: {mebibytes} MiB, {rows} rows in {seconds:.0} s; the next call fails: {error:#}"
    );
    Ok(())
}
