//! The CLI, with one file per command. Commands reach a cluster only through the HTTP API in `shardloom-api`.
//!
//! The commands that run a node or access its disk are in `runtime/node/src/commands`. The `shardloom` binary
//! includes both sets.
//!
//! - [`client`]: typed API requests; [`client_error`]: request errors, with suggested fixes.
//! - [`output`], [`terminal`], [`progress`]: human-readable and machine-readable output.
//! - [`credentials`]: the user's saved tokens.
//! - [`descriptors`]: the process's limit on open files and sockets.

// These macros panic if the reader has closed the pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod agents;
mod audit;
mod backup;
mod backup_dir;
mod backup_messages;
mod bars;
mod bench;
mod build;
mod call;
mod certificates;
pub mod client;
pub mod client_error;
mod completion;
mod contents;
pub mod credentials;
mod deploy;
mod deploy_options;
pub mod descriptors;
mod differences;
mod endpoints;
mod erase;
mod events;
mod global;
mod inspect;
mod lifetime;
mod login;
mod logs;
mod manifest;
pub mod members;
mod messages;
mod moves;
mod new;
mod node_selector;
mod nodes;
mod objects;
mod operation_client;
mod operations;
pub mod output;
mod plain_http;
mod plan;
pub mod progress;
mod project;
mod promote;
mod prompt;
mod query;
mod rebalance;
mod refresh;
pub mod repair;
mod request;
mod restore;
mod restore_config;
mod restore_full;
mod restore_object;
mod restore_partial;
mod restore_steps;
mod restore_versions;
mod rollback;
mod row_pattern;
mod secrets;
mod send;
mod settings;
mod shard_work;
mod shards;
mod slow_request;
mod source;
mod state;
mod status;
mod step_down;
mod table;
pub mod terminal;
mod terms;
mod test_host;
mod timeout;
mod timers;
mod to_objects;
mod to_objects_plan;
pub mod token;
mod undeploy;
mod waiting;
pub mod watch;
mod weigher;
mod why;
mod workloads;

use clap::Subcommand;

pub use global::Global;

/// A command of a cluster's users and operators.
#[derive(Subcommand)]
pub enum Command {
    New(new::New),
    Build(build::Build),
    #[command(name = "test-host", alias = "world")]
    World(test_host::TestHostCommand),
    Deploy(deploy::Deploy),
    Promote(promote::Promote),
    Rollback(rollback::Rollback),
    Undeploy(undeploy::Undeploy),
    Call(call::Call),
    Send(send::SendMessage),
    Bench(bench::Bench),
    Status(status::Status),
    Nodes(nodes::Nodes),
    Shards(shards::Shards),
    Why(why::Why),
    Endpoints(endpoints::Endpoints),
    Workloads(workloads::Workloads),
    Objects(objects::Objects),
    State(state::State),
    #[command(name = "query", alias = "ask")]
    Ask(query::Query),
    Erase(erase::Erase),
    ToObjects(to_objects::ToObjects),
    Timers(timers::Timers),
    Messages(messages::Messages),
    Pause(timers::Pause),
    Resume(timers::Resume),
    Inspect(inspect::Inspect),
    Logs(logs::Logs),
    Events(events::Events),
    Audit(audit::Audit),
    Weigher(weigher::Weigher),
    Plan(plan::Plan),
    Rebalance(rebalance::Rebalance),
    Settings(settings::Settings),
    Secrets(secrets::Secrets),
    StepDown(step_down::StepDown),
    Certificates(certificates::Certificates),
    Token(token::Token),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Operations(operations::Operations),
    Login(login::Login),
    Completion(completion::Completion),
}

impl Command {
    /// Runs the command. An error means that it failed or only partly completed, and tells the user what to
    /// do.
    pub fn run(self, global: &Global) -> anyhow::Result<()> {
        match self {
            Command::New(new) => new.run(global),
            Command::Build(build) => build.run(global),
            Command::World(world) => world.run(),
            Command::Deploy(deploy) => deploy.run(global),
            Command::Promote(promote) => promote.run(global),
            Command::Rollback(rollback) => rollback.run(global),
            Command::Undeploy(undeploy) => undeploy.run(global),
            Command::Call(call) => call.run(global),
            Command::Send(send) => send.run(global),
            Command::Bench(bench) => bench.run(global),
            Command::Status(status) => status.run(global),
            Command::Nodes(nodes) => nodes.run(global),
            Command::Shards(shards) => shards.run(global),
            Command::Why(why) => why.run(global),
            Command::Endpoints(endpoints) => endpoints.run(global),
            Command::Workloads(workloads) => workloads.run(global),
            Command::Objects(objects) => objects.run(global),
            Command::State(state) => state.run(global),
            Command::Ask(ask) => ask.run(global),
            Command::Erase(erase) => erase.run(global),
            Command::ToObjects(to_objects) => to_objects.run(global),
            Command::Timers(timers) => timers.run(global),
            Command::Messages(messages) => messages.run(global),
            Command::Pause(pause) => pause.run(global),
            Command::Resume(resume) => resume.run(global),
            Command::Inspect(inspect) => inspect.run(global),
            Command::Logs(logs) => logs.run(global),
            Command::Events(events) => events.run(global),
            Command::Audit(audit) => audit.run(global),
            Command::Weigher(weigher) => weigher.run(global),
            Command::Plan(plan) => plan.run(global),
            Command::Rebalance(rebalance) => rebalance.run(global),
            Command::Settings(settings) => settings.run(global),
            Command::Secrets(secrets) => secrets.run(global),
            Command::StepDown(step_down) => step_down.run(global),
            Command::Certificates(certificates) => certificates.run(global),
            Command::Token(token) => token.run(global),
            Command::Backup(backup) => backup.run(global),
            Command::Restore(restore) => restore.run(global),
            Command::Operations(operations) => operations.run(global),
            Command::Login(login) => login.run(global),
            Command::Completion(completion) => completion.run(global),
        }
    }
}
