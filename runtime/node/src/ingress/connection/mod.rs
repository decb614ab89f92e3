//! Accepts connections up to a limit, serves them with hyper, and closes them without losing the last
//! response.
//!
//! | module | handles |
//! |---|---|
//! | `listener`, `tls` | the port and HTTPS |
//! | `http_version`, `malformed` | detecting HTTP/2 or HTTP/1.1, and requests that are neither |
//! | `idle`, `backpressure`, `unread` | idle clients, slow readers, and unread request bodies |
//! | `pauses` | clients that disconnected while this process was paused |
//! | `takeover` | connections that become feeds or WebSockets |

pub(crate) mod backpressure;
pub(crate) mod http_version;
pub(crate) mod idle;
pub(crate) mod listener;
pub(crate) mod malformed;
pub(crate) mod pauses;
pub(crate) mod takeover;
pub(crate) mod tls;
pub(crate) mod unread;

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::{HeaderValue, Request, Response, Version, header};
use axum::serve::Listener;
use bytes::Bytes;
use futures::future::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use shardloom_threads::run_on_call_threads;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tower::Service;

use self::backpressure::{PacedBody, StreamExecutor};
use self::http_version::SniffedIo;
use self::idle::{ActivityToken, ConnectionTimeouts, TimeoutIo, TrackedBody};
use self::malformed::ErrorBodyIo;
use self::takeover::{ConnectionSlot, HoldingIo, SubscriberResponse, TakenConnection, Takeover};
use self::unread::UnreadTracker;
use shardloom::calls::in_flight::ConnectionBudget;

use crate::server::shutdown::Shutdown;

/// Time for which a connection is still read after its last response, so that a client that is still sending
/// receives it. Closing immediately would reset the connection and discard the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);
/// The linger time during shutdown. Short, because clients keep idle connections open and do not notice the
/// close.
const SHUTDOWN_LINGER: Duration = Duration::from_millis(250);
/// The HTTP/2 flow control window per stream, sized for the data in flight on a long-distance link.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// During shutdown, the node keeps accepting until no connection has arrived for this long, because closing
/// the port resets the connections in its backlog.
const ACCEPT_QUIET_PERIOD: Duration = Duration::from_millis(10);
/// Maximum time to keep accepting during shutdown, since some clients never pause.
const SHUTDOWN_ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between idle checks during shutdown.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which an HTTP/2 connection is checked for active requests.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time allowed for an idle HTTP/2 client to disconnect after GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent streams per HTTP/2 connection, as browsers expect. Each also counts as a call
/// in flight.
const STREAMS_MAX: u32 = 100;
/// Size of the read buffer while lingering.
const LINGER_BUFFER_BYTES: usize = 64 << 10;

/// Marks requests that arrived over TLS.
#[derive(Debug, Clone, Copy)]
pub struct ViaTls;

/// The remote address of a request's connection.
#[derive(Debug, Clone, Copy)]
pub struct RemoteAddr(pub SocketAddr);

/// Whether a listener uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    Plain,
    Tls,
}

/// Limits on a listener's connections.
#[derive(Debug, Clone)]
pub struct ConnectionLimits {
    /// Maximum number of open connections. Further connections wait to be accepted.
    pub connections: usize,
    /// A separate pool of permits for subscriber connections, as far as file descriptors allow. Further
    /// subscribers keep their regular connection permit.
    pub subscriber_permits: Arc<Semaphore>,
    /// Maximum size of the request line and all headers.
    pub head_bytes: usize,
    /// Timeouts for idle and stalled connections.
    pub timeouts: ConnectionTimeouts,
    /// Maximum unread bytes per connection. Applies to HTTP/2 request data that the client has sent, and to
    /// responses that it has not read.
    pub unread_bytes: u32,
    pub tls_mode: TlsMode,
}

/// The service that handles a listener's requests.
pub trait Routes:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
    + Clone
    + Unpin
    + Send
    + 'static
{
}

impl<S> Routes for S where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Unpin
        + Send
        + 'static
{
}

/// Accepts connections until `shutdown.close`, then serves the open ones until they have all closed.
pub async fn serve<L>(listener: L, routes: impl Routes, limits: ConnectionLimits, shutdown: Shutdown)
where
    L: Listener<Addr = SocketAddr>,
{
    let pauses = Arc::clone(&limits.timeouts.pauses);
    tokio::select! {
        biased;
        () = pauses.run() => {}
        () = accept(listener, routes, limits, shutdown) => {}
    }
}

async fn accept<L>(mut listener: L, routes: impl Routes, limits: ConnectionLimits, shutdown: Shutdown)
where
    L: Listener<Addr = SocketAddr>,
{
    let _done = shutdown.done.clone().drop_guard();
    let capacity = Arc::new(Semaphore::new(limits.connections.min(Semaphore::MAX_PERMITS)));
    let mut connections = JoinSet::new();
    let mut end = pin!(async {
        shutdown.close.cancelled().await;
        if !shutdown.has_successor {
            sleep(SHUTDOWN_ACCEPT_TIMEOUT).await;
        }
    });
    loop {
        let quiet_period = async {
            shutdown.close.cancelled().await;
            sleep(ACCEPT_QUIET_PERIOD).await;
        };
        let accept_future = async {
            let capacity = Arc::clone(&capacity).acquire_owned().await;
            (listener.accept().await, capacity)
        };
        tokio::select! {
            biased;
            () = &mut end => break,
            // Reap finished connections so that the set does not grow.
            Some(_) = connections.join_next() => {}
            ((io, from), capacity) = accept_future => {
                let (routes, limits, shutdown) = (routes.clone(), limits.clone(), shutdown.clone());
                // The semaphore is never closed.
                let Ok(capacity) = capacity else { break };
                let slot = Arc::new(ConnectionSlot::new(capacity, limits.timeouts.open.clone()));
                connections.spawn(run_on_call_threads(async move {
                    serve_one(io, from, slot, routes, &limits, &shutdown).await
                }));
            }
            // Polled last, because closing the listener would reset a connection that is waiting.
            () = quiet_period => break,
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn serve_one<I>(
    io: I,
    from: SocketAddr,
    slot: Arc<ConnectionSlot>,
    routes: impl Routes,
    limits: &ConnectionLimits,
    shutdown: &Shutdown,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let drain_token = shutdown.drain.clone();
    let tls_mode = limits.tls_mode;
    let active = ActivityToken::default();
    let io =
        TimeoutIo::new(io, limits.timeouts.clone(), ActivityToken::clone(&active), shutdown.close.clone());
    let first_request_deadline = Instant::now() + limits.timeouts.shutdown_idle;
    let no_request = async {
        shutdown.close.cancelled().await;
        sleep_until(first_request_deadline).await;
    };
    let sniff_result = tokio::select! {
        sniff_result = SniffedIo::sniff(io) => sniff_result,
        () = no_request => return,
    };
    let (requests, budget) = (Arc::downgrade(&active), ConnectionBudget::new(limits.unread_bytes.into()));
    let slots = Arc::new((Arc::clone(&slot), Arc::clone(&limits.subscriber_permits)));
    let pauses = Arc::clone(&limits.timeouts.pauses);
    let service = service_fn(move |request: Request<Incoming>| {
        let slots = Arc::clone(&slots);
        let mut routes = routes.clone();
        let drain_token = drain_token.clone();
        let (activity, budget) = (ActivityToken::clone(&active), Arc::clone(&budget));
        let is_http1 = request.version() < Version::HTTP_2;
        let may_be_abandoned = !is_http1 && pauses.was_paused();
        async move {
            if may_be_abandoned {
                // hyper notices a reset stream only while the request waits, and a call may start at once.
                tokio::task::yield_now().await;
            }
            let hold = || ActivityToken::clone(&activity);
            let (unread, expects_continue) =
                (UnreadTracker::default(), request.headers().contains_key(header::EXPECT));
            let mut request =
                request.map(|body| Body::new(TrackedBody { body: unread.track(body), _activity: hold() }));
            request.extensions_mut().insert(RemoteAddr(from));
            if tls_mode == TlsMode::Tls {
                request.extensions_mut().insert(ViaTls);
            }
            let mut response = budget.scope(routes.call(request)).await;
            // HTTP/2 signals the close for the whole connection instead.
            let mut is_last = is_http1
                && (unread.remains_after_drain(expects_continue).await || drain_token.is_cancelled());
            if let (true, Ok(response)) = (is_http1, &mut response)
                && response.extensions().get::<SubscriberResponse>().is_some()
            {
                slots.0.move_to(&slots.1);
                let takeover = response.extensions_mut().remove::<Takeover>();
                is_last = takeover.is_none();
                *slots.0.takeover() = takeover;
            }
            if let (true, Ok(response)) = (is_last, &mut response) {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response.map(|response| response.map(|body| TrackedBody { body, _activity: hold() }))
        }
        .boxed()
    });
    let io = match sniff_result {
        (mut io, true) => {
            io.io_mut().disable_read_timeouts();
            return serve_http2(io, service, limits, shutdown, requests).await;
        }
        (io, false) => io,
    };
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        // `TimeoutIo` handles this timeout, and distinguishes reading a head from the idle time between
        // requests.
        .header_read_timeout(None)
        .max_header_size(limits.head_bytes)
        .serve_connection(TokioIo::new(ErrorBodyIo::new(HoldingIo::new(io, Arc::clone(&slot)))), service);
    let is_complete = {
        let mut serve_future = pin!(poll_fn(|cx| connection.poll_without_shutdown(cx)));
        // All connections share the lock of the parent token.
        let close = shutdown.close.child_token();
        let poll_tick = async || {
            close.cancelled().await;
            sleep(SHUTDOWN_POLL_INTERVAL).await;
        };
        loop {
            tokio::select! {
                // Connection errors are the client's concern.
                ended = &mut serve_future => {
                    let Err(error) = ended else { break true };
                    tracing::debug!(%from, ?error, "connection closed with an error");
                    break error.is_parse();
                }
                // The connection closes after its next response or once it is idle. Its timeouts are checked
                // whenever it is polled.
                () = poll_tick() => {}
            }
        }
    };
    if is_complete {
        // The last response may still be in hyper's buffer, which `into_parts` drops. Awaiting the connection
        // flushes it; `ErrorBodyIo` ignores the shutdown that follows.
        let _ = (&mut connection).await;
    }
    let http1::Parts { io, read_buf, .. } = connection.into_parts();
    let HoldingIo { mut io, held, .. } = io.into_inner().into_inner();
    let upgrade_handler = slot.takeover().as_ref().and_then(Takeover::take);
    if let Some(upgrade_handler) = upgrade_handler {
        io.io_mut().disable_read_timeouts();
        return upgrade_handler(TakenConnection { io: Box::new(io), input: read_buf, response: held }).await;
    }
    io.io_mut().disable_timeouts();
    linger(io, &shutdown.close).await;
}

/// Serves an HTTP/2 connection, whose requests run concurrently.
async fn serve_http2<I, S, B>(
    io: I,
    service: S,
    limits: &ConnectionLimits,
    shutdown: &Shutdown,
    requests: Weak<()>,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: hyper::service::Service<Request<Incoming>, Response = Response<B>, Error = Infallible>
        + Send
        + 'static,
    S::Future: Send + 'static,
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let service = service_fn(move |request| {
        let response = service.call(request);
        async move { Ok::<_, Infallible>(response.await?.map(|body| PacedBody::new(body))) }
    });
    // With no active requests, only the I/O wrapper and the service hold a reference.
    let idle_refs = requests.strong_count();
    let head_bytes = u32::try_from(limits.head_bytes).unwrap_or(u32::MAX);
    let connection = http2::Builder::new(StreamExecutor::new(limits.timeouts.write))
        .timer(TokioTimer::new())
        .max_header_list_size(head_bytes)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        // One stalled request must not block the others.
        .initial_connection_window_size(limits.unread_bytes)
        .serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection);
    let mut idle_since = Instant::now();
    let is_idle = loop {
        tokio::select! {
            // Connection errors are the client's concern.
            _ = connection.as_mut() => return,
            () = shutdown.close.cancelled() => break false,
            () = sleep(IDLE_POLL_INTERVAL) => {}
        }
        if requests.strong_count() > idle_refs {
            idle_since = Instant::now();
        } else if idle_since.elapsed() >= limits.timeouts.idle_max() {
            break true;
        }
    };
    connection.as_mut().graceful_shutdown();
    let _ = if is_idle { timeout(GOAWAY_TIMEOUT, connection).await.ok() } else { Some(connection.await) };
}

/// Shuts down the write side, then discards input until the client closes too or the linger time expires.
async fn linger<I: AsyncRead + AsyncWrite + Unpin>(mut io: I, close: &CancellationToken) {
    let drain = async {
        io.shutdown().await?;
        let mut discard_buffer = vec![0; LINGER_BUFFER_BYTES];
        while io.read(&mut discard_buffer).await? > 0 {}
        std::io::Result::Ok(())
    };
    let linger_timeout = async {
        let _ = timeout(LINGER_TIMEOUT - SHUTDOWN_LINGER, close.cancelled()).await;
        sleep(SHUTDOWN_LINGER).await;
    };
    tokio::select! {
        _ = drain => {}
        () = linger_timeout => {}
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use prometheus_client::metrics::gauge::Gauge;
    use tokio::io::duplex;

    use super::*;
    use crate::ingress::connection_limits::connection_limits;
    use shardloom::config::limits::{Limits, Timings};

    /// The request's body never ends, so hyper finishes as soon as it has buffered the response. The pipe is
    /// too small to take that response in one write.
    #[tokio::test]
    async fn last_response_is_flushed() {
        let body = "x".repeat(4_000);
        let routes = Router::new().fallback({
            let body = body.clone();
            async move || body
        });
        let limits =
            connection_limits(&Limits::default(), &Timings::default(), Gauge::default(), TlsMode::Plain);
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let slot = Arc::new(ConnectionSlot::new(permit, Gauge::default()));
        let (mut client, server) = duplex(256);
        let request = async move {
            client
                .write_all(b"POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n")
                .await
                .unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            response
        };
        let (remote_address, shutdown) = (SocketAddr::from(([127, 0, 0, 1], 1)), Shutdown::default());
        let serve_future = Box::pin(serve_one(server, remote_address, slot, routes, &limits, &shutdown));
        let (response, ()) = tokio::join!(request, serve_future);
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with(&body), "{response}");
    }
}
