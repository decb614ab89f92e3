//! The effect of one flipped bit in the files of a closed database.
//!
//! Each trial reads all rows. It then repairs the damage as a node would, by deleting the affected shards,
//! and checks that the database can still flush and compact.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::child::{Figure, Step, report};
use crate::random::Random;
use crate::rows::{self, ROW_BYTES, Row};
use crate::usage;

const TRIALS: usize = 40;
const ROUNDS: u64 = 3;
const ROUND_ROWS: u64 = 5_120;
/// A trial that takes longer than this counts as a failure of the database.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(30);

const HARMLESS: &str = "no effect";
/// One block can hold the end of a shard and the start of the next.
const FEW_SHARDS: &str = "read errors in one or two shards";
const MANY_SHARDS: &str = "read errors in more shards";
const DATABASE: &str = "database does not open, or crashes";
const SILENT: &str = "wrong or missing value, without an error";
const UNREPAIRED: &str = "read errors, and deleting those shards does not repair it";

pub fn measure(step: Step) -> Result<Vec<Figure>> {
    eprintln!("{}: bit flips", step.engine);
    let (original, copy) = (step.directory.join("original"), step.directory.join("copy"));
    fs::create_dir(&original)?;
    if let Some(failure) = (Step { directory: &original, ..step }).spawn("flip-fill", TRIAL_TIMEOUT)?.failure
    {
        bail!("{} failed to write: {failure}", step.engine);
    }
    // Zero bytes are left out, because most of them are preallocated space.
    let paths = usage::files(&original)?;
    let mut targets = Vec::new();
    for (file, path) in paths.iter().enumerate() {
        let bytes = fs::read(path)?.into_iter().enumerate();
        targets.extend(bytes.filter(|(_, byte)| *byte != 0).map(|(offset, byte)| (file, offset, byte)));
    }
    let (mut random, mut outcomes) = (Random::new(3, 0), Vec::new());
    for _ in 0..TRIALS {
        ensure!(Command::new("cp").arg("-a").args([&original, &copy]).status()?.success(), "cp failed");
        let &(file, offset, byte) = random.pick(&targets);
        let file = File::options().write(true).open(copy.join(paths[file].strip_prefix(&original)?))?;
        file.write_all_at(&[byte ^ (1 << random.below(8))], offset as u64)?;
        let output = Step { directory: &copy, ..step }.spawn("flip-check", TRIAL_TIMEOUT)?;
        let outcome = output.value("outcome").unwrap_or(DATABASE);
        if [FEW_SHARDS, MANY_SHARDS].contains(&outcome) && output.failure.is_some() {
            outcomes.push(UNREPAIRED.to_owned());
        }
        outcomes.push(outcome.to_owned());
        fs::remove_dir_all(&copy)?;
    }
    let figures = [HARMLESS, FEW_SHARDS, MANY_SHARDS, UNREPAIRED, DATABASE, SILENT].map(|name| Figure {
        name: format!("{TRIALS} bit flips: {name}"),
        value: outcomes.iter().filter(|outcome| *outcome == name).count().to_string(),
    });
    Ok(figures.into())
}

fn round(number: u64) -> Vec<Row> {
    rows::round(number * ROUND_ROWS..(number + 1) * ROUND_ROWS, 0, ROW_BYTES)
}

/// Writes the undamaged database.
pub fn fill(step: Step) -> Result<()> {
    let mut engine = step.open()?;
    (0..ROUNDS).try_for_each(|number| engine.flush(&round(number)))?;
    usage::wait_until_idle()
}

/// Reports the outcome of the reads. Fails if the database does not open, or cannot be repaired.
pub fn check(step: Step) -> Result<()> {
    let mut engine = step.open()?;
    let (mut failed_shards, mut is_silently_wrong) = (BTreeSet::new(), false);
    for row in (0..ROUNDS).flat_map(round) {
        match catch_unwind(AssertUnwindSafe(|| engine.get(row.shard, &row.key))) {
            Ok(Ok(value)) => is_silently_wrong |= value != Some(row.value),
            _ => drop(failed_shards.insert(row.shard)),
        }
    }
    let outcome = match failed_shards.len() {
        _ if is_silently_wrong => SILENT,
        0 => HARMLESS,
        1 | 2 => FEW_SHARDS,
        _ => MANY_SHARDS,
    };
    report("outcome", outcome);
    if failed_shards.is_empty() {
        return Ok(());
    }
    failed_shards.into_iter().try_for_each(|shard| engine.delete_shard(shard))?;
    engine.compact()?;
    engine.flush(&round(ROUNDS))
}
