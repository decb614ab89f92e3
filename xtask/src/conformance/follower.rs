//! A client that follows a feed over HTTP/1.1, and reads it event by event.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use shardloom_harness::http::ANSWER_MAX;

/// An open feed.
pub(super) struct Follower {
    stream: BufReader<TcpStream>,
    /// What has come of the body, and is no whole event yet.
    unread: Vec<u8>,
}

/// The state, an event or a hint.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Told {
    pub(super) topic: String,
    pub(super) data: String,
    /// A hint has none.
    pub(super) has_id: bool,
}

impl Follower {
    /// Opens the feed at a path of a node.
    pub(super) fn open(node: SocketAddr, path: &str) -> Result<Self> {
        let mut stream = TcpStream::connect_timeout(&node, ANSWER_MAX)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {node}\r\naccept: text/event-stream\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head)? > 0, "the response ends in its head: {head:?}");
        }
        let is_feed = head.starts_with("HTTP/1.1 200") && head.contains("content-type: text/event-stream");
        ensure!(is_feed, "no feed opens: {head:?}, {:?}", String::from_utf8_lossy(stream.buffer()));
        Ok(Follower { stream, unread: Vec::new() })
    }

    /// Waits for the next that has a topic. The others only keep the feed alive.
    pub(super) fn wait(&mut self) -> Result<Told> {
        let deadline = Instant::now() + ANSWER_MAX;
        loop {
            let Some(end) = self.unread.windows(2).position(|pair| pair == b"\n\n") else {
                ensure!(Instant::now() < deadline, "nothing is told");
                self.read_chunk()?;
                continue;
            };
            let lines = String::from_utf8(self.unread.drain(..end + 2).collect())?;
            if let Some(topic) = field(&lines, "event") {
                let data = field(&lines, "data").unwrap_or_default();
                return Ok(Told { topic, data, has_id: field(&lines, "id").is_some() });
            }
        }
    }

    fn read_chunk(&mut self) -> Result<()> {
        let mut line = String::new();
        self.stream.read_line(&mut line).context("nothing is told")?;
        let bytes = usize::from_str_radix(line.trim_end(), 16).context("the feed has broken off")?;
        ensure!(bytes > 0, "the feed has ended");
        let mut chunk = vec![0; bytes + "\r\n".len()];
        self.stream.read_exact(&mut chunk)?;
        self.unread.extend(&chunk[..bytes]);
        Ok(())
    }
}

/// The values that the lines of an event have under a name, with a line for each.
fn field(lines: &str, name: &str) -> Option<String> {
    let values = lines.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let values: Vec<&str> = values.map(|value| value.strip_prefix(' ').unwrap_or(value)).collect();
    (!values.is_empty()).then(|| values.join("\n"))
}
