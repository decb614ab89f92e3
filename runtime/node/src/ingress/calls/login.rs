//! OAuth protected resource metadata (RFC 9728). A rejection points to a metadata URL, which names the issuer
//! of the workload's tokens.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use shardloom::problem::{Code, NodeResponseMarker, Problem};
use shardloom::view::View;
use shardloom_api::calls::{RESOURCE_METADATA_PREFIX, ResourceMetadata};

use crate::ingress::forwarded::ForwardingInfo;
use crate::ingress::hosts::{RoutedByHost, authority_of, normalize_host};
use crate::ingress::paths::workload_from_path;
use crate::server::NodeServer;

/// Returns the URL as the client sees it, split into the root and the path with its query string.
fn external_url(server: &NodeServer, view: &View, request: &Request, path: &str) -> Option<(String, String)> {
    let trusted_proxies = server.http.get().map_or(&[][..], |http| &http.trusted_proxies);
    let forwarding_info = ForwardingInfo::from_request(request, trusted_proxies);
    let host = forwarding_info.host.as_deref().or_else(|| authority_of(request))?;
    let (workload, base) = workload_from_path(path)?;
    // On its own host, a workload is at the root. A proxy may have rewritten that to the workload's path
    // itself.
    let proxied_workload =
        forwarding_info.host.as_deref().and_then(normalize_host).and_then(|host| view.hosts.get(&host));
    let is_at_root = request.extensions().get::<RoutedByHost>().is_some()
        || proxied_workload.is_some_and(|own| *own == workload);
    let path = if is_at_root { path.strip_prefix(base)? } else { path };
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    Some((forwarding_info.root(host), format!("{path}{query}")))
}

/// `GET /.well-known/oauth-protected-resource/...`, followed by the path at which the client was rejected.
pub(crate) async fn login(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let view = server.cluster.view();
    resource_metadata(&server, &view, &request).map_or_else(
        || {
            let message = "no workload at this address supports login: deploy it with --callers jwt:ISSUER";
            Problem::new(Code::UnknownWorkload, message).into_response()
        },
        |login| {
            let mut response = Json(login).into_response();
            response.extensions_mut().insert(NodeResponseMarker);
            response
        },
    )
}

fn resource_metadata(server: &NodeServer, view: &View, request: &Request) -> Option<ResourceMetadata> {
    let path = request.uri().path().strip_prefix(RESOURCE_METADATA_PREFIX)?;
    let issuer = view.workloads.get(&*workload_from_path(path)?.0)?.issuer()?;
    let (root, resource_path) = external_url(server, view, request, path)?;
    Some(ResourceMetadata {
        resource: format!("{root}{resource_path}"),
        authorization_servers: vec![issuer.to_owned()],
        bearer_methods_supported: vec!["header".to_owned()],
    })
}

/// Returns the `resource_metadata` parameter for `www-authenticate`, which points a rejected client to the
/// metadata.
pub(crate) fn challenge_parameter(
    server: &NodeServer,
    view: &View,
    request: &Request,
) -> Option<HeaderValue> {
    let (root, resource_path) = external_url(server, view, request, request.uri().path())?;
    let url = format!("{root}{RESOURCE_METADATA_PREFIX}{resource_path}");
    // The URL goes into a quoted string. Valid URLs contain neither character.
    let is_plain = !url.contains(['"', '\\']);
    HeaderValue::try_from(format!("resource_metadata=\"{url}\"")).ok().filter(|_| is_plain)
}
