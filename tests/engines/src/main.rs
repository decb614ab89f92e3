//! Compares storage engines on the access pattern of shard state, and prints a Markdown table.
//!
//! `engines MEGABYTES SMALL_DISK [ENGINE...]` runs the comparison. `SMALL_DISK` is a dedicated file system
//! that may be filled, or `-` to skip the full-disk test. Each step runs in a child process, so that its
//! memory and I/O are measured separately, and so that a crash is a result.

mod bit_flips;
mod child;
#[path = "../../harness/src/disk_filler.rs"]
mod disk_filler;
mod engines;
mod full_disk;
#[allow(dead_code)]
#[path = "../../harness/src/random.rs"]
mod random;
mod rows;
mod usage;
mod workloads;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::child::{Figure, Step};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["step", name, engine, directory, megabytes] => {
            let step = Step { engine, directory: Path::new(directory), megabytes: megabytes.parse()? };
            match name {
                "flip-fill" => bit_flips::fill(step),
                "flip-check" => bit_flips::check(step),
                "full-disk" => full_disk::run(step),
                _ => workloads::run(name, step),
            }
        }
        [megabytes, small_disk, ref engines @ ..] => {
            let megabytes = megabytes.parse().context("MEGABYTES must be a number")?;
            let small_disk = (small_disk != "-").then(|| Path::new(small_disk));
            compare(if engines.is_empty() { engines::NAMES } else { engines }, megabytes, small_disk)
        }
        _ => bail!("usage: engines MEGABYTES SMALL_DISK [ENGINE...]"),
    }
}

fn compare(engines: &[&str], megabytes: u64, small_disk: Option<&Path>) -> Result<()> {
    for engine in engines {
        let known = engines::NAMES;
        ensure!(known.contains(engine), "{engine} is not built in: choose from {}", known.join(", "));
    }
    let mut columns = Vec::new();
    for engine in engines {
        let directory = tempfile::tempdir()?;
        let step = Step { engine, directory: directory.path(), megabytes };
        let mut figures = workloads::measure(step)?;
        figures.extend(bit_flips::measure(step)?);
        if let Some(small_disk) = small_disk {
            let directory = tempfile::tempdir_in(small_disk)?;
            figures.extend(full_disk::measure(Step { directory: directory.path(), ..step })?);
        }
        columns.push(figures);
    }
    print_table(engines, &columns);
    Ok(())
}

/// Prints one column per engine. All columns have the same figures in the same order.
fn print_table(engines: &[&str], columns: &[Vec<Figure>]) {
    println!("| | {} |\n|---|{}", engines.join(" | "), "---:|".repeat(engines.len()));
    for (row, figure) in columns[0].iter().enumerate() {
        let cells: Vec<&str> = columns.iter().map(|column| column[row].value.as_str()).collect();
        println!("| {} | {} |", figure.name, cells.join(" | "));
    }
}
