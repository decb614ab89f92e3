//! Headers for the responses that a node sends on a workload's behalf: the login challenge and CORS headers.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use shardloom::problem::NodeResponseMarker;
use shardloom::view::{View, Workload};
use shardloom_api::calls::RESOURCE_METADATA_PREFIX;

use super::login;
use super::web::is_preflight;
use crate::ingress::cross_origin::PREFLIGHT_MAX_AGE;
use crate::ingress::paths::{WEB_PREFIX, workload_from_path};
use crate::server::NodeServer;

/// The wildcard origin.
const ANY: &str = "*";

/// The headers that a node adds to its own responses for one request.
pub(crate) struct ErrorHeaders {
    /// The `resource_metadata` parameter for `www-authenticate`.
    login: Option<HeaderValue>,
    /// The value of `access-control-allow-origin`.
    allow_origin: Option<HeaderValue>,
    /// Whether the workload itself allows the origin, in which case preflights allow any method and headers.
    allowed_by_workload: bool,
}

impl ErrorHeaders {
    /// Returns `None` if neither a login nor an allowed origin applies, which is the common case.
    pub(crate) fn for_request(
        server: &Arc<NodeServer>,
        view: &View,
        request: &Request,
    ) -> Option<ErrorHeaders> {
        let path = request.uri().path();
        let resource_path = path.strip_prefix(RESOURCE_METADATA_PREFIX).unwrap_or(path);
        let origin = request.headers().get(header::ORIGIN).filter(|_| resource_path.starts_with(WEB_PREFIX));
        let workload = view.workloads.get(&*workload_from_path(resource_path)?.0);
        let login = workload
            .and_then(|workload| workload.issuer())
            .and_then(|_| login::challenge_parameter(server, view, request));
        let node_origins = server.http.get().map_or(&[][..], |http| &http.origins);
        let workload = workload.map(|workload| &**workload);
        let workload_origin = origin.and_then(|origin| match_origin(workload, &[], origin));
        let allowed_by_workload = workload_origin.is_some();
        let allow_origin = workload_origin.or_else(|| match_origin(None, node_origins, origin?));
        (login.is_some() || allow_origin.is_some()).then_some(ErrorHeaders {
            login,
            allow_origin,
            allowed_by_workload,
        })
    }

    /// Answers a CORS preflight if the workload allows its origin.
    pub(crate) fn preflight(&self, request: &Request) -> Option<Response> {
        let get_header = |name| request.headers().get(name).cloned();
        let method = get_header(header::ACCESS_CONTROL_REQUEST_METHOD);
        let allow_origin =
            self.allow_origin.clone().filter(|_| self.allowed_by_workload && is_preflight(request))?;
        let mut response = StatusCode::NO_CONTENT.into_response();
        let headers = response.headers_mut();
        headers.extend(method.map(|method| (header::ACCESS_CONTROL_ALLOW_METHODS, method)));
        let names = get_header(header::ACCESS_CONTROL_REQUEST_HEADERS);
        headers.extend(names.map(|names| (header::ACCESS_CONTROL_ALLOW_HEADERS, names)));
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE.as_secs().into());
        expose(headers, allow_origin);
        Some(response)
    }

    /// Adds the headers to a response, unless a component produced it.
    pub(crate) fn apply(self, mut response: Response) -> Response {
        if response.extensions().get::<NodeResponseMarker>().is_none() {
            return response;
        }
        let headers = response.headers_mut();
        if let (Some(login), Some(challenge)) = (&self.login, headers.get_mut(header::WWW_AUTHENTICATE))
            && let Ok(both) =
                HeaderValue::from_bytes(&[challenge.as_bytes(), b", ", login.as_bytes()].concat())
        {
            *challenge = both;
        }
        if let Some(allow_origin) = self.allow_origin {
            expose(headers, allow_origin);
        }
        response
    }
}

/// Returns the `access-control-allow-origin` value for `origin`, if it is allowed.
fn match_origin(
    workload: Option<&Workload>,
    node_origins: &[String],
    origin: &HeaderValue,
) -> Option<HeaderValue> {
    let text = origin.to_str().ok()?;
    let canary = workload.and_then(|workload| workload.canary.as_ref()).map(|canary| &*canary.workload);
    let workload_origins = workload.into_iter().chain(canary).flat_map(|version| &version.spec.origins);
    let is_listed = |candidate| {
        node_origins.iter().any(|listed| listed == candidate)
            || workload_origins.clone().any(|listed| listed.as_str() == candidate)
    };
    match is_listed(text) {
        true => Some(origin.clone()),
        false => is_listed(ANY).then(|| HeaderValue::from_static(ANY)),
    }
}

/// Adds the CORS headers that expose a response and all its headers to the requesting page.
fn expose(headers: &mut HeaderMap, allow_origin: HeaderValue) {
    // An explicitly listed origin may send cookies, for example if the key is in one.
    if allow_origin != ANY {
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allow_origin);
    // The JavaScript client reads the allowed origin too, to learn whether it can send cookies.
    let names: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
    if let Ok(names) = HeaderValue::try_from(names.join(", ")) {
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
    }
    headers.append(header::VARY, HeaderValue::from_static("origin"));
}
