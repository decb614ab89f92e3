//! A client that subscribes to a feed over HTTP/1.1 and reads one event at a time.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use shardloom_harness::http::REPLY_TIMEOUT;

/// An open feed.
pub(super) struct FeedSubscriber {
    stream: BufReader<TcpStream>,
    /// Body bytes that do not form a complete event yet.
    unread: Vec<u8>,
}

/// The initial state, an event or an ephemeral event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FeedEvent {
    pub(super) topic: String,
    pub(super) data: String,
    /// Ephemeral events have no ID.
    pub(super) has_id: bool,
}

impl FeedSubscriber {
    /// Opens the feed at `path` on a node.
    pub(super) fn open(node: SocketAddr, path: &str) -> Result<Self> {
        let mut stream = TcpStream::connect_timeout(&node, REPLY_TIMEOUT)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {node}\r\naccept: text/event-stream\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head)? > 0, "the response head is truncated: {head:?}");
        }
        let is_feed = head.starts_with("HTTP/1.1 200") && head.contains("content-type: text/event-stream");
        ensure!(
            is_feed,
            "the response is not a feed: {head:?}, {:?}",
            String::from_utf8_lossy(stream.buffer())
        );
        Ok(FeedSubscriber { stream, unread: Vec::new() })
    }

    /// Waits for the next event that has a topic. The others are keep-alives.
    pub(super) fn next_event(&mut self) -> Result<FeedEvent> {
        let deadline = Instant::now() + REPLY_TIMEOUT;
        loop {
            let Some(end) = self.unread.windows(2).position(|pair| pair == b"\n\n") else {
                ensure!(Instant::now() < deadline, "no event arrived");
                self.read_chunk()?;
                continue;
            };
            let lines = String::from_utf8(self.unread.drain(..end + 2).collect())?;
            if let Some(topic) = field(&lines, "event") {
                let data = field(&lines, "data").unwrap_or_default();
                return Ok(FeedEvent { topic, data, has_id: field(&lines, "id").is_some() });
            }
        }
    }

    fn read_chunk(&mut self) -> Result<()> {
        let mut line = String::new();
        self.stream.read_line(&mut line).context("no event arrived")?;
        let bytes = usize::from_str_radix(line.trim_end(), 16).context("the feed was cut off")?;
        ensure!(bytes > 0, "the feed has ended");
        let mut chunk = vec![0; bytes + "\r\n".len()];
        self.stream.read_exact(&mut chunk)?;
        self.unread.extend(&chunk[..bytes]);
        Ok(())
    }
}

/// Returns the values of an event's field, joined by newlines.
fn field(lines: &str, name: &str) -> Option<String> {
    let values = lines.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let values: Vec<&str> = values.map(|value| value.strip_prefix(' ').unwrap_or(value)).collect();
    (!values.is_empty()).then(|| values.join("\n"))
}
