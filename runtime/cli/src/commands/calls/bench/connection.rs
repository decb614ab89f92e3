//! A keep-alive connection with minimal work per call: one write, one read and no copying. The benchmark must
//! measure the cluster, not the client, and hyper needs about 50% more CPU time per call.

use std::io;
use std::time::{Duration, Instant};

use shardloom_transport::outbound::{ClientTlsStream, TrustStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::response::{BodyFraming, CallFailure, ResponseHead, end_of_chunks, parse_head};

/// The timeout for connecting, including DNS lookup and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum idle time before reuse. A node closes idle connections after 10 s, and a request sent at that
/// moment may be lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// The initial buffer size, which fits most responses.
const BUFFER_BYTES: usize = 4 * 1024;
/// The maximum size of a response head.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The largest body that is buffered. Larger bodies are read and discarded.
const BUFFERED_BYTES_MAX: u64 = 64 * 1024;
/// The maximum size of a chunked body. A workload's reply is at most 64 MiB.
const CHUNKED_BYTES_MAX: usize = 65 << 20;

/// A connection to a node.
pub(super) struct Connection {
    stream: Stream,
    bytes: Vec<u8>,
    /// The length of the received part of `bytes`.
    filled_bytes: usize,
    last_used: Instant,
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<ClientTlsStream>),
}

/// The address and TLS settings for a connection.
#[derive(Debug, Clone)]
pub(super) struct ConnectTarget {
    /// The host, without IPv6 brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// The trust roots, if TLS is used.
    pub(super) trust: Option<TrustStore>,
}

impl Connection {
    /// Connects to `target`. On failure, no request has been sent.
    pub(super) async fn open(target: &ConnectTarget) -> Result<Connection, String> {
        let connect = async {
            let describe = |error: io::Error| error.to_string();
            let stream = TcpStream::connect((target.host.as_str(), target.port)).await.map_err(describe)?;
            stream.set_nodelay(true).map_err(describe)?;
            let Some(trust) = &target.trust else { return Ok(Stream::Plain(stream)) };
            let tls_result = trust.connect(&target.host, stream).await;
            tls_result.map(|stream| Stream::Tls(Box::new(stream))).map_err(|error| error.to_string())
        };
        let timed_out = |_| format!("connection timed out after {} s", CONNECT_TIMEOUT.as_secs());
        let stream = timeout(CONNECT_TIMEOUT, connect).await.map_err(timed_out)??;
        Ok(Connection { stream, bytes: vec![0; BUFFER_BYTES], filled_bytes: 0, last_used: Instant::now() })
    }

    /// Returns whether the connection is reusable: it has not been idle too long, and the node has not closed
    /// it.
    pub(super) fn is_reusable(&self, now: Instant) -> bool {
        let stream = match &self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.get_ref().0,
        };
        // If the socket is readable, it was closed or has unsolicited data.
        let probe = stream.try_read(&mut [0]);
        now < self.last_used + IDLE_TIMEOUT
            && probe.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Sends a request and reads the whole response. On failure, the request may still have been executed.
    pub(super) async fn exchange(
        &mut self,
        request: &[u8],
        is_head_request: bool,
    ) -> Result<ResponseHead, String> {
        let write_result = match &mut self.stream {
            Stream::Plain(stream) => stream.write_all(request).await,
            Stream::Tls(stream) => match stream.write_all(request).await {
                Ok(()) => stream.flush().await,
                Err(error) => Err(error),
            },
        };
        write_result.map_err(|error| error.to_string())?;
        self.filled_bytes = 0;
        let head = self.read_head(is_head_request).await?;
        self.read_body(&head).await?;
        self.last_used = Instant::now();
        Ok(head)
    }

    /// Returns the failure described by the last response.
    pub(super) fn failure(&self, head: &ResponseHead) -> CallFailure {
        CallFailure::from_response(head, self.bytes.get(head.bytes..self.filled_bytes).unwrap_or_default())
    }

    /// Returns the advertised address of the node that ran the last call.
    pub(super) fn advertised_address(&self, head: &ResponseHead) -> &str {
        let bytes = self.bytes.get(head.address.clone()).unwrap_or_default();
        std::str::from_utf8(bytes).unwrap_or_default()
    }

    async fn read_head(&mut self, is_head_request: bool) -> Result<ResponseHead, String> {
        loop {
            self.read().await?;
            while let Some(head) =
                parse_head(self.bytes.get(..self.filled_bytes).unwrap_or_default(), is_head_request)?
            {
                if head.status >= 200 {
                    return Ok(head);
                }
                // Skip a 1xx interim response. The final response follows.
                self.bytes.copy_within(head.bytes..self.filled_bytes, 0);
                self.filled_bytes -= head.bytes;
            }
            if self.filled_bytes > HEAD_BYTES_MAX {
                return Err("the response headers are too large".into());
            }
        }
    }

    async fn read_body(&mut self, head: &ResponseHead) -> Result<(), String> {
        let received_bytes = self.filled_bytes - head.bytes;
        match head.body {
            BodyFraming::Length(length) => {
                let excess_data = || "unexpected data after the response body".to_owned();
                let mut remaining_bytes =
                    length.checked_sub(received_bytes as u64).ok_or_else(excess_data)?;
                while remaining_bytes > 0 {
                    if length > BUFFERED_BYTES_MAX {
                        self.filled_bytes = head.bytes;
                    }
                    remaining_bytes =
                        remaining_bytes.checked_sub(self.read().await? as u64).ok_or_else(excess_data)?;
                }
            }
            BodyFraming::Chunked => {
                let mut offset = head.bytes;
                while end_of_chunks(self.bytes.get(..self.filled_bytes).unwrap_or_default(), &mut offset)?
                    .is_none()
                {
                    if self.filled_bytes > CHUNKED_BYTES_MAX {
                        return Err("the chunked response body is too large".into());
                    }
                    self.read().await?;
                }
            }
            BodyFraming::UntilClosed => loop {
                if (self.filled_bytes - head.bytes) as u64 > BUFFERED_BYTES_MAX {
                    self.filled_bytes = head.bytes;
                }
                if self.read_some().await? == 0 {
                    break;
                }
            },
        }
        Ok(())
    }

    /// Reads at least one byte.
    async fn read(&mut self) -> Result<usize, String> {
        match self.read_some().await? {
            0 => Err("the connection closed before the response was complete".into()),
            count => Ok(count),
        }
    }

    async fn read_some(&mut self) -> Result<usize, String> {
        if self.filled_bytes == self.bytes.len() {
            self.bytes.resize(self.bytes.len() * 2, 0);
        }
        let free_space = self.bytes.get_mut(self.filled_bytes..).unwrap_or_default();
        let read_result = match &mut self.stream {
            Stream::Plain(stream) => stream.read(free_space).await,
            Stream::Tls(stream) => stream.read(free_space).await,
        };
        let count = read_result.map_err(|error| error.to_string())?;
        self.filled_bytes += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Serves a response in pieces, twice on one connection, and returns the client's results.
    fn read(
        pieces: &'static [&'static [u8]],
    ) -> (Result<ResponseHead, String>, Result<ResponseHead, String>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                for _ in 0..2 {
                    stream.read_exact(&mut [0; 4]).await.unwrap();
                    for piece in pieces {
                        stream.write_all(piece).await.unwrap();
                        stream.flush().await.unwrap();
                        tokio::task::yield_now().await;
                    }
                }
            };
            let client = async {
                let target = ConnectTarget { host: "127.0.0.1".into(), port, trust: None };
                let mut connection = Connection::open(&target).await.unwrap();
                let first = connection.exchange(b"ask ", false).await;
                let is_reusable = connection.is_reusable(Instant::now());
                assert!(first.is_err() || is_reusable, "the connection must be reusable");
                (first, connection.exchange(b"ask ", false).await)
            };
            tokio::join!(serve, client).1
        })
    }

    #[test]
    fn reads_fragmented_response() {
        let (first, second) = read(&[
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nconte",
            b"nt-length: 3\r\n\r\na",
            b"bc",
        ]);
        assert_eq!(first.unwrap().body, BodyFraming::Length(3));
        assert_eq!(second.unwrap().status, 200);
    }

    #[test]
    fn discards_oversized_body() {
        const PIECE: &[u8] = &[b'x'; 100_000];
        let (first, second) =
            read(&[b"HTTP/1.1 200 OK\r\ncontent-length: 300000\r\n\r\n", PIECE, PIECE, PIECE]);
        assert_eq!((first.unwrap().status, second.unwrap().status), (200, 200));
    }

    #[test]
    fn reads_chunked_body() {
        let (first, second) =
            read(&[b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r", b"\nabc\r\n0\r\n", b"\r\n"]);
        assert_eq!((first.unwrap().body, second.unwrap().body), (BodyFraming::Chunked, BodyFraming::Chunked));
    }

    #[test]
    fn rejects_trailing_data() {
        let (first, _) = read(&[b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\nabc"]);
        assert!(first.unwrap_err().contains("unexpected data"));
    }
}
