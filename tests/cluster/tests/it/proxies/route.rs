//! A route to the nodes: one proxy and one HTTP version.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response, Version, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use shardloom_harness::http::call_path;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Requests per connection. They are concurrent in HTTP/2 and sequential in HTTP/1.1.
pub(super) const REQUESTS_PER_CONNECTION: usize = 2;

/// A client's route to the nodes.
#[derive(Clone)]
pub(super) struct ProxyRoute {
    pub(super) proxy: SocketAddr,
    pub(super) version: Version,
    /// The proxy's display name.
    pub(super) name: &'static str,
    /// Distinguishes clients that use the same route.
    pub(super) client: usize,
}

impl ProxyRoute {
    /// Returns the key of the counter that this route's requests increment.
    pub(super) fn key(&self) -> String {
        format!("{} by {:?}, client {}", self.name, self.version, self.client)
    }

    /// Builds a request that increments the counter.
    fn add(&self) -> Result<Request<Full<Bytes>>> {
        let path = call_path("counter", &self.key(), "add");
        let request = match self.version {
            Version::HTTP_2 => Request::post(format!("http://{}{path}", self.proxy)),
            _ => Request::post(path).header(header::HOST, self.proxy.to_string()),
        };
        Ok(request.body(Full::from("1"))?)
    }

    /// Sends a few increments over a new connection, and returns the errors of those that failed. Fails if
    /// the proxy does not accept the connection.
    pub(super) async fn send(&self) -> Result<Vec<String>> {
        let error_text = |reply: Result<String>| reply.err().map(|error| format!("{error:#}"));
        let stream =
            TokioIo::new(TcpStream::connect(self.proxy).await.context("cannot connect to the proxy")?);
        // Dropping this set stops the task that drives the connection.
        let mut driver = JoinSet::new();
        if self.version == Version::HTTP_2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            driver.spawn(async move { drop(connection.await) });
            let responses = (0..REQUESTS_PER_CONNECTION).map(|_| Ok(sender.send_request(self.add()?)));
            let mut replies = Vec::new();
            // Send all requests before awaiting any of them.
            for reply in responses.collect::<Result<Vec<_>>>()? {
                replies.extend(error_text(read(reply.await).await));
            }
            return Ok(replies);
        }
        let (mut sender, connection) = http1::handshake(stream).await?;
        driver.spawn(async move { drop(connection.await) });
        let mut replies = Vec::new();
        for _ in 0..REQUESTS_PER_CONNECTION {
            sender.ready().await.context("the proxy has closed the connection")?;
            replies.extend(error_text(read(sender.send_request(self.add()?).await).await));
        }
        Ok(replies)
    }
}

/// Returns the body of a response. Fails unless the status is 200.
async fn read(reply: hyper::Result<Response<Incoming>>) -> Result<String> {
    let (head, body) = reply?.into_parts();
    let text = String::from_utf8_lossy(&body.collect().await?.to_bytes()).into_owned();
    ensure!(head.status == 200, "{} {text}", head.status);
    Ok(text)
}
