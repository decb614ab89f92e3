//! The HTTP connection pool. No other module depends on the HTTP client.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

/// Longer than any handshake on a healthy network.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A node closes idle connections after 10 s, and a request sent at that moment may be lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum idle connections per node.
const IDLE_CONNECTIONS_MAX: usize = 256;
/// Maximum response body size. A list of 65,536 shards is about 12 MB, and a workload's reply is at most 64
/// MiB.
const BODY_BYTES_MAX: usize = 65 << 20;

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Incoming>, legacy::Error>> + Send>>;

/// Sends requests over keep-alive connections.
#[derive(Clone)]
pub(crate) struct Pool {
    send: Arc<dyn Fn(Request<Full<Bytes>>) -> ResponseFuture + Send + Sync>,
}

/// The reason why a request got no response.
#[derive(Debug)]
pub(crate) enum TransportError {
    /// Nothing was sent.
    NotSent(String),
    /// The request was partly or fully sent.
    Lost(String),
}

impl Pool {
    /// Creates a pool without TLS.
    pub(crate) fn plain() -> Pool {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_nodelay(true);
        Pool::with_connector(connector)
    }

    pub(crate) fn with_connector<C: Connect + Clone + Send + Sync + 'static>(connector: C) -> Pool {
        let client: Client<C, Full<Bytes>> = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(connector);
        Pool { send: Arc::new(move |request| Box::pin(client.request(request))) }
    }

    /// Sends a request and reads the whole response within `timeout`.
    ///
    /// # Cancel safety
    /// Dropping the future closes the connection. The request may already have been sent.
    pub(crate) async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, TransportError> {
        let exchange = async {
            let (head, body) = self.send_request(request).await?.into_parts();
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
            let body =
                body.map_err(|error| TransportError::Lost(format!("the response was interrupted: {error}")))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        with_timeout(timeout, exchange).await
    }

    /// Sends a request and waits up to `timeout` for the response head.
    ///
    /// # Cancel safety
    /// See [`Pool::exchange`].
    pub(crate) async fn open(
        &self,
        request: Request<Full<Bytes>>,
        timeout: Duration,
    ) -> Result<Response<BodyStream>, TransportError> {
        Ok(with_timeout(timeout, self.send_request(request)).await?.map(BodyStream))
    }

    async fn send_request(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, TransportError> {
        (self.send)(request).await.map_err(|error| match error.is_connect() {
            true => TransportError::NotSent(format_error_chain(&error)),
            false => TransportError::Lost(format_error_chain(&error)),
        })
    }
}

/// A streaming response body. Dropping it early closes the connection.
pub(crate) struct BodyStream(Incoming);

impl BodyStream {
    /// Returns the next chunk, or `None` at the end of the body.
    ///
    /// # Cancel safety
    /// This method is cancel safe: no bytes are lost.
    pub(crate) async fn read(&mut self) -> Result<Option<Bytes>, String> {
        let frame = self.0.frame().await.transpose().map_err(|error| format_error_chain(&error))?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }

    /// Reads the rest of the body. Returns no bytes if the body is interrupted or exceeds either limit.
    pub(crate) async fn read_to_end(self, bytes_max: usize, timeout: Duration) -> Bytes {
        match tokio::time::timeout(timeout, Limited::new(self.0, bytes_max).collect()).await {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(_)) | Err(_) => Bytes::new(),
        }
    }
}

async fn with_timeout<T>(
    timeout: Duration,
    future: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    let timed_out = |_| TransportError::Lost(format!("no response within {} ms", timeout.as_millis()));
    tokio::time::timeout(timeout, future).await.map_err(timed_out)?
}

/// Formats an error with its chain of sources.
fn format_error_chain(error: &dyn Error) -> String {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        message = format!("{message}: {error}");
        source = error.source();
    }
    message
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pool")
    }
}
