//! `shardloom login`: saves a cluster's admin token for the current user.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use shardloom_api::credentials::Credentials;
use shardloom_api::status::STATUS;
use shardloom_api::text::{decode, trim_token};

use crate::global::Global;
use crate::token_file::{TOKEN_BYTES_MAX, read_token_file};
use crate::waiting::WaitReporter;

/// Save an admin token for later commands.
///
/// The `SHARDLOOM_ADMIN_TOKEN` environment variable takes precedence over the saved token.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom login --server https://node-1.example:7080 --token-file admin.token
  ssh node-1 sudo cat /var/lib/shardloom/admin.token | shardloom login --server https://node-1:7080")]
pub struct Login {
    /// Read the token from this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl Login {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let token = self.read_token()?;
        let client = global.client_with_token(Some(token.clone()))?;
        let status = client.read(&STATUS)?.value;

        let servers = client.cluster_servers(&status);
        let credentials = Credentials::for_current_user()?;
        credentials.save(&status.cluster_id, &servers, &token)?;
        let reply = serde_json::json!({
            "cluster_id": status.cluster_id, "servers": servers, "kept_in": credentials.path(),
        });
        global.output().print(&reply, || {
            format!(
                "logged in to cluster {}; token saved in {}",
                status.cluster_id,
                credentials.path().display()
            )
        })
    }

    fn read_token(&self) -> anyhow::Result<String> {
        let mut token = Vec::new();
        match &self.token_file {
            Some(path) => return read_token_file(path),
            None if std::io::stdin().is_terminal() => {
                let _ = write!(
                    io::stderr(),
                    "admin token (from admin.token in the first node's data directory): "
                );
                std::io::stdin().lock().read_until(b'\n', &mut token)?;
            }
            None => {
                let _wait = WaitReporter::new("reading the token from standard input");
                std::io::stdin().lock().take(TOKEN_BYTES_MAX).read_to_end(&mut token)?;
            }
        }
        let token = trim_token(&decode(&token).context("cannot read the token")?);
        if token.is_empty() {
            bail!("no token provided; use --token-file or pass the token on standard input");
        }
        Ok(token)
    }
}
