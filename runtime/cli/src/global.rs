//! The options common to all commands, and the clients created from them.

use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use clap::builder::TypedValueParser;
use shardloom_api::text::trim_token;
use shardloom_sharding::ids::ClusterId;

use crate::client::{Client, ClientError};
use crate::hints::{self, TargetFlag};
use crate::output::Output;
use crate::plain_http::PlainHttp;
use crate::token_file::read_token_file;

/// The URL of a node that was started without flags.
const SERVER_DEFAULT: &str = "http://127.0.0.1:7080";
/// The socket address of that node.
const ADDRESS_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7080);

/// Options accepted by every command.
#[derive(Args)]
pub struct Global {
    /// Comma-separated node URLs. If a node is unavailable, the next one is tried.
    #[arg(long, global = true, env = "SHARDLOOM_SERVER", value_delimiter = ',', value_name = "URL",
          default_value = SERVER_DEFAULT, help_heading = "Global options")]
    server: Vec<String>,
    /// Use only nodes of the cluster with this ID, as `shardloom status` shows it. Defaults to the cluster of
    /// the first URL in `--server`.
    #[arg(
        long = "cluster-id",
        global = true,
        env = "SHARDLOOM_CLUSTER_ID",
        value_name = "ID",
        help_heading = "Global options"
    )]
    cluster_id: Option<ClusterId>,
    /// Trust only the certificates in this PEM file for HTTPS.
    #[arg(
        long,
        global = true,
        env = "SHARDLOOM_CA_CERT",
        value_name = "FILE",
        help_heading = "Global options"
    )]
    pub(crate) ca_cert: Option<PathBuf>,
    /// Allow sending a token to another machine over plain HTTP. Use only on a trusted network.
    #[arg(
        long,
        global = true,
        env = "SHARDLOOM_PLAIN_HTTP",
        value_parser = clap::builder::FalseyValueParser::new(),
        help_heading = "Global options"
    )]
    plain_http: bool,
    /// Print JSON instead of text.
    #[arg(long, global = true, help_heading = "Global options")]
    json: bool,
    /// The definition of the whole command line. The flag's value is ignored.
    #[arg(long, hide = true, default_value = "", value_parser = DefinitionParser)]
    pub(crate) definition: CliDefinition,
}

impl Global {
    /// Returns a client for the target cluster.
    ///
    /// The admin token comes from the environment, never from a flag, because command-line arguments are
    /// visible to all users.
    pub fn client(&self) -> Result<Client, ClientError> {
        Ok(self.client_without_fallback()?.with_fallback_nodes())
    }

    /// Returns a client that uses only the specified servers, and no other nodes of their cluster.
    pub fn client_without_fallback(&self) -> Result<Client, ClientError> {
        let token = std::env::var("SHARDLOOM_ADMIN_TOKEN").ok().filter(|token| !token.is_empty());
        Ok(self.client_with_token(token.as_deref().map(trim_token))?.identified_by_token())
    }

    /// Returns a client that uses `token`, or else the token in the user's credentials.
    pub(crate) fn client_with_token(&self, token: Option<String>) -> Result<Client, ClientError> {
        let plain_http = if self.plain_http { PlainHttp::Allowed } else { PlainHttp::LoopbackOnly };
        let cluster = self.cluster_id.map(|id| id.to_string());
        Ok(self.client_at(ADDRESS_DEFAULT, token)?.plain_http(plain_http).in_cluster(cluster))
    }

    /// Returns a client for the specified servers or, if none were specified, for the local node at `local`.
    fn client_at(&self, local: SocketAddr, token: Option<String>) -> Result<Client, ClientError> {
        match self.server == [SERVER_DEFAULT] {
            true => Client::for_local_node(local, token, self.ca_cert.as_deref()),
            false => Client::open(&self.server, token, self.ca_cert.as_deref()),
        }
    }

    /// Like `client_at`, without an explicit token. For public endpoints.
    pub fn local_client(&self, local: SocketAddr) -> Result<Client, ClientError> {
        self.client_at(local, None)
    }

    /// Returns a client for calls. It uses the token in `token_file`, or else the same token as
    /// [`Global::client`].
    pub(crate) fn caller_client(&self, token_file: Option<&Path>) -> anyhow::Result<Client> {
        let Some(path) = token_file else { return Ok(self.client()?) };
        Ok(self.client_with_token(Some(read_token_file(path)?))?.with_fallback_nodes())
    }

    /// Returns a client for one node, without an explicit token. For public endpoints.
    pub fn client_for_server(&self, server: &str) -> Result<Client, ClientError> {
        Client::open(&[server.to_owned()], None, self.ca_cert.as_deref())
    }

    /// Makes the commands in this process's hints reach the same cluster.
    pub fn apply_to_hints(&self) {
        let env = |name| std::env::var(name).ok();
        let flag = |name, variable, value: Option<String>| {
            value.map(|value| TargetFlag {
                name,
                is_inherited: env(variable).as_ref() == Some(&value),
                value,
            })
        };
        let servers = self.server.join(",");
        let is_default = servers == SERVER_DEFAULT && env("SHARDLOOM_SERVER").is_none();
        let flags = [
            flag("--server", "SHARDLOOM_SERVER", (!is_default).then_some(servers)),
            flag("--cluster-id", "SHARDLOOM_CLUSTER_ID", self.cluster_id.map(|id| id.to_string())),
            flag(
                "--ca-cert",
                "SHARDLOOM_CA_CERT",
                self.ca_cert.as_ref().map(|path| path.display().to_string()),
            ),
            self.plain_http.then(|| TargetFlag {
                name: "--plain-http",
                value: String::new(),
                is_inherited: env("SHARDLOOM_PLAIN_HTTP").is_some(),
            }),
        ];
        hints::set_target(flags.into_iter().flatten().collect());
    }

    /// Returns the writer for command results.
    pub fn output(&self) -> Output {
        Output::new(self.json)
    }
}

/// The definition of the whole CLI, including the commands that other crates add.
///
/// Only the parser has the definition, and it passes it to value parsers. So it is captured as the default
/// value of a hidden flag.
#[derive(Clone)]
pub(crate) struct CliDefinition(pub(crate) Arc<clap::Command>);

/// A value parser that ignores its input and returns the enclosing command's definition.
#[derive(Clone)]
struct DefinitionParser;

impl TypedValueParser for DefinitionParser {
    type Value = CliDefinition;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        _: &OsStr,
    ) -> Result<CliDefinition, clap::Error> {
        Ok(CliDefinition(Arc::new(command.clone())))
    }
}
