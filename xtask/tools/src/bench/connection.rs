//! A persistent connection with minimal work per request, so that the load generator is not the bottleneck.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::http::call_path;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a response head.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// An HTTP/1.1 connection.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    head: Vec<u8>,
    body: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Self { stream: BufReader::new(stream), head: Vec::new(), body: Vec::new() })
    }

    /// Sends a raw request and reads the whole response. Any status other than 200 is an error.
    pub(crate) fn exchange(&mut self, request: &[u8]) -> Result<()> {
        self.stream.get_mut().write_all(request)?;
        self.read_head()?;
        let head = std::str::from_utf8(&self.head)?;
        let mut lines = head.split("\r\n");
        let status = lines.next().unwrap_or_default();
        let length = lines.find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok()).flatten()
        });
        let length = length.with_context(|| format!("the response has no content-length: {head}"))?;
        let is_ok = status.contains(" 200 ");
        let status = if is_ok { String::new() } else { status.to_owned() };
        self.body.resize(length, 0);
        self.stream.read_exact(&mut self.body)?;
        if !is_ok {
            bail!("{status}: {}", String::from_utf8_lossy(&self.body));
        }
        Ok(())
    }

    /// Returns the body of the last response.
    pub(crate) fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns a header of the last response. `name` is in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let lines = std::str::from_utf8(&self.head).ok()?.split("\r\n");
        let mut pairs = lines.filter_map(|line| line.split_once(':'));
        pairs.find(|(header_name, _)| header_name.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    fn read_head(&mut self) -> Result<()> {
        self.head.clear();
        let mut byte = [0];
        while !self.head.ends_with(b"\r\n\r\n") {
            self.stream.read_exact(&mut byte)?;
            self.head.push(byte[0]);
            ensure!(self.head.len() <= HEAD_BYTES_MAX, "the response head is too long");
        }
        Ok(())
    }
}

/// Encodes a call as an HTTP request.
pub(super) fn encode_call(workload: &str, key: &str, method: &str, body: &str) -> Vec<u8> {
    let (path, bytes) = (call_path(workload, key, method), body.len());
    format!("POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-length: {bytes}\r\n\r\n{body}").into_bytes()
}
