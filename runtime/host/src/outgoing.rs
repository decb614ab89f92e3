//! Outgoing HTTP requests from guests: the interface that the sender implements, and the mapping of its
//! errors to wasi:http.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderName;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use shardloom_objects::queries::InvocationKind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use wasmtime_wasi_http::{DEFAULT_FORBIDDEN_HEADERS, ForbiddenHeaderFilter};
use wasmtime_wasi_http::{Error as WasiError, RequestOptions, WasiBody, WasiHttpHooks};

/// Maximum in-flight requests per instance. This is enough for a fan-out, but too few to flood a service.
/// Further requests wait, and the instance's `handles` limit bounds their number.
const REQUESTS_MAX: usize = 64;
/// Maximum wait for another request to finish. The guest may never read or close the earlier responses.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// The body of a request or a response.
pub type OutgoingBody = UnsyncBoxBody<Bytes, OutgoingError>;

/// A response whose body may still be arriving, and the future that drives its connection. The future must be
/// polled.
pub type OutgoingResponse = (http::Response<OutgoingBody>, BoxFuture<'static, ()>);

/// The timeouts that a guest set on a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutgoingTimeouts {
    /// The timeout for connecting.
    pub connect: Option<Duration>,
    /// The timeout for the response head.
    pub first_byte: Option<Duration>,
    /// The timeout for each chunk of the response body.
    pub between_bytes: Option<Duration>,
}

/// Sends or rejects the outgoing HTTP requests of one workload's guests.
pub trait OutgoingHttp: Send + Sync {
    /// Sends a request with an absolute URI (scheme, authority and path).
    ///
    /// # Cancel safety
    /// Dropping the future abandons the request, which may already have been sent.
    fn send(
        &self,
        request: http::Request<OutgoingBody>,
        timeouts: OutgoingTimeouts,
    ) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>>;
}

/// A claim to one of the requests that an instance may have in flight.
pub struct RequestSlot(Arc<Semaphore>);

impl RequestSlot {
    /// Waits until the instance may send another request, which counts until the permit is dropped.
    pub async fn acquire(self) -> Result<OwnedSemaphorePermit, OutgoingError> {
        let permit = timeout(QUEUE_TIMEOUT, self.0.acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or(OutgoingError::TooMany)
    }
}

/// The reason why a request was not sent or got no response.
#[derive(Debug, thiserror::Error)]
pub enum OutgoingError {
    /// No grant covers the hostname.
    #[error("no grant allows requests to {0}")]
    NotGranted(String),
    /// The hostname resolves to an address that guests may not contact.
    #[error("{0} resolves to an address that workloads are not allowed to reach")]
    Forbidden(String),
    /// The request may have an effect that the workload could not record.
    #[error("the workload is fenced, so it may send only GET and HEAD requests")]
    Fenced,
    /// The request waited too long for others to finish.
    #[error("too many concurrent requests")]
    TooMany,
    /// The URL is incomplete.
    #[error("incomplete URL: a scheme, host and path are required")]
    InvalidUrl,
    /// The hostname cannot be resolved.
    #[error("cannot resolve the hostname: {0}")]
    Dns(String),
    /// The connection could not be established.
    #[error("cannot connect: {0}")]
    Connect(String),
    /// The server's identity could not be verified.
    #[error("TLS: {0}")]
    Tls(String),
    /// One of the guest's timeouts expired.
    #[error("the request timed out")]
    Timeout,
    /// The response is not valid HTTP, or is truncated.
    #[error("HTTP: {0}")]
    Protocol(String),
    /// The guest did not finish the request body.
    #[error("cannot read the request body: {0}")]
    Body(String),
}

impl From<OutgoingError> for WasiError {
    fn from(error: OutgoingError) -> WasiError {
        match error {
            OutgoingError::NotGranted(_) => WasiError::HttpRequestDenied,
            // The SDKs explain `HttpRequestDenied` as a missing grant.
            OutgoingError::Fenced => WasiError::InternalError(Some(error.to_string())),
            OutgoingError::Forbidden(_) => WasiError::DestinationIpProhibited,
            OutgoingError::TooMany => WasiError::ConnectionLimitReached,
            OutgoingError::InvalidUrl => WasiError::HttpRequestUriInvalid,
            OutgoingError::Dns(message) => WasiError::DnsError { rcode: Some(message), info_code: None },
            OutgoingError::Connect(_) => WasiError::ConnectionRefused,
            OutgoingError::Tls(_) => WasiError::TlsCertificateError,
            OutgoingError::Timeout => WasiError::ConnectionTimeout,
            OutgoingError::Protocol(_) => WasiError::HttpProtocolError,
            OutgoingError::Body(message) => WasiError::InternalError(Some(message)),
        }
    }
}

/// Maximum bytes per body write that the host buffers for the reader. A guest can open as many bodies as its
/// table holds, so this must be small.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The number of bodies per call that get a large buffer. Many components write the entire response body
/// before they return the response.
const BUFFERED_BODIES: u32 = 2;
/// The size of that buffer. It is divided into chunks of the size that guests write at once.
pub const BODY_BUFFER_BYTES_MAX: usize = 2 << 20;
const BODY_BUFFER_CHUNK_BYTES: usize = 4 << 10;

/// The hooks that wasmtime calls when a guest sends a request.
pub(crate) struct HttpHooks {
    outgoing: Option<Arc<dyn OutgoingHttp>>,
    in_flight: Arc<Semaphore>,
    /// Dropped to cancel the requests in flight. `None` if there can be none.
    request_owner: Option<watch::Sender<()>>,
    /// The number of bodies that the current call has opened.
    bodies: u32,
    /// Whether the current call is a query.
    pub(crate) purpose: InvocationKind,
    /// Whether the guest sees `upgrade`, by which a gateway recognizes a WebSocket handshake.
    shows_upgrade: bool,
}

impl HttpHooks {
    pub(crate) fn new(outgoing: Option<Arc<dyn OutgoingHttp>>, shows_upgrade: bool) -> HttpHooks {
        let in_flight = Arc::new(Semaphore::new(REQUESTS_MAX));
        HttpHooks {
            outgoing,
            in_flight,
            request_owner: None,
            bodies: 0,
            purpose: InvocationKind::Call,
            shows_upgrade,
        }
    }

    pub(crate) fn start_call(&mut self) {
        self.bodies = 0;
    }

    pub(crate) fn request_slot(&self) -> RequestSlot {
        RequestSlot(Arc::clone(&self.in_flight))
    }

    /// Cancels the requests in flight, and closes their connections.
    pub(crate) fn cancel_requests(&mut self) {
        if self.request_owner.take().is_some() {
            // The cancelled requests release their permits later, which must not limit the next call.
            self.in_flight = Arc::new(Semaphore::new(REQUESTS_MAX));
        }
    }
}

/// The future that wasmtime polls while the response body arrives.
type ConnectionDriver = Box<dyn Future<Output = Result<(), WasiError>> + Send>;

/// Returns whether wasi:http keeps the header with this lowercase name from guests.
pub(crate) fn is_forbidden(name: &str, shows_upgrade: bool) -> bool {
    static FORBIDDEN: [HeaderName; 9] = DEFAULT_FORBIDDEN_HEADERS;
    FORBIDDEN.iter().any(|forbidden| forbidden.as_str() == name) && !(shows_upgrade && name == "upgrade")
}

impl WasiHttpHooks for HttpHooks {
    fn forbidden_header_filter(&mut self) -> ForbiddenHeaderFilter {
        static FILTERS: LazyLock<[ForbiddenHeaderFilter; 2]> = LazyLock::new(|| {
            [false, true].map(|shows_upgrade| -> ForbiddenHeaderFilter {
                Arc::new(move |name| is_forbidden(name.as_str(), shows_upgrade))
            })
        });
        Arc::clone(&FILTERS[usize::from(self.shows_upgrade)])
    }

    /// Called once per body, before wasmtime requests the chunk size.
    fn p2_outgoing_body_buffer_chunks(&mut self) -> usize {
        self.bodies = self.bodies.saturating_add(1);
        if self.bodies <= BUFFERED_BODIES { BODY_BUFFER_BYTES_MAX / BODY_BUFFER_CHUNK_BYTES } else { 1 }
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        if self.bodies <= BUFFERED_BODIES { BODY_BUFFER_CHUNK_BYTES } else { CHUNK_BYTES_MAX }
    }

    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        CHUNK_BYTES_MAX
    }

    fn send_request(
        &mut self,
        mut request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _errors: ConnectionDriver,
    ) -> Box<dyn Future<Output = Result<(http::Response<WasiBody>, ConnectionDriver), WasiError>> + Send>
    {
        let Some(outgoing) = self.outgoing.clone().filter(|_| self.purpose != InvocationKind::ObjectQuery)
        else {
            return Box::new(async { Err(WasiError::HttpRequestDenied) });
        };
        // A clone of an incoming request's headers can have a `host`. wasmtime has appended the right one.
        if let Some(host) = request.headers().get_all(http::header::HOST).iter().next_back().cloned() {
            request.headers_mut().insert(http::header::HOST, host);
        }
        let slot = self.request_slot();
        let timeouts = options.map_or_else(OutgoingTimeouts::default, |options| OutgoingTimeouts {
            connect: options.connect_timeout,
            first_byte: options.first_byte_timeout,
            between_bytes: options.between_bytes_timeout,
        });
        let mut owner = self.request_owner.get_or_insert_default().subscribe();
        Box::new(async move {
            let request = request
                .map(|body| body.map_err(|error| OutgoingError::Body(error.to_string())).boxed_unsync());
            let send = async {
                let permit = slot.acquire().await?;
                outgoing.send(request, timeouts).await.map(|response| (response, permit))
            };
            let ((response, driver), permit) = tokio::select! {
                response = send => response?,
                _ = owner.changed() => return Err(WasiError::ConnectionTerminated),
            };
            let response = response.map(|body| body.map_err(WasiError::from).boxed_unsync());
            let driver: ConnectionDriver = Box::new(async move {
                let _permit = permit;
                tokio::select! {
                    () = driver => Ok(()),
                    _ = owner.changed() => Err(WasiError::ConnectionTerminated),
                }
            });
            Ok((response, driver))
        })
    }
}
