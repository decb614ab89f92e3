//! Fetches a JWT issuer's public keys by OpenID Connect Discovery: first the provider metadata, then the key
//! set that it points to.

use std::time::Duration;

use bytes::Bytes;
use futures::future::select;
use http::{Request, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use jsonwebtoken::jwk::JwkSet;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use shardloom_transport::outbound::TrustStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::guests::outgoing::is_never_allowed;

/// The path of the provider metadata in OpenID Connect Discovery 1.0.
const METADATA_PATH: &str = "/.well-known/openid-configuration";
/// The timeout of each of the two requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The keys and metadata of large providers take tens of KiB.
const BODY_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
}

/// Fetches an issuer's keys. The error is a human-readable message that includes the URL.
pub(super) async fn fetch(issuer: &str) -> Result<JwkSet, String> {
    let metadata_url = format!("{}{METADATA_PATH}", issuer.trim_end_matches('/'));
    let ProviderMetadata { issuer: reported_issuer, jwks_uri } =
        get(&metadata_url, AddressPolicy::Any).await?;
    if reported_issuer.trim_end_matches('/') != issuer.trim_end_matches('/') {
        return Err(format!(
            "{metadata_url} belongs to the issuer {reported_issuer:?}: use that issuer in --callers"
        ));
    }
    // The deploy named only the issuer. A URL outside it must use HTTPS and must not be an internal address.
    let issuer_prefix = format!("{}/", issuer.trim_end_matches('/'));
    let policy =
        if jwks_uri.starts_with(&issuer_prefix) { AddressPolicy::Any } else { AddressPolicy::ExternalOnly };
    if policy == AddressPolicy::ExternalOnly && !jwks_uri.starts_with("https://") {
        return Err(format!("{metadata_url} has the jwks_uri {jwks_uri:?}, which is not an HTTPS URL"));
    }
    get(&jwks_uri, policy).await
}

/// The addresses that a request may connect to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressPolicy {
    /// Any address, because the deployer chose the URL.
    Any,
    /// No loopback, link-local, multicast or broadcast address.
    ExternalOnly,
}

async fn get<T: DeserializeOwned>(address: &str, policy: AddressPolicy) -> Result<T, String> {
    let describe_error = |error: &dyn std::fmt::Display| format!("{address}: {error}");
    let uri: Uri = address.parse().map_err(|error| describe_error(&error))?;
    let body = timeout(REQUEST_TIMEOUT, exchange(&uri, policy)).await;
    let body = body
        .map_err(|_| describe_error(&"the request timed out"))?
        .map_err(|error| describe_error(&error))?;
    serde_json::from_slice(&body).map_err(|error| describe_error(&error))
}

async fn exchange(uri: &Uri, policy: AddressPolicy) -> Result<Bytes, String> {
    let host = uri.host().ok_or("the URL has no host")?;
    let bare_host = host.trim_start_matches('[').trim_end_matches(']');
    let tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
    let stream = TcpStream::connect((bare_host, port)).await.map_err(|error| error.to_string())?;
    let peer_ip = stream.peer_addr().map_err(|error| error.to_string())?.ip();
    if policy == AddressPolicy::ExternalOnly && is_never_allowed(peer_ip.to_canonical()) {
        return Err(format!("the host resolves to the internal address {peer_ip}"));
    }
    if !tls {
        return send_get(stream, uri).await;
    }
    let trust = TrustStore::system().map_err(|error| error.to_string())?;
    send_get(trust.connect(bare_host, stream).await.map_err(|error| error.to_string())?, uri).await
}

async fn send_get(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    uri: &Uri,
) -> Result<Bytes, String> {
    let text = |error: hyper::Error| error.to_string();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(text)?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let request = Request::get(path)
        .header(header::HOST, authority)
        .header(header::ACCEPT, "application/json")
        .body(Empty::<Bytes>::new())
        .map_err(|error| error.to_string())?;
    let response_body = async move {
        let response = sender.send_request(request).await.map_err(text)?;
        if !response.status().is_success() {
            return Err(format!("the server returned {}", response.status()));
        }
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
        body.map(|body| body.to_bytes()).map_err(|error| error.to_string())
    };
    // The connection makes progress only while it is polled. It is dropped once the response is read.
    let connection = async move {
        let _ = connection.await;
        std::future::pending().await
    };
    select(Box::pin(response_body), Box::pin(connection)).await.factor_first().0
}
