//! Host-based routing. A request for a workload's own host goes to that workload, whatever its path.

use axum::extract::Request;
use axum::http::uri::{Authority, PathAndQuery};
use axum::http::{Uri, header};
use ipnet::IpNet;
use shardloom::view::View;
use shardloom_api::calls::RESOURCE_METADATA_PREFIX;

use super::forwarded::ForwardingInfo;
use super::paths::{WEB_PREFIX, workload_from_path};

/// Marks a request that was routed by host, so that its workload is mounted at the root.
#[derive(Debug, Clone)]
pub(super) struct RoutedByHost {
    pub(super) host: String,
}

/// Rewrites a request for a workload's host to that workload's path.
pub(super) fn route_by_host(view: &View, mut request: Request, trusted_proxies: &[IpNet]) -> Request {
    if view.hosts.is_empty() {
        return request;
    }
    let forwarded_host =
        ForwardingInfo::from_request(&request, trusted_proxies).host.and_then(|host| normalize_host(&host));
    let is_forwarded = forwarded_host.is_some();
    let Some(host) = forwarded_host.or_else(|| host_of(&request)) else { return request };
    let Some(workload) = view.hosts.get(&host).filter(|_| view.member_with_host(&host).is_none()) else {
        return request;
    };
    let original_path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
    // A proxy may already have rewritten the request to the workload's path, and may have encoded its `@`.
    let named = (is_forwarded && original_path.starts_with(WEB_PREFIX)).then_some(original_path);
    let base = named.and_then(workload_from_path).filter(|(name, _)| **name == **workload);
    let rewritten = base.map(|(_, base)| &original_path[base.len()..]).filter(|rest| rest.starts_with('/'));
    let has_issuer = || view.workloads.get(workload).is_some_and(|workload| workload.issuer().is_some());
    let login = rewritten.unwrap_or(original_path).strip_prefix(RESOURCE_METADATA_PREFIX);
    let login = login.filter(|rest| (rest.is_empty() || rest.starts_with(['/', '?'])) && has_issuer());
    if !original_path.starts_with('/') || (rewritten.is_some() && login.is_none()) {
        return request;
    }
    let path = match login {
        Some(rest) => format!("{RESOURCE_METADATA_PREFIX}{WEB_PREFIX}{workload}{rest}"),
        None => format!("{WEB_PREFIX}{workload}{original_path}"),
    };
    let mut parts = request.uri().clone().into_parts();
    let Ok(path) = PathAndQuery::try_from(path) else { return request };
    parts.path_and_query = Some(path);
    // Replacing the path cannot invalidate the rest of the URI.
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
        request.extensions_mut().insert(RoutedByHost { host });
    }
    request
}

/// Returns the request's hostname, in lower case and without a port.
pub(super) fn host_of(request: &Request) -> Option<String> {
    normalize_host(authority_of(request)?)
}

/// Returns an authority's hostname, in lower case and without a port.
pub(super) fn normalize_host(authority: &str) -> Option<String> {
    let authority: Authority = authority.parse().ok()?;
    Some(authority.host().trim_end_matches('.').to_ascii_lowercase())
}

/// Returns the request's host and port as the client sent them.
pub(super) fn authority_of(request: &Request) -> Option<&str> {
    if let Some(authority) = request.uri().authority() {
        return Some(authority.as_str());
    }
    request.headers().get(header::HOST)?.to_str().ok()
}
