//! A mock HTTP server whose response a case sends chunk by chunk.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use anyhow::{Result, ensure};
use shardloom_harness::http::REPLY_TIMEOUT;
use shardloom_harness::wait::until;

/// The grant that lets a workload reach the mock.
pub(super) const GRANT: &str = "http:127.0.0.1";

pub(super) struct MockServer(TcpListener);

/// A response in progress. Dropping it before [`MockResponse::finish`] interrupts the body.
pub(super) struct MockResponse(TcpStream);

impl MockServer {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        Ok(MockServer(listener))
    }

    pub(super) fn url(&self) -> Result<String> {
        Ok(format!("http://{}/stream?a=b%20c", self.0.local_addr()?))
    }

    /// Returns whether a connection is waiting to be accepted.
    pub(super) fn was_contacted(&self) -> bool {
        !self.0.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Waits for the request of the method `fetch`, checks it, and sends the response headers.
    pub(super) fn respond(&self, status: u16) -> Result<MockResponse> {
        let (mut stream, _) = until("the handler's request", REPLY_TIMEOUT, || Ok(self.0.accept()?))?;
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let (mut reader, mut head) = (BufReader::new(&stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(reader.read_line(&mut head)? > 0, "the request is truncated: {head:?}");
        }
        for line in ["POST /stream?a=b%20c HTTP/1.1", "x-mine: sent", "content-length: 4"] {
            ensure!(head.lines().any(|other| other == line), "the request lacks {line:?}: {head:?}");
        }
        let mut body = [0; 4];
        reader.read_exact(&mut body)?;
        ensure!(&body == b"ping", "the request body is {body:?}");
        let headers = "transfer-encoding: chunked\r\nconnection: close\r\nx-theirs: received";
        stream.write_all(format!("HTTP/1.1 {status} Mock\r\n{headers}\r\n\r\n").as_bytes())?;
        Ok(MockResponse(stream))
    }
}

impl MockResponse {
    pub(super) fn send_chunk(&mut self, chunk: &str) -> Result<()> {
        Ok(self.0.write_all(format!("{:x}\r\n{chunk}\r\n", chunk.len()).as_bytes())?)
    }

    pub(super) fn finish(mut self) -> Result<()> {
        self.send_chunk("")
    }
}
