//! Connections: accepted up to a bound, served by hyper, closed so that the last reply still arrives.
//!
//! | file | sees to |
//! |---|---|
//! | `listener`, `tls`, `descriptors` | the port, HTTPS, and how many connections fit |
//! | `http_version`, `malformed` | HTTP/2 or HTTP/1.1, and what is neither |
//! | `idle`, `paced`, `unread` | clients that stand still, read slowly, or send a body that nobody reads |
//! | `pauses` | clients that left while this process was paused |
//! | `takeover` | connections that become feeds or sockets |

pub(crate) mod descriptors;
pub(crate) mod http_version;
pub(crate) mod idle;
pub(crate) mod listener;
pub(crate) mod malformed;
pub(crate) mod paced;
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
use shardloom_threads::follow;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tower::Service;

use self::http_version::Begun;
use self::idle::{Held, InHand, Waiting, Waits};
use self::malformed::PlainWords;
use self::paced::{Paced, Streams};
use self::takeover::{Apart, Seat, Takeover};
use self::unread::Unread;
use crate::calls::in_flight::Share;
use crate::server::shutdown::Shutdown;

/// How long a connection is read after its last reply, so that a client that is still sending gets to see the
/// reply: to close at once would reset the connection, and the reply with it.
const LINGER_MAX: Duration = Duration::from_secs(5);
/// How long at most when the node is about to end: clients keep idle connections open and do not notice that
/// we are gone.
const LINGER_AT_END: Duration = Duration::from_millis(250);
/// Bytes of one request of HTTP/2 that may have come and wait: as much as is on its way over a long distance.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// Once the node ends, it accepts connections until none has come for so long: to close the port resets those
/// that wait there.
const NOBODY_COMES: Duration = Duration::from_millis(10);
/// Some clients never leave a pause.
const ACCEPTS_AT_END_MAX: Duration = Duration::from_secs(1);
/// How often a connection is looked at then, whether it is idle.
const LOOK_AT_END_EVERY: Duration = Duration::from_millis(50);
/// How often a connection of HTTP/2 is looked at, whether anybody has a request of it in hand.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a client that was asked to go may take.
const GOES_WITHIN: Duration = Duration::from_secs(10);
/// Requests of one client of HTTP/2 at once: as browsers expect. Each counts as a call in flight besides.
const STREAMS_MAX: u32 = 100;
/// How much is read at once meanwhile.
const LINGER_BUFFER_BYTES: usize = 64 << 10;

/// Marks the requests that came by TLS.
#[derive(Debug, Clone, Copy)]
pub struct Secured;

/// The far end of a request's connection.
#[derive(Debug, Clone, Copy)]
pub struct Peer(pub SocketAddr);

/// How the requests of a listener come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    /// As they are.
    Plain,
    /// By TLS.
    Tls,
}

/// What bounds connections.
#[derive(Debug, Clone)]
pub struct Bounds {
    /// Open at once; the next ones wait to be accepted.
    pub connections: usize,
    /// Places for the connections of followers, as far as there are descriptors. Further followers keep
    /// theirs among the others.
    pub apart: Arc<Semaphore>,
    /// Bytes of a request line and all headers.
    pub head_bytes: usize,
    /// How long a connection may stand still.
    pub waits: Waits,
    /// Bytes that one connection may leave unread: of requests of HTTP/2 that it has sent, and of replies
    /// that it does not take.
    pub unread_bytes: u32,
    /// How their requests come.
    pub carrier: Carrier,
}

/// What answers the requests of a listener.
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

/// Accepts and serves until `shutdown.close`, and then until the last connection has ended.
pub async fn serve<L>(listener: L, routes: impl Routes, bounds: Bounds, shutdown: Shutdown)
where
    L: Listener<Addr = SocketAddr>,
{
    let pauses = Arc::clone(&bounds.waits.pauses);
    tokio::select! {
        biased;
        () = pauses.run() => {}
        () = accept(listener, routes, bounds, shutdown) => {}
    }
}

async fn accept<L>(mut listener: L, routes: impl Routes, bounds: Bounds, shutdown: Shutdown)
where
    L: Listener<Addr = SocketAddr>,
{
    let _done = shutdown.done.clone().drop_guard();
    let room = Arc::new(Semaphore::new(bounds.connections.min(Semaphore::MAX_PERMITS)));
    let mut connections = JoinSet::new();
    let mut end = pin!(async {
        shutdown.close.cancelled().await;
        if !shutdown.hands_on {
            sleep(ACCEPTS_AT_END_MAX).await;
        }
    });
    loop {
        let quiet = async {
            shutdown.close.cancelled().await;
            sleep(NOBODY_COMES).await;
        };
        let accepted = async {
            let room = Arc::clone(&room).acquire_owned().await;
            (listener.accept().await, room)
        };
        tokio::select! {
            biased;
            () = &mut end => break,
            // Reap finished connections so that the set does not grow.
            Some(_) = connections.join_next() => {}
            ((io, from), room) = accepted => {
                let (routes, bounds, shutdown) = (routes.clone(), bounds.clone(), shutdown.clone());
                // The semaphore is never closed.
                let Ok(room) = room else { break };
                let seat = Arc::new(Seat::new(room, bounds.waits.open.clone()));
                connections.spawn(follow(async move { serve_one((io, from, seat), routes, &bounds, &shutdown).await }));
            }
            // Polled last, because closing the listener would reset a connection that is waiting.
            () = quiet => break,
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn serve_one<I>(
    (io, from, seat): (I, SocketAddr, Arc<Seat>),
    routes: impl Routes,
    bounds: &Bounds,
    shutdown: &Shutdown,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let leave = shutdown.leave.clone();
    let carrier = bounds.carrier;
    let in_hand = InHand::default();
    let io = Waiting::new(io, bounds.waits.clone(), InHand::clone(&in_hand), shutdown.close.clone());
    let asks_until = Instant::now() + bounds.waits.at_end;
    let asks_nothing = async {
        shutdown.close.cancelled().await;
        sleep_until(asks_until).await;
    };
    let begun = tokio::select! {
        begun = Begun::of(io) => begun,
        () = asks_nothing => return,
    };
    let (requests, share) = (Arc::downgrade(&in_hand), Share::new(bounds.unread_bytes.into()));
    let seats = Arc::new((Arc::clone(&seat), Arc::clone(&bounds.apart)));
    let service = service_fn(move |request: Request<Incoming>| {
        let seats = Arc::clone(&seats);
        let mut routes = routes.clone();
        let leave = leave.clone();
        let (held, share) = (InHand::clone(&in_hand), Arc::clone(&share));
        let is_older = request.version() < Version::HTTP_2;
        async move {
            let hold = || InHand::clone(&held);
            let (unread, waits) = (Unread::default(), request.headers().contains_key(header::EXPECT));
            let mut request = request.map(|body| Body::new(Held { body: unread.of(body), _in_hand: hold() }));
            request.extensions_mut().insert(Peer(from));
            if carrier == Carrier::Tls {
                request.extensions_mut().insert(Secured);
            }
            let mut response = share.answer(routes.call(request)).await;
            // Later versions say it for all requests at once.
            let mut is_last = is_older && (unread.is_left(waits).await || leave.is_cancelled());
            if let (true, Ok(given)) = (is_older, &mut response)
                && given.extensions().get::<Apart>().is_some()
            {
                seats.0.move_to(&seats.1);
                let takeover = given.extensions_mut().remove::<Takeover>();
                is_last = takeover.is_none();
                *seats.0.takeover() = takeover.unwrap_or_default();
            }
            if let (true, Ok(response)) = (is_last, &mut response) {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response.map(|response| response.map(|body| Held { body, _in_hand: hold() }))
        }
        .boxed()
    });
    let io = match begun {
        (mut io, true) => {
            io.io_mut().watch_writes_alone();
            return serve_streams(io, service, bounds, shutdown, requests).await;
        }
        (io, false) => io,
    };
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        // `Waiting` tells heads from the time between requests.
        .header_read_timeout(None)
        .max_header_size(bounds.head_bytes)
        .serve_connection(TokioIo::new(PlainWords::new(io)), service);
    let is_complete = {
        let mut served = pin!(poll_fn(|cx| connection.poll_without_shutdown(cx)));
        let look = async || {
            shutdown.close.cancelled().await;
            sleep(LOOK_AT_END_EVERY).await;
        };
        loop {
            tokio::select! {
                // What goes wrong on a connection is its client's to notice.
                ended = &mut served => {
                    let Err(error) = ended else { break true };
                    tracing::debug!(%from, ?error, "connection closed with an error");
                    break error.is_parse();
                }
                // It ends with its next reply, or once it has been idle: its clocks are read whenever it is
                // polled.
                () = look() => {}
            }
        }
    };
    if is_complete {
        // The last response may still be in hyper's buffer, which `into_parts` drops. Awaiting the connection
        // flushes it; `PlainWords` ignores the shutdown that follows.
        let _ = (&mut connection).await;
    }
    let http1::Parts { io, read_buf, .. } = connection.into_parts();
    let (mut io, taker) = (io.into_inner().into_inner(), seat.takeover().take());
    if let Some(taker) = taker {
        io.io_mut().watch_writes_alone();
        return taker(Box::new(io), read_buf).await;
    }
    io.io_mut().watch_no_more();
    linger(io, &shutdown.close).await;
}

/// Serves a connection of HTTP/2, whose requests run beside each other.
async fn serve_streams<I, S, B>(io: I, service: S, bounds: &Bounds, shutdown: &Shutdown, requests: Weak<()>)
where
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
        async move { Ok::<_, Infallible>(response.await?.map(|body| Paced::new(body))) }
    });
    // Held by the connection's wrapper and the service alone.
    let nobodys = requests.strong_count();
    let head_bytes = u32::try_from(bounds.head_bytes).unwrap_or(u32::MAX);
    let connection = http2::Builder::new(Streams::new(bounds.waits.write))
        .timer(TokioTimer::new())
        .max_header_list_size(head_bytes)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        // One request that waits must not stop the others.
        .initial_connection_window_size(bounds.unread_bytes)
        .serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection);
    let mut idle_since = Instant::now();
    let is_idle = loop {
        tokio::select! {
            // What goes wrong on a connection is its client's to notice.
            _ = connection.as_mut() => return,
            () = shutdown.close.cancelled() => break false,
            () = sleep(LOOK_EVERY) => {}
        }
        if requests.strong_count() > nobodys {
            idle_since = Instant::now();
        } else if idle_since.elapsed() >= bounds.waits.idle_max() {
            break true;
        }
    };
    connection.as_mut().graceful_shutdown();
    let _ = if is_idle { timeout(GOES_WITHIN, connection).await.ok() } else { Some(connection.await) };
}

/// Says that nothing more comes, and reads on until the client says the same.
async fn linger<I: AsyncRead + AsyncWrite + Unpin>(mut io: I, close: &CancellationToken) {
    let read_on = async {
        io.shutdown().await?;
        let mut ignored = vec![0; LINGER_BUFFER_BYTES];
        while io.read(&mut ignored).await? > 0 {}
        std::io::Result::Ok(())
    };
    let long_enough = async {
        let _ = timeout(LINGER_MAX - LINGER_AT_END, close.cancelled()).await;
        sleep(LINGER_AT_END).await;
    };
    tokio::select! {
        _ = read_on => {}
        () = long_enough => {}
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use prometheus_client::metrics::gauge::Gauge;
    use tokio::io::duplex;

    use super::*;
    use crate::config::limits::{Limits, Timings};
    use crate::front::serve::bounds;

    /// The request's body never ends, so hyper finishes as soon as it has buffered the response. The pipe is
    /// too small to take that response in one write.
    #[tokio::test]
    async fn last_response_is_flushed() {
        let body = "x".repeat(4_000);
        let routes = Router::new().fallback({
            let body = body.clone();
            async move || body
        });
        let bounds = bounds(&Limits::default(), &Timings::default(), Gauge::default(), Carrier::Plain);
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let seat = Arc::new(Seat::new(permit, Gauge::default()));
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
        let (from, shutdown) = (SocketAddr::from(([127, 0, 0, 1], 1)), Shutdown::default());
        let served = Box::pin(serve_one((server, from, seat), routes, &bounds, &shutdown));
        let (response, ()) = tokio::join!(request, served);
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with(&body), "{response}");
    }
}
