//! `shardloom token`: manages join tokens and API tokens.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use shardloom_api::access::{self, AccessToken, Bounds, NewAccessToken, NewJoinToken};
use shardloom_control::{TokenRole, WorkloadPattern};

use crate::client::SHORT_TIMEOUT;
use crate::duration::Lifetime;
use crate::global::Global;
use crate::output::print_stderr;
use crate::table::{Align, Table};

/// Manage join tokens and API tokens.
///
/// A join token lets a node join the cluster. An API token authenticates a user or a program.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom token create
  shardloom token create --role deployer --name ci --workload shop --workload 'preview-*' --expires-in 90d
  shardloom token list
  shardloom token revoke ci")]
pub struct Token {
    #[command(subcommand)]
    action: TokenAction,
}

#[derive(Subcommand)]
enum TokenAction {
    /// Create a join token or an API token.
    ///
    /// Without `--role`, creates a single-use join token. It admits one node and must be used before it
    /// expires. With `--role` and `--name`, creates an API token that is valid until it expires or is
    /// revoked.
    ///
    /// The command prints only the token. The token cannot be shown again.
    #[command(after_help = "Examples:
  shardloom node --data d2 --http 127.0.0.1:7090 --peer 127.0.0.1:7091 --gossip 127.0.0.1:7092 \\
      --join 127.0.0.1:7081 --token \"$(shardloom token create)\"
  shardloom token create --role reader --name dashboard
  SHARDLOOM_ADMIN_TOKEN=$(shardloom token create --role deployer --name ci) shardloom deploy words.wasm --name words")]
    Create {
        /// Token lifetime, such as `90d`, `12h` or a number of seconds.
        ///
        /// API tokens do not expire by default. The default lifetime of a join token is the node's
        /// `timings.token_ms` setting, which defaults to 900 seconds. A join token is valid for at most one
        /// day.
        #[arg(long, value_name = "TIME", conflicts_with = "data")]
        expires_in: Option<Lifetime>,
        /// Role of the API token: `caller`, `reader`, `deployer` or `admin`.
        ///
        /// A `caller` can call workloads that require a token. A `reader` can view the cluster. A `deployer`
        /// can do both, and can upload components, deploy and undeploy workloads, and set the weigher. An
        /// `admin` can do everything.
        #[arg(long, requires = "name")]
        role: Option<TokenRole>,
        /// Name of the API token, shown in `shardloom token list` and the audit log.
        #[arg(long, requires = "role")]
        name: Option<String>,
        /// Restrict the API token to this workload. Can be repeated.
        ///
        /// A trailing `*` matches a name prefix, as in `preview-*`. A pattern applies to the default
        /// environment, unless it names another, as in `shop*@staging`, or all, as in `shop*@*`. A restricted
        /// token has no access to the rest of the cluster. By default, a token applies to the whole cluster.
        #[arg(long, requires = "role", conflicts_with = "data", value_name = "NAME")]
        workload: Vec<WorkloadPattern>,
        /// Create the token offline, in the data directory of a stopped node.
        ///
        /// The token becomes valid when the node restarts. Use this if all admin tokens are lost.
        #[arg(long, requires = "role", value_name = "DIR")]
        data: Option<PathBuf>,
    },
    /// List API tokens.
    ///
    /// The cluster does not store token secrets, so they are not shown.
    #[command(after_help = "Example:
  shardloom token list --json")]
    List,
    /// Revoke an API token.
    #[command(after_help = "Example:
  shardloom token revoke ci")]
    Revoke {
        /// Token name.
        name: String,
    },
}

/// A token that a stopped node will create at its next start.
#[derive(Debug)]
pub struct OfflineToken<'a> {
    /// The node's data directory.
    pub data: &'a Path,
    pub name: &'a str,
    pub role: TokenRole,
}

impl Token {
    /// Returns the token to store in a stopped node's data directory, if one was requested. Only the node
    /// binary can store it.
    pub fn offline_token(&self) -> Option<OfflineToken<'_>> {
        match &self.action {
            TokenAction::Create { role: Some(role), name: Some(name), data: Some(data), .. } => {
                Some(OfflineToken { data, name, role: *role })
            }
            _ => None,
        }
    }

    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let (json, token) = match self.action {
            TokenAction::Create { role: Some(role), name, workload, expires_in, .. } => {
                let request = NewAccessToken {
                    name: name.unwrap_or_default(),
                    role: role.name().into(),
                    workloads: workload.into_iter().collect(),
                    expires_in_s: expires_in.map(|lifetime| lifetime.seconds),
                };
                let response = client.request(&access::CREATE, "", &(), &request, SHORT_TIMEOUT)?;
                (response.json, response.value.token)
            }
            TokenAction::Create { expires_in, .. } => {
                let request = NewJoinToken { expires_in_s: expires_in.map(|lifetime| lifetime.seconds) };
                let response = client.request(&access::JOIN_TOKEN, "", &(), &request, SHORT_TIMEOUT)?;
                (response.json, response.value.token)
            }
            TokenAction::List => {
                let tokens = client.read(&access::LIST)?;
                return global.output().print(&tokens.json, || table(tokens.value));
            }
            TokenAction::Revoke { name } => {
                let revoked = client.read_resource(&access::REVOKE, &name)?;
                return global.output().print(&revoked.json, || format!("revoked token {name}"));
            }
        };
        global.output().print(&json, || token)
    }
}

impl OfflineToken<'_> {
    /// Prints the token's secret. Call this after the token has been stored.
    pub fn print(&self, global: &Global, secret: String) -> anyhow::Result<()> {
        print_stderr("the token becomes valid when the node restarts");
        let json = json!({ "name": self.name, "role": self.role.name(), "token": secret });
        global.output().print(&json, || secret)
    }
}

fn table(tokens: Vec<AccessToken>) -> String {
    let heads = ["NAME", "ROLE", "WORKLOADS", "CREATED", "EXPIRES"];
    let mut table = Table::new(&heads.map(|head| (head, Align::Left)));
    for AccessToken { name, role, bounds: Bounds { workloads, expires_at, .. }, since } in tokens {
        let workloads = match workloads.is_empty() {
            true => "all".to_owned(),
            false => workloads.into_iter().collect::<Vec<String>>().join(" "),
        };
        table.row([
            name,
            role.to_string(),
            workloads,
            since.display(),
            expires_at.unwrap_or_else(|| "-".into()),
        ]);
    }
    table.to_string()
}
