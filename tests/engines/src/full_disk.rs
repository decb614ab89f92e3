//! The operations that still work during and after a full disk, without reopening the database.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::child::{Figure, Step, report};
use crate::rows::{self, ROW_BYTES, Row};
use crate::{disk_filler, usage};

const ROUND_ROWS: u64 = 20_480;
/// The number of rounds after which a flush must have failed, even if the engine had preallocated space.
const ROUNDS_MAX: u64 = 40;
/// Time allowed for an engine to notice free space. RocksDB checks every five seconds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

const READ: &str = "Full disk: reads work";
const DELETE: &str = "Full disk: deleting a shard works";
const DELETE_LATER: &str = "Space freed: deleting a shard works";
const FLUSH_LATER: &str = "Space freed: flushes work";

pub fn measure(step: Step) -> Result<Vec<Figure>> {
    eprintln!("{}: full disk", step.engine);
    let output = step.spawn("full-disk", STEP_TIMEOUT)?;
    if let Some(failure) = &output.failure {
        eprintln!("{}: {failure}", step.engine);
    }
    let figure =
        |name: &str| Figure { name: name.into(), value: output.value(name).unwrap_or("crash").into() };
    Ok([READ, DELETE, DELETE_LATER, FLUSH_LATER].map(figure).into())
}

fn round(number: u64) -> Vec<Row> {
    rows::round(number * ROUND_ROWS..(number + 1) * ROUND_ROWS, 0, ROW_BYTES)
}

pub fn run(step: Step) -> Result<()> {
    let directory = step.directory.join("database");
    std::fs::create_dir(&directory)?;
    let mut engine = Step { directory: &directory, ..step }.open()?;
    let rows = round(0);
    engine.flush(&rows)?;
    usage::wait_until_idle()?;
    disk_filler::fill(step.directory)?;
    ensure!((1..ROUNDS_MAX).any(|number| engine.flush(&round(number)).is_err()), "no flush has failed");

    let answer = |name: &str, works: bool| report(name, if works { "yes" } else { "no" });
    let is_intact =
        |row: &Row| engine.get(row.shard, &row.key).is_ok_and(|got| got.as_ref() == Some(&row.value));
    answer(READ, rows.iter().all(is_intact));
    answer(DELETE, engine.delete_shard(0).is_ok());
    disk_filler::free(step.directory)?;
    answer(DELETE_LATER, succeeds_eventually(|| engine.delete_shard(1)));
    answer(FLUSH_LATER, succeeds_eventually(|| engine.flush(&rows)));
    // Closing is not under test, and some engines hang in it after a failed write.
    std::mem::forget(engine);
    Ok(())
}

fn succeeds_eventually(mut operation: impl FnMut() -> Result<()>) -> bool {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while operation().is_err() {
        if Instant::now() > deadline {
            return false;
        }
        thread::sleep(RETRY_INTERVAL);
    }
    true
}
