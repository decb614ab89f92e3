//! Token authorization. Every route except calls and health checks requires a token with a minimum role.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use shardloom::access::token_secret::digest;
use shardloom::access::{AuthorizedAction, ClusterAction, Identity, OperationTarget, check_access};
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::{self as api, EndpointScope, Operation};
use shardloom_control::TokenRole;
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::digest::Digest;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Time that a node waits for a lease, or for the control log to catch up, before it reports that it cannot
/// authorize a request.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Endpoints that a node without a lease still serves to tokens that it knows. They help to diagnose an
/// outage and to find other nodes.
const AVAILABLE_WITHOUT_LEASE: [&str; 8] = [
    api::status::STATUS.path,
    api::nodes::NODES.path,
    api::nodes::ADDRESSES.path,
    api::shards::SHARDS.path,
    api::why::WHY.path,
    api::moves::MOVES.path,
    api::logs::LOGS.path,
    api::access::ME.path,
];

/// The authorization requirements of one route.
#[derive(Clone)]
pub struct RouteGuard {
    pub server: Arc<NodeServer>,
    /// The minimum role.
    pub role: TokenRole,
    pub path: &'static str,
    /// The kind of resource that the operation targets.
    pub about: EndpointScope,
}

impl RouteGuard {
    /// Returns the action that a request must be authorized for.
    fn required_action(&self, parameters: &RawPathParams, request: &Request) -> ClusterAction {
        let workload = match self.about {
            EndpointScope::Shared => return ClusterAction::Operation(self.role, OperationTarget::Shared),
            EndpointScope::Cluster => None,
            EndpointScope::Workload => parameters.iter().next().map(|(_, name)| name.to_owned()),
            EndpointScope::WorkloadInQuery => request.uri().query().and_then(workload_from_query),
        };
        ClusterAction::Operation(
            self.role,
            workload.map_or(OperationTarget::Cluster, OperationTarget::Workload),
        )
    }
}

/// Returns the workload named in a query string. Returns `None` if there are several, since the handler might
/// use any of them.
fn workload_from_query(query: &str) -> Option<String> {
    let pairs: Vec<(String, String)> = serde_urlencoded::from_str(query).ok()?;
    let mut workload_params = pairs.into_iter().filter(|(name, _)| name == "workload");
    let first = workload_params.next().map(|(_, workload)| workload);
    first.filter(|_| workload_params.next().is_none())
}

/// Checks that the request's token has at least `role`, regardless of its workload restrictions. Fails with
/// `no-leader` if this node does not obtain a lease in time.
pub async fn require_role(
    server: &NodeServer,
    headers: &HeaderMap,
    role: TokenRole,
) -> Result<AuthorizedAction, Problem> {
    let view = wait_for_lease(server).await;
    if !view.lease_live {
        return Err(no_lease());
    }
    let action = ClusterAction::Operation(role, OperationTarget::Shared);
    Ok(check_access(&Identity::Client(credentials(headers)), action, &view.access)?)
}

/// Waits briefly for a lease and returns the view. Without a lease, the node may be arbitrarily far behind in
/// the control log, so its token data cannot be trusted.
async fn wait_for_lease(server: &NodeServer) -> Arc<View> {
    server.cluster.view_when(|view| view.lease_live, Instant::now() + CATCH_UP_TIMEOUT).await
}

fn no_lease() -> Problem {
    let detail = "cannot authorize the request because this node has no lease: retry, or use another node";
    Problem::new(Code::NoLeader, detail)
}

/// Middleware that admits a request only if its token has at least the route's role.
pub async fn authorize(
    State(guard): State<RouteGuard>,
    parameters: RawPathParams,
    mut request: Request,
    next: Next,
) -> Response {
    let lease_optional = AVAILABLE_WITHOUT_LEASE.contains(&guard.path);
    let view = match guard.server.cluster.view() {
        // Do not delay an operator who is diagnosing an outage.
        view if lease_optional && view.had_lease => view,
        _ => wait_for_lease(&guard.server).await,
    };
    if !view.lease_live && !lease_optional {
        return no_lease().into_response();
    }
    let identity = Identity::Client(credentials(request.headers()));
    let action = guard.required_action(&parameters, &request);
    match check_access(&identity, action.clone(), &view.access) {
        Ok(allowed) => drop(request.extensions_mut().insert(Authorized(Arc::new(allowed)))),
        Err(rejection) => return Problem::from(rejection).into_response(),
    }
    drop(view);
    let response = next.run(request).await;
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| abort_on_revocation(body, guard.server, identity, action))
}

/// Path prefixes of the operations that need no token on the client address.
#[derive(Clone)]
pub struct PublicPaths(Arc<[&'static str]>);

impl PublicPaths {
    pub fn from_operations(operations: &[Operation]) -> PublicPaths {
        let open = operations.iter().filter(|operation| operation.role.is_none());
        PublicPaths(open.map(|operation| operation.path.split('{').next().unwrap_or_default()).collect())
    }

    pub fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|prefix| path.starts_with(prefix))
    }
}

/// Wraps a long-lived response body so that it fails as soon as the request's token is no longer valid.
fn abort_on_revocation(
    body: Body,
    server: Arc<NodeServer>,
    identity: Identity,
    action: ClusterAction,
) -> Body {
    let authorization = (identity, action);
    let view_changes = server.cluster.changed();
    let frames = stream::unfold(Some((body, server, authorization, view_changes)), move |state| async move {
        let (mut body, server, authorization, mut view_changes) = state?;
        loop {
            tokio::select! {
                frame = body.frame() => return Some((frame?, Some((body, server, authorization, view_changes)))),
                result = view_changes.changed() => {
                    let (identity, action) = &authorization;
                    if result.is_err() || check_access(identity, action.clone(), &server.cluster.view().access).is_err() {
                        let revoked = axum::Error::new(io::Error::other("the token was revoked"));
                        return Some((Err(revoked), None));
                    }
                }
            }
        }
    });
    Body::new(StreamBody::new(frames))
}

/// Extracts the request's authorization. Only available on routes with a guard.
#[derive(Debug, Clone)]
pub struct Authorized(pub Arc<AuthorizedAction>);

impl<S: Send + Sync> FromRequestParts<S> for Authorized {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Authorized, Problem> {
        let unauthenticated_error =
            || Problem::new(Code::Unauthenticated, "the request was not authenticated");
        parts.extensions.get::<Authorized>().cloned().ok_or_else(unauthenticated_error)
    }
}

/// Returns the request's credentials, unverified.
pub fn credentials(headers: &HeaderMap) -> Credentials {
    bearer(headers).map_or(Credentials::Nothing, |token| Credentials::Token(Digest(digest(token))))
}

/// Returns the request's bearer token.
pub fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let value = headers.get(header::AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked(b"Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then_some(token)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn bearer_scheme_is_case_insensitive() {
        let headers_with =
            |value| HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static(value))]);
        assert_eq!(bearer(&headers_with("bearer abc")), Some(b"abc".as_slice()));
        assert_eq!(bearer(&headers_with("Basic abc")), None);
        assert_eq!(bearer(&headers_with("Bear")), None);
        assert_eq!(bearer(&HeaderMap::new()), None);
    }
}
