//! A subscription to a room's feed, over server-sent events.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::WORKLOAD;
use crate::http::call_path;

/// The timeout for connecting and for writing.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The read timeout. It is short, so that the client can do other work between reads.
pub(super) const READ_TIMEOUT: Duration = Duration::from_millis(100);

/// A feed of the method `view`.
pub struct Feed {
    stream: TcpStream,
    /// Received text that does not form a complete block yet.
    buffer: String,
    has_head: bool,
}

/// One server-sent event block: the lines up to an empty line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EventBlock {
    /// The cursor after this block, if it has one.
    pub id: Option<String>,
    /// The topic, or `state`. Empty if the block is not an event.
    pub event: String,
    /// The single line of data.
    pub data: String,
}

impl Feed {
    /// Subscribes to a room, resuming after the event ID `last_event_id` if given.
    pub fn open(node: SocketAddr, room: &str, last_event_id: Option<&str>) -> Result<Self> {
        let mut stream = connect(node)?;
        let last_event_id = last_event_id.map(|id| format!("last-event-id: {id}\r\n")).unwrap_or_default();
        let path = call_path(WORKLOAD, room, "view");
        // HTTP/1.0 avoids chunked encoding.
        let request = format!("GET {path} HTTP/1.0\r\naccept: text/event-stream\r\n{last_event_id}\r\n");
        stream.write_all(request.as_bytes())?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self { stream, buffer: String::new(), has_head: false })
    }

    /// Returns the next block, or `None` if the read times out. Fails if the feed has ended, or with
    /// [`FeedRejection`].
    pub fn read(&mut self) -> Result<Option<EventBlock>> {
        loop {
            let end = if self.has_head { "\n\n" } else { "\r\n\r\n" };
            if let Some(offset) = self.buffer.find(end) {
                let lines: String = self.buffer.drain(..offset + end.len()).collect();
                if self.has_head {
                    return Ok(Some(EventBlock::decode(&lines)));
                }
                ensure!(lines.split(' ').nth(1) == Some("200"), FeedRejection(lines + &self.buffer));
                self.has_head = true;
                continue;
            }
            let mut bytes = [0; 4096];
            match self.stream.read(&mut bytes) {
                Err(error) if is_timeout(&error) => return Ok(None),
                result => {
                    let count = result?;
                    ensure!(count > 0, "the feed has ended");
                    self.buffer += &String::from_utf8_lossy(&bytes[..count]);
                }
            }
        }
    }
}

/// A response with a status other than 200, after which a browser would never reconnect.
#[derive(Debug)]
pub struct FeedRejection(pub String);

impl std::fmt::Display for FeedRejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl EventBlock {
    fn decode(lines: &str) -> Self {
        let field = |name| lines.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        let (event, data) = (field("event: ").unwrap_or_default(), field("data: ").unwrap_or_default());
        Self { id: field("id: "), event, data }
    }
}

pub(super) fn connect(node: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&node, CONNECT_TIMEOUT)?;
    stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns whether a read merely timed out or was interrupted.
pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
