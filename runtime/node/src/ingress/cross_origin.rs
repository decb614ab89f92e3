//! CORS for the API. Pages from the configured origins may call the endpoints that need no API token, and
//! read the responses.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use shardloom::problem::{Code, Problem};
use tower::{Layer, Service, service_fn};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, Cors, CorsLayer, ExposeHeaders};

use super::auth::PublicPaths;
use super::hosts::authority_of;

/// How long a browser may cache a preflight response, and so how long a removed origin can still send
/// requests without a new preflight. Browsers default to 5 s.
pub(super) const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);

/// The API's path prefix. Workloads handle CORS for their own paths.
const API: &str = "/v1/";
/// The wildcard origin.
const ANY: &str = "*";
/// The header in which browsers report how the page's origin relates to the target.
const SITE: &str = "sec-fetch-site";

/// Rejects state-changing requests to tokenless endpoints from origins that are not allowed. Browsers send
/// some requests without a preflight, and only hide the response from the page.
pub(super) fn check(
    request: &Request,
    public_paths: &PublicPaths,
    origins: &[String],
) -> Result<(), Problem> {
    let text = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
    let Some(origin) = text("origin") else { return Ok(()) };
    if request.method().is_safe() || !is_public_api(public_paths, request.uri().path()) {
        return Ok(());
    }
    if origins.iter().any(|allowed| allowed == ANY || matches_origin(allowed, origin)) {
        return Ok(());
    }
    let is_same_origin = match text(SITE) {
        Some(site) => matches!(site, "same-origin" | "none"),
        // Browsers only send that header over HTTPS and to localhost.
        None => authority_of(request).is_some_and(|host| {
            origin.split_once("://").is_some_and(|(_, from)| from.eq_ignore_ascii_case(host))
        }),
    };
    if is_same_origin {
        return Ok(());
    }
    let message =
        "this origin is not allowed to call the cluster: allow it by starting the nodes with --origin";
    Err(Problem::new(Code::Forbidden, message))
}

/// Returns whether a page's origin is the configured one, whose port may be `*`.
pub(super) fn matches_origin(allowed: &str, origin: &str) -> bool {
    let Some(host) = allowed.strip_suffix(":*") else { return allowed == origin };
    let is_port = |rest: &str| rest.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    origin.strip_prefix(host).is_some_and(|rest| rest.is_empty() || is_port(rest))
}

/// Returns whether a path belongs to an API endpoint that needs no token.
fn is_public_api(public_paths: &PublicPaths, path: &str) -> bool {
    path.starts_with(API) && public_paths.contains(path)
}

/// The routes, wrapped in a CORS layer.
#[derive(Clone)]
pub(super) struct CorsRoutes {
    pub(super) routes: Cors<Router>,
    layer: CorsLayer,
    public_paths: PublicPaths,
}

impl CorsRoutes {
    /// Returns `None` if no origins are configured.
    pub(super) fn new(origins: &[String], public_paths: &PublicPaths, routes: &Router) -> Option<CorsRoutes> {
        if origins.is_empty() {
            return None;
        }
        let allow_origin = match origins.iter().any(|origin| origin == ANY) {
            true => AllowOrigin::any(),
            false => {
                let origins = origins.to_vec();
                AllowOrigin::predicate(move |origin, _| {
                    origin
                        .to_str()
                        .is_ok_and(|origin| origins.iter().any(|allowed| matches_origin(allowed, origin)))
                })
            }
        };
        let layer = CorsLayer::new()
            .allow_origin(allow_origin)
            .allow_methods(AllowMethods::mirror_request())
            .allow_headers(AllowHeaders::mirror_request())
            .max_age(PREFLIGHT_MAX_AGE)
            .expose_headers(ExposeHeaders::any());
        Some(CorsRoutes { routes: layer.layer(routes.clone()), layer, public_paths: public_paths.clone() })
    }

    /// Adds the CORS headers to a response that no route has produced.
    pub(super) async fn expose(
        &self,
        request: Request,
        mut response: Response,
    ) -> Result<Response, Infallible> {
        let respond = service_fn(move |_: Request| std::future::ready(Ok(std::mem::take(&mut response))));
        self.layer.layer(respond).call(request).await
    }

    /// Returns whether CORS applies to this path.
    pub(super) fn applies_to(&self, path: &str) -> bool {
        is_public_api(&self.public_paths, path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_covers_only_the_port() {
        for origin in ["http://localhost", "http://localhost:5173"] {
            assert!(matches_origin("http://localhost:*", origin), "{origin}");
        }
        for origin in
            ["http://localhost.example", "http://localhost:1.example", "https://localhost:1", "null"]
        {
            assert!(!matches_origin("http://localhost:*", origin), "{origin}");
        }
    }
}
