//! `cargo xtask`: the demo, tests, checks and benchmarks. Each command sets up everything that it needs.

mod bench;
mod c_guest;
mod cargo_tool;
mod check;
mod client_packages;
mod conformance;
mod dashboard;
mod debian;
mod demo;
mod faults;
mod foreign_guest;
mod fuzz;
mod go_guest;
mod guest_build;
mod guests;
mod javascript_guest;
mod lint;
mod nextest;
mod package;
mod package_checks;
mod parallel;
mod python_guest;
mod record;
mod simulate;
mod sqlite;
mod sqllogictest;
mod step;
mod test;
mod wasm_target;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Development tasks for Shardloom.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Xtask {
    #[command(subcommand)]
    command: XtaskCommand,
}

#[derive(Subcommand)]
enum XtaskCommand {
    Demo(demo::Demo),
    Test(test::Test),
    Check(check::Check),
    Guests(guests::Guests),
    Conformance(conformance::Conformance),
    Simulate(simulate::Simulate),
    Bench(bench::Bench),
    Faults(faults::Faults),
    Sqllogictest(sqllogictest::SqlLogicTest),
    Fuzz(fuzz::Fuzz),
    Record(record::Record),
    Package(package::Package),
    Sqlite(sqlite::Sqlite),
}

fn main() -> ExitCode {
    let result = match Xtask::parse().command {
        XtaskCommand::Demo(demo) => demo.run(),
        XtaskCommand::Test(test) => test.run(),
        XtaskCommand::Check(check) => check.run(),
        XtaskCommand::Guests(guests) => guests.run(),
        XtaskCommand::Conformance(conformance) => conformance.run(),
        XtaskCommand::Simulate(simulate) => simulate.run(),
        XtaskCommand::Bench(bench) => bench.run(),
        XtaskCommand::Faults(faults) => faults.run(),
        XtaskCommand::Sqllogictest(sqllogictest) => sqllogictest.run(),
        XtaskCommand::Fuzz(fuzz) => fuzz.run(),
        XtaskCommand::Record(record) => record.run(),
        XtaskCommand::Package(package) => package.run(),
        XtaskCommand::Sqlite(sqlite) => sqlite.run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
