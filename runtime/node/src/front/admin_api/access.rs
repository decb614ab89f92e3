//! `/v1/admin/access`: tokens of the API, with roles.

use std::sync::Arc;
use std::time::Duration;

use shardloom_api::access::{AccessSecret, AccessToken, Bounds, Holder, NewAccessToken, Revoked, TokenState};
use shardloom_api::moment::Since;
use shardloom_control::access::ParseRoleError;
use shardloom_control::operations::{CreateAccessToken, CreateLimitedToken, RevokeAccessToken};
use shardloom_control::{ControlCommand, Level, TokenLimits, TokenRole};
use shardloom_protocol::digest::Digest;

use crate::access::{AllowedAct, token_secret};
use crate::cluster::builds;
use crate::front::asked::Asked;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// From this level of formats on all nodes know that a token may be for some workloads, and have an end.
const TOKEN_LIMITS_SINCE: Level = Level(9);
/// The longest time that a token is made for, in seconds: ten years. A longer one is as good as none.
const LIFE_S_MAX: u64 = 10 * 365 * 86_400;

/// `GET /v1/me`
pub async fn me(_: Arc<NodeServer>, asked: Asked) -> Result<Holder, Problem> {
    let bounds = asked.by.limits().map(Bounds::of).unwrap_or_default();
    Ok(Holder { name: asked.by.author().to_string(), role: asked.role.name().into(), bounds })
}

/// `GET /v1/admin/access`
pub async fn list(server: Arc<NodeServer>, _: Asked) -> Result<Vec<AccessToken>, Problem> {
    let view = server.cluster.view();
    let row = |(name, token): (&str, &shardloom_control::AccessToken)| AccessToken {
        name: name.to_owned(),
        role: token.role.name().into(),
        bounds: Bounds::of(&token.limits),
        since: Since::new(token.since, server.moment(token.since)),
    };
    Ok(view.access.iter().map(row).collect())
}

/// `POST /v1/admin/access`: the reply holds the secret, which nobody can be told again.
pub async fn create(
    server: Arc<NodeServer>,
    asked: Asked<(), NewAccessToken>,
) -> Result<AccessSecret, Problem> {
    let NewAccessToken { name, role, workloads, expires_in_s } = asked.body;
    let role: TokenRole =
        role.0.parse().map_err(|error: ParseRoleError| Problem::new(Code::BadRequest, error.to_string()))?;
    if !workloads.is_empty() || expires_in_s.is_some() {
        let older = |words| {
            let words = format!("nodes on older releases would ignore this token's limits: {words}");
            Problem::new(Code::Refused, words)
        };
        builds::reaches(&server.cluster, TOKEN_LIMITS_SINCE).await.map_err(older)?;
    }
    let limits = TokenLimits { workloads, ends_at_unix_ms: end(&server, expires_in_s)? };
    if !outlives_none(&asked.by, &limits) {
        return Err(outlives_creator());
    }
    let failed =
        |error: getrandom::Error| Problem::new(Code::Internal, format!("cannot generate a token: {error}"));
    let token = token_secret::draw().map_err(failed)?;
    let digest = Digest(token_secret::digest(token.as_bytes()));
    let bounds = Bounds::of(&limits);
    let made = CreateAccessToken { name: name.clone(), role, digest };
    let command = match limits.is_none() {
        true => ControlCommand::CreateAccessToken(made),
        false => ControlCommand::CreateLimitedToken(Box::new(CreateLimitedToken { token: made, limits })),
    };
    server.cluster.write_everywhere(&asked.by, command).await?;
    Ok(AccessSecret { name, role: role.name().into(), bounds, token })
}

/// When a token ends that is made to be good for so long, by the cluster's time.
fn end(server: &NodeServer, expires_in_s: Option<u64>) -> Result<Option<u64>, Problem> {
    let Some(life_s) = expires_in_s else { return Ok(None) };
    if !(1..=LIFE_S_MAX).contains(&life_s) {
        let words =
            format!("expires_in_s must be from 1 to {LIFE_S_MAX}: omit it for a token that never expires");
        return Err(Problem::new(Code::BadRequest, words));
    }
    Ok(Some(now_unix_ms(server)? + life_s * 1_000))
}

fn now_unix_ms(server: &NodeServer) -> Result<u64, Problem> {
    server.router.time.now().ok_or_else(|| {
        let message = "cluster time is unknown until a majority of voters report their clocks: retry shortly";
        Problem::new(Code::Overloaded, message)
    })
}

/// The lifetime of a new join token. The default is shortened so that the token expires with its creator.
pub(super) fn join_token_lifetime(
    server: &NodeServer,
    creator: &AllowedAct,
    requested_s: Option<u64>,
) -> Result<Duration, Problem> {
    let lifetime = requested_s.map_or_else(|| server.timings.token_life(), Duration::from_secs);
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

/// Whether a token with these limits ends no later than the one that makes it.
fn outlives_none(by: &AllowedAct, limits: &TokenLimits) -> bool {
    let own = by.limits().and_then(|own| own.ends_at_unix_ms);
    own.is_none_or(|own| limits.ends_at_unix_ms.is_some_and(|ends| ends <= own))
}

/// `DELETE /v1/admin/access/{name}`
pub async fn revoke(server: Arc<NodeServer>, asked: Asked) -> Result<Revoked, Problem> {
    let name = asked.parameter;
    let revocation = RevokeAccessToken { name: name.clone() };
    server.cluster.write_everywhere(&asked.by, ControlCommand::RevokeAccessToken(revocation)).await?;
    Ok(Revoked { name, state: TokenState::Revoked })
}
