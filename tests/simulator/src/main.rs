//! `cargo xtask simulator`: runs real nodes and the real CLI under seeded faults, on a virtual clock.
//!
//! The program has three roles. `docs/design/simulator.md` describes the design.
//!
//! - [`sweep`] is the command. It starts one process per seed, each in a [`sandbox`].
//! - [`run`] is that process. It runs one of the [`scenarios`], and is itself simulated.
//! - [`compiler`] replaces the nodes' compiler process with a cache.

mod compiler;
mod faults;
mod nemesis;
mod plan;
mod probes;
mod report;
mod run;
mod sandbox;
mod scenarios;
mod sweep;

use std::process::ExitCode;

use clap::Parser;
use shardloom_preload::COMPILE_ARGUMENT;

fn main() -> ExitCode {
    let result = match std::env::args().nth(1).as_deref() {
        Some(COMPILE_ARGUMENT) => compiler::main(),
        Some(sandbox::RUN_ARGUMENT) => run::main(),
        _ => sweep::Sweep::parse().run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("simulator: {error:#}");
            ExitCode::FAILURE
        }
    }
}
