//! A WebSocket to a room.

use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use anyhow::{Result, anyhow, bail};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Error, Message, WebSocket};

use super::WORKLOAD;
use super::feed::{READ_TIMEOUT, connect, is_timeout};
use crate::http::{REPLY_TIMEOUT, call_path};

/// A WebSocket to the method `talk`. Dropping it disconnects without a close frame.
pub struct Socket(WebSocket<TcpStream>);

impl Socket {
    /// Opens a socket that receives the events of `topics`.
    pub fn open(node: SocketAddr, room: &str, topics: &str) -> Result<Self> {
        Self::open_path(node, &call_path(WORKLOAD, room, "talk"), ("x-topics", topics))
    }

    /// Opens a socket to any path, with one additional header.
    pub fn open_path(node: SocketAddr, path: &str, (name, value): (&str, &str)) -> Result<Self> {
        let address = format!("ws://{node}{path}");
        Self::handshake(node, ClientRequestBuilder::new(address.parse()?).with_header(name, value))
    }

    /// Opens a socket to the gateway that serves `host`.
    pub fn open_at_host(node: SocketAddr, host: &str, path: &str) -> Result<Self> {
        Self::handshake(node, ClientRequestBuilder::new(format!("ws://{host}{path}").parse()?))
    }

    fn handshake(node: SocketAddr, request: ClientRequestBuilder) -> Result<Self> {
        let stream = connect(node)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let (socket, _) = tungstenite::client(request, stream).map_err(|error| anyhow!("{error}"))?;
        socket.get_ref().set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self(socket))
    }

    pub fn send(&mut self, text: &str) -> Result<()> {
        Ok(self.0.send(Message::text(text))?)
    }

    /// Returns the next text message, or `None` if the read times out. Fails if the socket is closed.
    pub fn read(&mut self) -> Result<Option<String>> {
        match self.0.read() {
            Ok(Message::Text(text)) => Ok(Some(text.to_string())),
            Ok(Message::Close(frame)) => bail!("the socket is closed: {frame:?}"),
            Ok(_) => Ok(None),
            Err(Error::Io(error)) if is_timeout(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends `pings` pings and then `text` in one write. Returns the number of pongs that precede the reply.
    pub fn count_pongs_before_reply(&mut self, pings: usize, text: &str) -> Result<usize> {
        for _ in 0..pings {
            self.0.write(Message::Ping("ping".into()))?;
        }
        self.send(text)?;
        let (deadline, mut pongs) = (Instant::now() + REPLY_TIMEOUT, 0);
        while Instant::now() < deadline {
            match self.0.read() {
                Ok(Message::Pong(_)) => pongs += 1,
                Ok(Message::Text(_)) => return Ok(pongs),
                Ok(_) => {}
                Err(Error::Io(error)) if is_timeout(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        bail!("no reply to {text:?} within {REPLY_TIMEOUT:?}")
    }

    /// Sends a close frame. The node acknowledges it by closing the socket.
    pub fn close(&mut self) -> Result<()> {
        Ok(self.0.close(None)?)
    }
}
