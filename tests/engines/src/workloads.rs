//! The cost of flushes, reads, restarts, snapshots and deletes.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::child::{Figure, Step, report};
use crate::engines::Engine;
use crate::random::Random;
use crate::rows::{self, PREFIX_BYTES, ROW_BYTES, ROWS_PER_OBJECT, Row, SHARDS};
use crate::usage::{self, Usage};

/// The steps that share the main data set, in order.
const STEPS: [&str; 6] = ["fill", "update", "recover", "read", "snapshot", "delete"];
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);
/// The size of a flush round under bulk load.
const ROUND_BYTES: u64 = 4_000_000;
/// The number of flush rounds under light load, and the rows that each overwrites.
const UPDATE_ROUNDS: u64 = 40;
const UPDATE_ROWS: u64 = 2_500;
const LARGE_ROW_BYTES: usize = 4096;
const COLD_READS: usize = 1_000;
/// Hot reads repeat the keys of the cold reads this many times.
const HOT_PASSES: usize = 100;
const SCANS: usize = 10_000;
/// The shard that receives a snapshot, which has a fifth of the size of the main data set.
const SNAPSHOT_SHARD: u16 = SHARDS;

/// Runs all steps for an engine.
pub fn measure(step: Step) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (folder, names) in [("main", &STEPS[..]), ("large", &["large-values"])] {
        let directory = step.directory.join(folder);
        fs::create_dir(&directory)?;
        for name in names {
            eprintln!("{}: {name}", step.engine);
            let output = Step { directory: &directory, ..step }.spawn(name, STEP_TIMEOUT)?;
            if let Some(failure) = output.failure {
                bail!("{} failed in step {name}: {failure}", step.engine);
            }
            figures.extend(output.figures);
        }
        fs::remove_dir_all(directory)?;
    }
    Ok(figures)
}

/// Runs one step in this process.
pub fn run(name: &str, step: Step) -> Result<()> {
    match name {
        "fill" => fill(step, "Fill", step.megabytes * 1_000_000, ROW_BYTES),
        "update" => update(step),
        "recover" => reopen(step, "Open after a crash")
            .and_then(|_engine| report_disk("Open after a crash: disk", step)),
        "read" => read(step),
        "snapshot" => snapshot(step),
        "delete" => delete(step),
        "large-values" => fill(step, "4 KiB values", step.megabytes * 1_000_000 / 2, LARGE_ROW_BYTES),
        _ => bail!("unknown step {name}"),
    }
}

fn row_count(step: Step) -> u64 {
    step.megabytes * 1_000_000 / ROW_BYTES as u64
}

/// Reports the cost of writing `bytes`, including the background work that follows.
fn measure_writes(
    label: &str,
    bytes: u64,
    engine: &mut dyn Engine,
    write: impl FnOnce(&mut dyn Engine) -> Result<()>,
) -> Result<()> {
    let cost = Usage::of(|| {
        write(engine)?;
        engine.run_background_work()?;
        usage::wait_until_idle()
    })?;
    report(&format!("{label}: CPU, s"), format!("{:.2}", cost.cpu_seconds));
    report(&format!("{label}: bytes written per byte"), format!("{:.1}", cost.written_bytes / bytes as f64));
    Ok(())
}

fn report_disk(name: &str, step: Step) -> Result<()> {
    report(&format!("{name}, MB"), format!("{:.0}", usage::disk_bytes(step.directory)? / 1e6));
    Ok(())
}

fn fill(step: Step, label: &str, bytes: u64, row_bytes: usize) -> Result<()> {
    let mut engine = step.open()?;
    let (count, per_round) = (bytes / row_bytes as u64, ROUND_BYTES / row_bytes as u64);
    measure_writes(label, bytes, &mut *engine, |engine| {
        (0..count).step_by(per_round as usize).try_for_each(|first| {
            engine.flush(&rows::round(first..count.min(first + per_round), 0, row_bytes))
        })
    })?;
    report_disk(&format!("{label}: disk"), step)?;
    report(&format!("{label}: peak memory, MiB"), format!("{:.0}", usage::peak_memory_mib()?));
    Ok(())
}

/// Overwrites random rows, and exits without closing the database.
fn update(step: Step) -> Result<()> {
    let mut engine = step.open()?;
    let mut random = Random::new(1, 0);
    measure_writes("Overwrite", UPDATE_ROUNDS * UPDATE_ROWS * ROW_BYTES as u64, &mut *engine, |engine| {
        (1..=UPDATE_ROUNDS).try_for_each(|version| {
            let numbers = (0..UPDATE_ROWS).map(|_| random.next_u64() % row_count(step));
            engine.overwrite(&rows::round(numbers, version, ROW_BYTES))
        })
    })?;
    report_disk("Overwrite: disk", step)?;
    std::mem::forget(engine);
    Ok(())
}

/// Opens the database with an empty page cache, and reads one row.
fn reopen(step: Step, label: &str) -> Result<Box<dyn Engine>> {
    usage::evict(step.directory)?;
    let (started, before) = (Instant::now(), Usage::now()?);
    let engine = step.open()?;
    get(&*engine, &Row::new(0, 0, ROW_BYTES))?;
    report(&format!("{label}: time, ms"), started.elapsed().as_millis());
    report(
        &format!("{label}: MB read"),
        format!("{:.1}", (Usage::now()?.read_bytes - before.read_bytes) / 1e6),
    );
    Ok(engine)
}

fn get(engine: &dyn Engine, row: &Row) -> Result<()> {
    let value = engine.get(row.shard, &row.key)?.context("a row is missing")?;
    ensure!(value.len() == row.value.len(), "a value has {} bytes", value.len());
    Ok(())
}

fn read(step: Step) -> Result<()> {
    let engine = reopen(step, "Open")?;
    let mut random = Random::new(2, 0);
    let mut sample = |count: usize| -> Vec<Row> {
        (0..count).map(|_| Row::new(random.next_u64() % row_count(step), 0, ROW_BYTES)).collect()
    };
    let report_cpu = |name: &str, cost: Usage, count: usize| {
        report(&format!("{name}: CPU, µs"), format!("{:.1}", cost.cpu_seconds * 1e6 / count as f64));
    };
    usage::wait_until_idle()?;
    usage::evict(step.directory)?;
    let (rows, mut latencies) = (sample(COLD_READS), Vec::new());
    let cold = Usage::of(|| {
        rows.iter().try_for_each(|row| {
            let started = Instant::now();
            get(&*engine, row).map(|()| latencies.push(started.elapsed()))
        })
    })?;
    latencies.sort();
    report("Cold read: p50, µs", latencies[COLD_READS / 2].as_micros());
    report("Cold read: KB read", format!("{:.1}", cold.read_bytes / 1e3 / COLD_READS as f64));

    let hot_reads = COLD_READS * HOT_PASSES;
    let hot = Usage::of(|| rows.iter().cycle().take(hot_reads).try_for_each(|row| get(&*engine, row)))?;
    report_cpu("Hot read", hot, hot_reads);

    // Scans run from the page cache, so that they measure the engine and not the disk.
    for path in usage::files(step.directory)? {
        std::io::copy(&mut fs::File::open(path)?, &mut std::io::sink())?;
    }
    let rows = sample(SCANS);
    let scans = Usage::of(|| {
        rows.iter().try_for_each(|row| {
            let count = engine.scan(row.shard, &row.key[..PREFIX_BYTES])?;
            ensure!(count == ROWS_PER_OBJECT as usize, "a scan returned {count} rows");
            Ok(())
        })
    })?;
    report_cpu("Prefix scan of 10 rows", scans, SCANS);
    report("Reads: peak memory, MiB", format!("{:.0}", usage::peak_memory_mib()?));
    Ok(())
}

fn snapshot(step: Step) -> Result<()> {
    let mut engine = step.open()?;
    let count = row_count(step) / 5;
    measure_writes("Receive a snapshot", count * ROW_BYTES as u64, &mut *engine, |engine| {
        engine.receive_snapshot(SNAPSHOT_SHARD, &mut rows::snapshot(SNAPSHOT_SHARD, count))
    })?;
    ensure!(engine.scan(SNAPSHOT_SHARD, &[])? == count as usize, "the snapshot is incomplete");
    Ok(())
}

/// Deletes the snapshot's shard, and then every other shard.
fn delete(step: Step) -> Result<()> {
    let mut engine = step.open()?;
    let started = Instant::now();
    engine.delete_shard(SNAPSHOT_SHARD)?;
    report("Delete that shard: time, ms", started.elapsed().as_millis());
    let cost = Usage::of(|| {
        (0..SHARDS).step_by(2).try_for_each(|shard| engine.delete_shard(shard))?;
        engine.run_background_work()?;
        usage::wait_until_idle()
    })?;
    report("Delete half of the shards: CPU, s", format!("{:.2}", cost.cpu_seconds));
    report_disk("Disk afterward", step)?;
    engine.compact()?;
    usage::wait_until_idle()?;
    report_disk("Disk after a manual compaction", step)?;
    for shard in [0, SNAPSHOT_SHARD] {
        ensure!(engine.scan(shard, &[])? == 0, "shard {shard} still has rows");
    }
    get(&*engine, &Row::new(ROWS_PER_OBJECT, 0, ROW_BYTES))
}
