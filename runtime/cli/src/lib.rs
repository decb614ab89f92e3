//! The CLI, with one file per command. Commands reach a cluster only through the HTTP API in `shardloom-api`.
//!
//! The commands that run a node, or work on its disk, are in `runtime/node/src/commands`; the program `shardloom` has both.
//!
//! - [`client`]: requests by the types of the API; [`client_error`] says what to do where they fail.
//! - [`output`], [`screen`], [`progress`]: what people and programs are shown.
//! - [`credentials`]: the user's own tokens. [`descriptors`]: how many files and sockets a process may have open.

// These macros panic where the reader has left.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod again;
pub mod agents;
mod ask;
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
mod holdup;
mod inspect;
mod lifetime;
mod login;
mod logs;
mod manifest;
pub mod members;
mod messages;
mod moves;
mod new;
mod nodes;
mod objects;
mod operation_client;
mod operations;
mod outgoing;
pub mod output;
mod plain_http;
mod plan;
pub mod progress;
mod project;
mod promote;
mod question;
mod rebalance;
pub mod repair;
mod restore;
mod restore_object;
mod restore_partial;
mod restore_rest;
mod restore_steps;
mod restore_versions;
mod restore_whole;
mod rollback;
mod row_pattern;
pub mod screen;
mod secrets;
mod send;
mod settings;
mod shard_work;
mod shards;
mod source;
mod state;
mod status;
mod step_down;
mod table;
mod terms;
mod timeout;
mod timers;
mod to_objects;
mod to_objects_plan;
pub mod token;
mod undeploy;
mod waiting;
pub mod watch;
mod weigher;
mod which_node;
mod why;
mod workloads;
mod world;

use clap::Subcommand;

pub use global::Global;

/// A command of a cluster's users and operators.
#[derive(Subcommand)]
#[expect(missing_docs, reason = "each command says what it is for, in its help")]
pub enum Command {
    New(new::New),
    Build(build::Build),
    #[command(name = "test-host", alias = "world")]
    World(world::World),
    Deploy(deploy::Deploy),
    Promote(promote::Promote),
    Rollback(rollback::Rollback),
    Undeploy(undeploy::Undeploy),
    Call(call::Call),
    Send(send::Send),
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
    Ask(ask::Ask),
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
    /// Carries it out.
    ///
    /// # Errors
    /// It was not carried out, or not whole; the error says what to do.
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
