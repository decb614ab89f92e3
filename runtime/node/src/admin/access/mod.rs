//! `/v1/admin/access`: API tokens and their roles.

pub(crate) mod expired_tokens;
pub mod rescue_token;

use std::sync::Arc;
use std::time::Duration;

use shardloom::access::{AuthorizedAction, token_secret};
use shardloom::problem::{Code, Problem};
use shardloom_api::access::{AccessSecret, AccessToken, Bounds, Holder, NewAccessToken, Revoked, TokenState};
use shardloom_api::entry_time::Since;
use shardloom_control::access::ParseRoleError;
use shardloom_control::operations::{CreateAccessToken, CreateLimitedToken, RevokeAccessToken};
use shardloom_control::{ControlCommand, TokenLimits, TokenRole};
use shardloom_protocol::digest::Digest;

use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// Maximum token lifetime in seconds: ten years. Anything longer is equivalent to no expiry.
const LIFETIME_S_MAX: u64 = 10 * 365 * 86_400;

/// `GET /v1/me`
pub async fn me(_: Arc<NodeServer>, request: AdminRequest) -> Result<Holder, Problem> {
    let bounds = request.authorization.limits().map(Bounds::from_limits).unwrap_or_default();
    Ok(Holder { name: request.authorization.author().to_string(), role: request.role.name().into(), bounds })
}

/// `GET /v1/admin/access`
pub async fn list(server: Arc<NodeServer>, _: AdminRequest) -> Result<Vec<AccessToken>, Problem> {
    let view = server.cluster.view();
    let row = |(name, token): (&str, &shardloom_control::AccessToken)| AccessToken {
        name: name.to_owned(),
        role: token.role.name().into(),
        bounds: Bounds::from_limits(&token.limits),
        since: Since::new(token.since, server.entry_time(token.since)),
    };
    Ok(view.access.iter().map(row).collect())
}

/// `POST /v1/admin/access`. The response contains the secret, which cannot be retrieved again.
pub async fn create(
    server: Arc<NodeServer>,
    request: AdminRequest<(), NewAccessToken>,
) -> Result<AccessSecret, Problem> {
    let NewAccessToken { name, role, workloads, expires_in_s } = request.body;
    let role: TokenRole =
        role.0.parse().map_err(|error: ParseRoleError| Problem::new(Code::BadRequest, error.to_string()))?;
    let limits = TokenLimits { workloads, ends_at_unix_ms: expiry_unix_ms(&server, expires_in_s)? };
    if !expires_within_creator(&request.authorization, &limits) {
        return Err(outlives_creator());
    }
    let internal_error =
        |error: getrandom::Error| Problem::new(Code::Internal, format!("cannot generate a token: {error}"));
    let token = token_secret::generate().map_err(internal_error)?;
    let digest = Digest(token_secret::digest(token.as_bytes()));
    let bounds = Bounds::from_limits(&limits);
    let create = CreateAccessToken { name: name.clone(), role, digest };
    let command = match limits.is_unrestricted() {
        true => ControlCommand::CreateAccessToken(create),
        false => ControlCommand::CreateLimitedToken(Box::new(CreateLimitedToken { token: create, limits })),
    };
    server.cluster.write_and_await_all_nodes(&request.authorization, command).await?;
    Ok(AccessSecret { name, role: role.name().into(), bounds, token })
}

/// Returns the expiry, in cluster time, of a new token with the given lifetime.
fn expiry_unix_ms(server: &NodeServer, expires_in_s: Option<u64>) -> Result<Option<u64>, Problem> {
    let Some(lifetime_s) = expires_in_s else { return Ok(None) };
    if !(1..=LIFETIME_S_MAX).contains(&lifetime_s) {
        let message = format!(
            "expires_in_s must be from 1 to {LIFETIME_S_MAX}: omit it for a token that never expires"
        );
        return Err(Problem::new(Code::BadRequest, message));
    }
    Ok(Some(now_unix_ms(server)? + lifetime_s * 1_000))
}

fn now_unix_ms(server: &NodeServer) -> Result<u64, Problem> {
    server.router.time.now().ok_or_else(|| {
        let message = "cluster time is unknown until a majority of voters report their clocks: retry shortly";
        Problem::new(Code::Overloaded, message)
    })
}

/// Returns the lifetime of a new join token. The default is shortened so that the token expires with its
/// creator.
pub(super) fn join_token_lifetime(
    server: &NodeServer,
    creator: &AuthorizedAction,
    requested_s: Option<u64>,
) -> Result<Duration, Problem> {
    let lifetime = requested_s.map_or_else(|| server.timings.token_lifetime(), Duration::from_secs);
    let Some(expiry) = creator.limits().and_then(|limits| limits.ends_at_unix_ms) else {
        return Ok(lifetime);
    };
    let remaining = Duration::from_secs(expiry.saturating_sub(now_unix_ms(server)?) / 1_000);
    if remaining.is_zero() || (requested_s.is_some() && lifetime > remaining) {
        return Err(outlives_creator());
    }
    Ok(lifetime.min(remaining))
}

fn outlives_creator() -> Problem {
    let message = "a token cannot create a token that outlives it: set expires_in_s (--expires-in) within \
        its remaining lifetime";
    Problem::new(Code::Forbidden, message)
}

/// Returns whether a token with these limits expires no later than the token that creates it.
fn expires_within_creator(authorization: &AuthorizedAction, limits: &TokenLimits) -> bool {
    let creator_expiry = authorization.limits().and_then(|creator_expiry| creator_expiry.ends_at_unix_ms);
    creator_expiry
        .is_none_or(|creator_expiry| limits.ends_at_unix_ms.is_some_and(|expiry| expiry <= creator_expiry))
}

/// `DELETE /v1/admin/access/{name}`
pub async fn revoke(server: Arc<NodeServer>, request: AdminRequest) -> Result<Revoked, Problem> {
    let name = request.parameter;
    let revocation = RevokeAccessToken { name: name.clone() };
    server
        .cluster
        .write_and_await_all_nodes(&request.authorization, ControlCommand::RevokeAccessToken(revocation))
        .await?;
    Ok(Revoked { name, state: TokenState::Revoked })
}
