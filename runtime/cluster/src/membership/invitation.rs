//! Join token creation.

use std::time::Duration;

use shardloom_control::operations::CreateToken;
use shardloom_control::{Author, ControlCommand};
use shardloom_protocol::digest::Digest;
use shardloom_transport::{JoinToken, pem_fingerprint};

use super::admission::{JoinTokenTracker, TOKEN_TTL_MAX, TOKENS_MAX};
use crate::clock;
use crate::control_log::writer::{ControlWriter, WriteError};
use crate::raft::SharedAppliedState;

/// An error creating a join token.
#[derive(Debug, thiserror::Error)]
pub enum CreateTokenError {
    #[error("a join token's lifetime must be between 1 second and {} hours", TOKEN_TTL_MAX.as_secs() / 3600)]
    InvalidTtl,
    #[error(
        "the limit of {TOKENS_MAX} unused join tokens has been reached: wait until some are used or expire"
    )]
    TooMany,
    #[error("cannot create the token: {0}")]
    Create(String),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Creates a join token that is valid for `lifetime`, in whole seconds. Only the digest of its secret is
/// stored.
pub(crate) async fn create_join_token(
    writer: &ControlWriter,
    applied: &SharedAppliedState,
    tokens: &JoinTokenTracker,
    author: Author,
    lifetime: Duration,
) -> Result<JoinToken, CreateTokenError> {
    let create_error = |error: &dyn std::fmt::Display| CreateTokenError::Create(error.to_string());
    if lifetime > TOKEN_TTL_MAX || lifetime < Duration::from_secs(1) {
        return Err(CreateTokenError::InvalidTtl);
    }
    let life_s = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
    let token = {
        let applied = applied.read();
        let state = applied
            .control
            .as_ref()
            .ok_or_else(|| create_error(&"the cluster has not been bootstrapped yet"))?;
        if state.tokens.len() >= TOKENS_MAX {
            return Err(CreateTokenError::TooMany);
        }
        let pin = pem_fingerprint(state.ca_certificate()).map_err(|error| create_error(&error))?;
        JoinToken::for_authority(state.founding.cluster, pin).map_err(|error| create_error(&error))?
    };
    let digest = Digest(token.secret_hash());
    tokens.record_own(digest, Duration::from_secs(life_s.into()), clock::now());
    let command = ControlCommand::CreateToken(CreateToken { token: digest, life_s });
    writer.write(command.by(author)).await?.outcome.map_err(|rejection| create_error(&rejection))?;
    Ok(token)
}
