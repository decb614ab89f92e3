//! `shardloom health`: checks whether the local node is ready. It is meant for containers, which have no
//! other program to probe with.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use serde_json::json;
use shardloom::config::Listen;
use shardloom_api::health::READYZ;
use shardloom_cli::Global;

use super::node::read_file;

/// Check whether the local node is ready.
///
/// Exits with 0 if the node is ready and 1 otherwise. No token is required.
///
/// Without `--server`, the command connects to the address in the node's environment or configuration file,
/// and does not verify the node's certificate.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom health")]
pub(super) struct Health {
    /// HTTP address of the node [default: 127.0.0.1:7080]
    #[arg(long, env = "SHARDLOOM_HTTP", value_name = "ADDR")]
    http: Option<SocketAddr>,
    /// Configuration file of the node.
    #[arg(long, env = "SHARDLOOM_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Health {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.local_client(local_address(self.listen_address()?))?;
        let server = client.servers().join(", ");
        ensure!(
            client.passes_check(&READYZ),
            "{server} is not ready or is unreachable: check the node's log"
        );
        global.output().print(&json!({ "ready": true }), || "ready".to_owned())
    }

    fn listen_address(&self) -> anyhow::Result<SocketAddr> {
        let (None, Some(path)) = (self.http, &self.config) else {
            return Ok(self.http.unwrap_or(Listen::default().http));
        };
        let listen = read_file(path)?.remove("listen").map(|listen| listen.try_into::<Listen>()).transpose();
        Ok(listen.with_context(|| path.display().to_string())?.unwrap_or_default().http)
    }
}

/// Returns the address at which a node that listens on `listen` is reachable from its own machine. The kernel
/// may support only IPv4 or only IPv6.
fn local_address(listen: SocketAddr) -> SocketAddr {
    if !listen.ip().is_unspecified() {
        return listen;
    }
    let with_port = |ip: IpAddr| SocketAddr::new(ip, listen.port());
    let (v4, v6) = (with_port(Ipv4Addr::LOCALHOST.into()), with_port(Ipv6Addr::LOCALHOST.into()));
    if listen.is_ipv6() && TcpStream::connect(v6).is_ok() { v6 } else { v4 }
}
