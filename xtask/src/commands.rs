//! The command line of `cargo xtask`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};

use crate::{check, conformance, demo, engine, guests, simulate, sqlite, step, test, wasm_target};

/// Development tasks for Shardloom.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
pub struct Xtask {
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
    /// Run real nodes and the CLI under seeded faults, on a virtual clock.
    Simulator(ToolArguments),
    Sqlite(sqlite::Sqlite),
    Engine(engine::Engine),
    #[command(flatten)]
    Tool(ToolCommand),
}

// The commands of `xtask/tools`, which parses their arguments.
#[derive(Subcommand)]
enum ToolCommand {
    /// Run everything that a release must pass.
    ReleaseCheck(ToolArguments),
    /// Run a benchmark.
    Bench(ToolArguments),
    /// Inject faults under load, and check every reply.
    Faults(ToolArguments),
    /// Run SQLite's sqllogictest files through a node.
    Sqllogictest(ToolArguments),
    /// Fuzz the parsers.
    Fuzz(ToolArguments),
    /// Record a released build for the compatibility tests.
    Record(ToolArguments),
    /// Build the packages.
    Package(ToolArguments),
}

#[derive(Args)]
#[command(disable_help_flag = true)]
struct ToolArguments {
    /// Pass --help to list the command's options.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Xtask {
    pub fn run(self) -> Result<()> {
        match self.command {
            XtaskCommand::Demo(demo) => demo.run(),
            XtaskCommand::Test(test) => test.run(),
            XtaskCommand::Check(check) => check.run(),
            XtaskCommand::Guests(guests) => guests.run(),
            XtaskCommand::Conformance(conformance) => conformance.run(),
            XtaskCommand::Simulate(simulate) => simulate.run(),
            XtaskCommand::Sqlite(sqlite) => sqlite.run(),
            XtaskCommand::Engine(engine) => engine.run(),
            XtaskCommand::Simulator(tool) => exec_simulator(tool.arguments),
            XtaskCommand::Tool(_) => exec_tools(),
        }
    }
}

/// Replaces this process with `xtask-tools`, with the same arguments.
fn exec_tools() -> Result<()> {
    let program = step::build_for_tests("xtask-tools")?;
    let error = Command::new(&program).args(std::env::args_os().skip(1)).exec();
    Err(error).with_context(|| format!("cannot run {}", program.display()))
}

/// Builds the guests and the binary under test, and replaces this process with the simulator.
fn exec_simulator(arguments: Vec<OsString>) -> Result<()> {
    let has_option =
        |name: &str| arguments.iter().any(|argument| argument.to_string_lossy().starts_with(name));
    if !has_option("--help") && !has_option("-h") {
        guests::build_rust(&wasm_target::ensure()?)?;
        if !has_option("--binary") {
            step::build_for_tests("shardloom")?;
        }
    }
    let program = step::build_for_tests("simulator")?;
    let error = Command::new(&program).args(arguments).exec();
    Err(error).with_context(|| format!("cannot run {}", program.display()))
}

/// Prints a command's error, if any, and returns its exit code.
pub fn exit_code(result: Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::wasm_target::repository;

    #[test]
    fn guide_lists_every_command() {
        let guide = std::fs::read_to_string(repository().join("CONTRIBUTING.md")).unwrap();
        for name in Xtask::command().get_subcommands().map(clap::Command::get_name) {
            assert!(guide.contains(&format!("`cargo xtask {name}")), "CONTRIBUTING.md does not name {name}");
        }
    }

    #[test]
    fn help_flag_reaches_the_tools() {
        let xtask = Xtask::try_parse_from(["xtask", "faults", "--help"]).unwrap();
        assert!(matches!(xtask.command, XtaskCommand::Tool(_)));
    }
}
