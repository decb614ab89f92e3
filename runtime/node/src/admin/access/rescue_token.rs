//! Creates an API token through a stopped node. If all other tokens are lost, write access to a node's data
//! directory is enough to regain control of the cluster.
//!
//! The pending token is stored, without its secret, in a file next to the logs until the node has written it
//! to the control log.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shardloom::access::{ClusterAction, Identity, check_access, token_secret};
use shardloom::cluster::control_log::ControlError;
use shardloom_control::operations::CreateAccessToken;
use shardloom_control::{ControlCommand, TokenRole};
use shardloom_protocol::digest::Digest;
use shardloom_store::DataDir;
use tokio::time::sleep;

use crate::server::NodeServer;

/// Name of the pending token's file in the data directory.
const PENDING_FILE: &str = "access.new";
/// A file that exists in the data directory of every cluster member.
const IDENTITY_FILE: &str = "gossip.db";
/// Delay between attempts to write the token, long enough for an election to finish.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
struct PendingToken {
    name: String,
    role: String,
    digest: Digest,
}

/// Stores a token that the stopped node will create at its next start, and returns its secret. Fails if
/// `data` is not a member's data directory or is in use.
pub fn write_pending(data: &Path, name: &str, role: TokenRole) -> anyhow::Result<String> {
    if !data.join(IDENTITY_FILE).exists() {
        bail!("{} is not the data directory of a cluster member", data.display());
    }
    let dir = DataDir::open(data).context(
        "cannot open the data directory (stop the node first, or omit --data to create the token on the \
         running node)",
    )?;
    let secret = token_secret::generate().context("failed to generate a random token")?;
    let digest = Digest(Sha256::digest(&secret).into());
    let pending = PendingToken { name: name.to_owned(), role: role.name().to_owned(), digest };
    dir.write_private(PENDING_FILE, &serde_json::to_vec(&pending)?)?;
    Ok(secret)
}

/// Creates the pending token, if there is one. Retries while there is no leader.
///
/// # Cancel safety
/// If cancelled, the token either was created or will be at the next start.
pub(crate) async fn create_pending(server: &NodeServer, data: &Path) {
    let file = data.join(PENDING_FILE);
    let pending: PendingToken = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        result => {
            match result.map_err(anyhow::Error::from).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
                Ok(pending) => pending,
                Err(error) => {
                    return tracing::error!(file = %file.display(), %error, "cannot read recovery token file");
                }
            }
        }
    };
    let PendingToken { name, role, digest } = pending;
    let Ok(role) = role.parse::<TokenRole>() else {
        return tracing::error!(file = %file.display(), role, "cannot create recovery token: unknown role");
    };
    let view = server.cluster.view();
    let authorization =
        check_access(&Identity::Node(view.this_node), ClusterAction::CreateRescueToken, &view.access);
    let authorization = authorization.expect("nodes may create recovery tokens");
    loop {
        let command =
            ControlCommand::CreateAccessToken(CreateAccessToken { name: name.clone(), role, digest });
        match server.cluster.write(&authorization, command).await {
            Ok(_) => {
                tracing::info!(name, %role, "created the recovery token requested while the node was stopped")
            }
            Err(ControlError::Rejected(why)) => {
                tracing::error!(name, %role, %why, "the cluster rejected the recovery token");
            }
            Err(error) => {
                tracing::warn!(name, %error, "failed to create the recovery token; retrying");
                sleep(RETRY_DELAY).await;
                // The write may have succeeded even though its reply was lost.
                if server.cluster.view().access.find_by_digest(&digest.0).is_none() {
                    continue;
                }
            }
        }
        if let Err(error) = fs::remove_file(&file) {
            tracing::warn!(file = %file.display(), %error, "failed to remove the recovery token file");
        }
        return;
    }
}
