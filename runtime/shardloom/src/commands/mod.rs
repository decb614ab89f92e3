//! The command line: the commands of `shardloom-cli`, and the commands that run a node or operate on
//! its disk.

mod dev;
mod dev_cluster;
mod dev_home;
mod dev_members;
mod health;
mod help;
mod node;
mod node_config;
mod node_environment;
mod repair;
mod salvage;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use shardloom_cli::sdk_files::{self, FileSet, SdkFile};
use shardloom_cli::{Command as Client, Global, client_error, output, terminal};
use shardloom_cluster::ClusterError;
use shardloom_node::admin::access::rescue_token;
use shardloom_store::EXIT_DAMAGED;

static SDK_FILES: &[SdkFile] = include!(concat!(env!("OUT_DIR"), "/sdk_files.rs"));

/// The package version, followed by the commit if the build script found one.
const VERSION: &str = env!("VERSION_WITH_COMMIT");

/// A cluster runtime for replicated, stateful WebAssembly objects.
#[derive(Parser)]
#[command(name = "shardloom", version = VERSION, max_term_width = 110, propagate_version = true)]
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
    Salvage(salvage::Salvage),
    /// Compiles one component in a bounded child of a node.
    #[command(name = "__compile", hide = true)]
    Compile,
}

/// Runs the command line that this process was started with.
pub(crate) fn run() -> ExitCode {
    terminal::detect();
    let Cli { global, command } = match parse() {
        Ok(cli) => cli,
        Err(error) => return report_parse_error(&error),
    };
    global.apply_to_hints();
    let is_json = global.output().is_json();
    let result = match command {
        Command::Compile => return shardloom_host::compile_child_main(),
        _ if let Err(error) = sdk_files::provide(SDK_FILES) => Err(error),
        Command::Dev(dev) => dev.run(&global),
        Command::Node(node) => node.run(&global),
        Command::Health(health) => health.run(&global),
        Command::Repair(repair) => repair.run(&global),
        Command::Salvage(salvage) => salvage.run(&global),
        Command::Client(command) => run_client(*command, &global),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let code = exit_code(&error);
            output::print_final(match is_json {
                true => client_error::as_json(&error).to_string(),
                false if code == ExitCode::from(EXIT_DAMAGED) => {
                    format!("shardloom: {error:#}. {}", salvage::ADVICE)
                }
                false => format!("shardloom: {error:#}"),
            });
            code
        }
    }
}

/// Returns the command line definition, with commands grouped by task in the top-level help.
fn definition() -> clap::Command {
    help::with_groups(Cli::command())
}

fn parse() -> Result<Cli, clap::Error> {
    let mut matches = definition().try_get_matches()?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut definition()))
}

/// Prints the requested help or the usage error. The error is JSON if `--json` was given.
fn report_parse_error(error: &clap::Error) -> ExitCode {
    if error.use_stderr() && std::env::args_os().any(|arg| arg == "--json") {
        let message = error.render().to_string();
        let message = message.trim_start_matches("error: ").trim_end();
        output::print_final(serde_json::json!({ "error": message, "code": "usage" }).to_string());
    } else {
        // The reader may have closed the pipe.
        let _ = error.print();
    }
    u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}

fn run_client(command: Client, global: &Global) -> anyhow::Result<()> {
    if let Client::Token(token) = &command
        && let Some(request) = token.offline_token()
    {
        let secret = rescue_token::write_pending(request.data, request.name, request.role)?;
        return request.print(global, secret);
    }
    command.run(global)
}

/// Returns the process's exit code for an error. A node's disk failures have their own codes.
fn exit_code(error: &anyhow::Error) -> ExitCode {
    let code = error.chain().find_map(|cause| Some(cause.downcast_ref::<ClusterError>()?.exit_code()));
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_well_formed() {
        definition().debug_assert();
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
    fn world_runs_the_test_host() {
        let matches = |name| definition().try_get_matches_from(["shardloom", name, "project"]).unwrap();
        assert_eq!(matches("world"), matches("test-host"));
    }

    #[test]
    fn node_flags_exclude_subcommands() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        assert!(parse("shardloom node --data d --bootstrap").is_ok());
        assert!(parse("shardloom node drain 00000000000000a1 --server http://a:1,http://b:2").is_ok());
        assert!(parse("shardloom --json node remove 00000000000000a1 --force").is_ok());
        assert!(parse("shardloom node --data d drain 00000000000000a1").is_err());
    }
}
