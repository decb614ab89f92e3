//! Sends the requests of `object_store` with the caller's HTTP agents, which handle proxies and certificates.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path as ObjectPath;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::{Agent, RequestExt};

/// The time allowed for a request. The largest blobs then need about 30 KB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// The time without data after which a server is considered to be stuck.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The size limit of a response. It is far above the size of any blob or index.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// Selects the HTTP agent for each request.
pub trait AgentSource: Send + Sync + 'static {
    /// The agent must return error statuses and redirects as ordinary responses.
    fn for_url(&self, url: &str) -> &Agent;
}

/// The total size of the request and response bodies, including retries.
#[derive(Debug, Default)]
pub struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Traffic {
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }
}

#[derive(Clone)]
pub(super) struct UreqConnector {
    pub(super) agents: Arc<dyn AgentSource>,
    pub(super) traffic: Arc<Traffic>,
}

impl UreqConnector {
    fn send(&self, request: Request<Bytes>) -> Result<Response<Vec<u8>>, ureq::Error> {
        let (head, body) = request.into_parts();
        let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type="));
        let agent = self.agents.for_url(&head.uri.to_string());
        self.traffic.sent.fetch_add(body.len() as u64, Ordering::Relaxed);
        let (total, idle) = (Some(REQUEST_TIMEOUT), Some(IDLE_TIMEOUT));
        let response = if matches!(head.method, Method::PUT | Method::POST) {
            let request = Request::from_parts(head, &body[..]).with_agent(agent);
            request.configure().timeout_global(total).timeout_per_read(idle).run()
        } else {
            let request = Request::from_parts(head, ()).with_agent(agent);
            request.configure().timeout_global(total).timeout_per_read(idle).run()
        };
        let (mut head, mut body) = response?.into_parts();
        let mut body = body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
        self.traffic.received.fetch_add(body.len() as u64, Ordering::Relaxed);
        // S3 reports a stalled upload with 400, which `object_store` does not retry.
        if head.status == StatusCode::BAD_REQUEST
            && String::from_utf8_lossy(&body).contains("<Code>RequestTimeout</Code>")
        {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        if is_listing && head.status.is_success() {
            body = without_foreign_keys(&String::from_utf8_lossy(&body)).into_bytes();
        }
        Ok(Response::from_parts(head, body))
    }
}

impl fmt::Debug for UreqConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UreqConnector")
    }
}

impl HttpConnector for UreqConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for UreqConnector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let (request, connector) =
            (Request::from_parts(head, body.collect().await?.to_bytes()), self.clone());
        let response = tokio::task::spawn_blocking(move || connector.send(request)).await;
        let response = response.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        Ok(response.map_err(|error| HttpError::new(error_kind(&error), error))?.map(Into::into))
    }
}

/// Classifies an error. `object_store` retries `Request` errors, which is safe because every request that
/// a backup sends is idempotent.
fn error_kind(error: &ureq::Error) -> HttpErrorKind {
    match error {
        // TLS failures, such as an untrusted certificate.
        ureq::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => HttpErrorKind::Unknown,
        ureq::Error::Io(_)
        | ureq::Error::Timeout(_)
        | ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed => HttpErrorKind::Request,
        _ => HttpErrorKind::Unknown,
    }
}

/// Removes the keys from a listing for which `object_store` would reject all of it, such as `data//x`. No
/// backup writes such a key.
fn without_foreign_keys(listing: &str) -> String {
    let is_foreign = |entry: &str| {
        let key = entry.split_once("<Key>").and_then(|(_, rest)| rest.split_once("</Key>"));
        key.is_some_and(|(key, _)| {
            !quick_xml::escape::unescape(key).is_ok_and(|key| ObjectPath::parse(key).is_ok())
        })
    };
    listing
        .split_inclusive("</Contents>")
        .map(|part| match part.split_once("<Contents>") {
            Some((before, entry)) if is_foreign(entry) => before,
            _ => part,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_omits_only_foreign_keys() {
        let listing = |keys: &[&str]| {
            let entries =
                Vec::from_iter(keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")));
            format!("<List><Name>b</Name>{}<IsTruncated/></List>", entries.concat())
        };
        let keys = ["p/data//x", "p/r&amp;d", "p/../x", "p/data/1", "p/a&#x9;b"];
        assert_eq!(without_foreign_keys(&listing(&keys)), listing(&[keys[1], keys[3]]));
    }
}
