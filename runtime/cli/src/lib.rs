//! The command line: one command a file, each a plain HTTP client of a node. It knows the cluster by `shardloom-api` alone.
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
mod without_node;
mod workloads;
mod world;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use client::{Client, ClientError};
use credentials::bare_token;
use output::Output;
use plain_http::PlainHttp;

/// Where a node listens that was started without flags.
const SERVER_DEFAULT: &str = "http://127.0.0.1:7080";
/// The same as an address.
const ADDRESS_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7080);

/// What every command understands.
#[derive(Args)]
pub struct Global {
    /// One or several nodes; the next is tried when one refuses.
    #[arg(long, global = true, env = "SHARDLOOM_SERVER", value_delimiter = ',', value_name = "URL",
          default_value = SERVER_DEFAULT, help_heading = "Talking to a cluster")]
    server: Vec<String>,
    /// Trust the certificates in this PEM file, and no others, for https servers.
    #[arg(
        long,
        global = true,
        env = "SHARDLOOM_CA_CERT",
        value_name = "FILE",
        help_heading = "Talking to a cluster"
    )]
    ca_cert: Option<PathBuf>,
    /// Send the token over plain HTTP to other machines without a warning: the net between is to be trusted.
    #[arg(
        long,
        global = true,
        env = "SHARDLOOM_PLAIN_HTTP",
        value_parser = clap::builder::FalseyValueParser::new(),
        help_heading = "Talking to a cluster"
    )]
    plain_http: bool,
    /// Print JSON instead of text.
    #[arg(long, global = true, help_heading = "Talking to a cluster")]
    json: bool,
    /// The command line itself; whatever is given here is passed over.
    #[arg(long, hide = true, default_value = "", value_parser = completion::ReadDefinition)]
    definition: completion::Definition,
}

impl Global {
    /// A client of the cluster that is meant.
    ///
    /// The admin token comes from the environment, never from a flag: arguments are visible to everybody.
    ///
    /// # Errors
    /// Credentials or certificates cannot be read.
    pub fn client(&self) -> Result<Client, ClientError> {
        Ok(self.client_of_named()?.through_any())
    }

    /// A client of the servers that were named, and of no other node of their cluster.
    ///
    /// # Errors
    /// Credentials or certificates cannot be read.
    pub fn client_of_named(&self) -> Result<Client, ClientError> {
        let token = std::env::var("SHARDLOOM_ADMIN_TOKEN").ok().filter(|token| !token.is_empty());
        self.client_by(token.as_deref().map(bare_token))
    }

    /// A client with this token; without one, with that of the user's credentials.
    fn client_by(&self, token: Option<String>) -> Result<Client, ClientError> {
        let plain_http = if self.plain_http { PlainHttp::Allowed } else { PlainHttp::Told };
        Ok(self.client_at(ADDRESS_DEFAULT, token)?.plain_http(plain_http))
    }

    /// A client of the servers that were named; where none were, of the node at this address of this machine.
    fn client_at(&self, own: SocketAddr, token: Option<String>) -> Result<Client, ClientError> {
        match self.server == [SERVER_DEFAULT] {
            true => Client::of_own(own, token, self.ca_cert.as_deref()),
            false => Client::open(&self.server, token, self.ca_cert.as_deref()),
        }
    }

    /// The same for what everybody may ask.
    ///
    /// # Errors
    /// Credentials or certificates cannot be read.
    pub fn client_of_own(&self, own: SocketAddr) -> Result<Client, ClientError> {
        self.client_at(own, None)
    }

    /// A client for calls: with the token in this file, or with that of [`Global::client`].
    ///
    /// # Errors
    /// Token, credentials or certificates cannot be read.
    fn client_of_caller(&self, token_file: Option<&Path>) -> anyhow::Result<Client> {
        let Some(path) = token_file else { return Ok(self.client()?) };
        Ok(self.client_by(Some(login::token_in(path)?))?.through_any())
    }

    /// A client of one node, without a token: for what everybody may ask.
    ///
    /// # Errors
    /// Certificates cannot be read.
    pub fn client_of(&self, server: &str) -> Result<Client, ClientError> {
        Client::open(&[server.to_owned()], None, self.ca_cert.as_deref())
    }

    /// Where results go.
    pub fn output(&self) -> Output {
        Output::new(self.json)
    }
}

/// A command of a cluster's users and operators.
#[derive(Subcommand)]
#[expect(missing_docs, reason = "each command says what it is for, in its help")]
pub enum Command {
    New(new::New),
    Build(build::Build),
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
            Command::Login(login) => login.run(global),
            Command::Completion(completion) => completion.run(global),
        }
    }
}
