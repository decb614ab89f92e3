//! The program `shardloom`: the commands of `shardloom-cli`, and those that run a node or work on its disk.

mod dev;
mod dev_home;
mod health;
mod node;
mod node_config;
mod node_environment;
mod repair;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use shardloom_cli::{Command as Client, Global, client_error, output, screen};
use shardloom_cluster::ClusterError;

use crate::operate::rescue_token;

/// A cluster runtime whose shards run WebAssembly components.
#[derive(Parser)]
#[command(name = "shardloom", version, max_term_width = 110, propagate_version = true)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Dev(dev::Dev),
    Node(node::Node),
    Health(health::Health),
    #[command(flatten)]
    Client(Box<Client>),
    Repair(repair::Repair),
    /// Compiles one component in a bounded child of a node.
    #[command(name = "__compile", hide = true)]
    Compile,
}

/// Runs the command line that this process was started with.
pub fn run() -> ExitCode {
    screen::look();
    let Cli { global, command } = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return refused(&error),
    };
    let is_json = global.output().is_json();
    let done = match command {
        Command::Dev(dev) => dev.run(&global),
        Command::Node(node) => node.run(&global),
        Command::Health(health) => health.run(&global),
        Command::Repair(repair) => repair.run(&global),
        Command::Client(command) => run_client(*command, &global),
        Command::Compile => return shardloom_host::compile_child_main(),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::reader_left(&error) => ExitCode::SUCCESS,
        Err(error) => {
            output::say_last(match is_json {
                true => client_error::as_json(&error).to_string(),
                false => format!("shardloom: {error:#}"),
            });
            exit_code(&error)
        }
    }
}

/// Shows the help that was asked for, or says what is wrong with the command line: as JSON where that was
/// asked for.
fn refused(error: &clap::Error) -> ExitCode {
    if error.use_stderr() && std::env::args_os().any(|word| word == "--json") {
        let words = error.render().to_string();
        let words = words.trim_start_matches("error: ").trim_end();
        output::say_last(serde_json::json!({ "error": words, "code": "usage" }).to_string());
    } else {
        // Whoever asked may have left.
        let _ = error.print();
    }
    u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}

fn run_client(command: Client, global: &Global) -> anyhow::Result<()> {
    if let Client::Token(token) = &command
        && let Some(wanted) = token.left_behind()
    {
        let secret = rescue_token::leave(wanted.data, wanted.name, wanted.role)?;
        return wanted.print(global, secret);
    }
    command.run(global)
}

/// What the process says of its end: a node that failed on its disk has codes of its own.
fn exit_code(error: &anyhow::Error) -> ExitCode {
    let code = error.chain().find_map(|cause| Some(cause.downcast_ref::<ClusterError>()?.exit_code()));
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_shows_an_example() {
        fn check(command: &clap::Command, path: &str) {
            for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
                let path = format!("{path} {}", child.get_name());
                let example = child.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(example.contains(&path), "`{path} --help` shows no example of itself");
                assert!(child.get_about().is_some(), "`{path}` does not say what it does");
                check(child, &path);
            }
        }
        check(&Cli::command(), "shardloom");
    }

    #[test]
    fn a_node_is_run_by_flags_and_managed_by_subcommands() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        assert!(parse("shardloom node --data d --bootstrap").is_ok());
        assert!(parse("shardloom node drain 00000000000000a1 --server http://a:1,http://b:2").is_ok());
        assert!(parse("shardloom --json node remove 00000000000000a1 --force").is_ok());
        assert!(parse("shardloom node --data d drain 00000000000000a1").is_err());
    }
}
