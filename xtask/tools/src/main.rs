//! The commands of `cargo xtask` that neither the demo nor the tests run.

mod bench;
mod faults;
mod fuzz;
mod package;
mod record;
mod release_check;
mod sqllogictest;

use std::process::ExitCode;

use clap::Parser;

// `ToolCommand` in `xtask/src/commands.rs` forwards these commands.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
enum ToolCommand {
    ReleaseCheck(release_check::ReleaseCheck),
    Bench(bench::Bench),
    Faults(faults::Faults),
    Sqllogictest(sqllogictest::SqlLogicTest),
    Fuzz(fuzz::Fuzz),
    Record(record::Record),
    Package(package::Package),
}

fn main() -> ExitCode {
    xtask::exit_code(match ToolCommand::parse() {
        ToolCommand::ReleaseCheck(release_check) => release_check.run(),
        ToolCommand::Bench(bench) => bench.run(),
        ToolCommand::Faults(faults) => faults.run(),
        ToolCommand::Sqllogictest(sqllogictest) => sqllogictest.run(),
        ToolCommand::Fuzz(fuzz) => fuzz.run(),
        ToolCommand::Record(record) => record.run(),
        ToolCommand::Package(package) => package.run(),
    })
}
