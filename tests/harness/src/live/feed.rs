//! A connection that follows a room by server-sent events.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::WORKLOAD;
use crate::http::call_path;

/// How long a node may take to accept a connection, or bytes.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long a read waits, before its client can look at other things.
pub(super) const READ_WAIT: Duration = Duration::from_millis(100);

/// A feed of the method `view`.
pub struct Feed {
    stream: TcpStream,
    /// What has come, and is no whole block yet.
    unread: String,
    has_head: bool,
}

/// The lines up to an empty one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// The place behind it, if it names one.
    pub id: Option<String>,
    /// The topic, or `state`; empty if it is no event.
    pub event: String,
    /// Its one line of data.
    pub data: String,
}

impl Feed {
    /// Asks to follow a room, behind an id if there is one.
    ///
    /// # Errors
    /// The node takes no request.
    pub fn open(node: SocketAddr, room: &str, after: Option<&str>) -> Result<Self> {
        let mut stream = connect(node)?;
        let after = after.map(|id| format!("last-event-id: {id}\r\n")).unwrap_or_default();
        let path = call_path(WORKLOAD, room, "view");
        // HTTP/1.0 has no chunks.
        let request = format!("GET {path} HTTP/1.0\r\naccept: text/event-stream\r\n{after}\r\n");
        stream.write_all(request.as_bytes())?;
        stream.set_read_timeout(Some(READ_WAIT))?;
        Ok(Self { stream, unread: String::new(), has_head: false })
    }

    /// The next block; none if nothing comes for a moment.
    ///
    /// # Errors
    /// The feed has ended, or is [`Refused`].
    pub fn read(&mut self) -> Result<Option<Block>> {
        loop {
            let end = if self.has_head { "\n\n" } else { "\r\n\r\n" };
            if let Some(at) = self.unread.find(end) {
                let lines: String = self.unread.drain(..at + end.len()).collect();
                if self.has_head {
                    return Ok(Some(Block::decode(&lines)));
                }
                ensure!(lines.split(' ').nth(1) == Some("200"), Refused(lines + &self.unread));
                self.has_head = true;
                continue;
            }
            let mut bytes = [0; 4096];
            match self.stream.read(&mut bytes) {
                Err(error) if is_silence(&error) => return Ok(None),
                read => {
                    let count = read?;
                    ensure!(count > 0, "the feed has ended");
                    self.unread += &String::from_utf8_lossy(&bytes[..count]);
                }
            }
        }
    }
}

/// A response with another status than 200, at which a browser gives up for good.
#[derive(Debug)]
pub struct Refused(pub String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Block {
    fn decode(lines: &str) -> Self {
        let field = |name| lines.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        let (event, data) = (field("event: ").unwrap_or_default(), field("data: ").unwrap_or_default());
        Self { id: field("id: "), event, data }
    }
}

pub(super) fn connect(node: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&node, CONNECT_MAX)?;
    stream.set_write_timeout(Some(CONNECT_MAX))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Whether a read has only waited in vain.
pub(super) fn is_silence(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
