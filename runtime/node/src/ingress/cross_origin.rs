//! CORS for the API. Pages from the configured origins may call the endpoints that need no API token, and
//! read the responses.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::HeaderValue;
use tower::Layer;
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, Cors, CorsLayer, ExposeHeaders};

use super::auth::PublicPaths;
use super::hosts::authority_of;
use crate::problem::{Code, Problem};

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
    if origins.iter().any(|allowed| allowed == ANY || allowed == origin) {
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

/// Returns whether a path belongs to an API endpoint that needs no token.
fn is_public_api(public_paths: &PublicPaths, path: &str) -> bool {
    path.starts_with(API) && public_paths.contains(path)
}

/// The routes, wrapped in a CORS layer.
#[derive(Clone)]
pub(super) struct CorsRoutes {
    pub(super) routes: Cors<Router>,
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
                AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
            }
        };
        let layer = CorsLayer::new()
            .allow_origin(allow_origin)
            .allow_methods(AllowMethods::mirror_request())
            .allow_headers(AllowHeaders::mirror_request())
            .max_age(PREFLIGHT_MAX_AGE)
            .expose_headers(ExposeHeaders::any());
        Some(CorsRoutes { routes: layer.layer(routes.clone()), public_paths: public_paths.clone() })
    }

    /// Returns whether CORS applies to this path.
    pub(super) fn applies_to(&self, path: &str) -> bool {
        is_public_api(&self.public_paths, path)
    }
}
