//! A WebSocket to a room.

use std::net::{SocketAddr, TcpStream};

use anyhow::{Result, anyhow, bail};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Error, Message, WebSocket};

use super::WORKLOAD;
use super::feed::{READ_WAIT, connect, is_silence};
use crate::http::{ANSWER_MAX, call_path};

/// A socket to the method `talk`. Whoever drops it goes without a goodbye.
pub struct Socket(WebSocket<TcpStream>);

impl Socket {
    /// Opens one that gets the events of these topics.
    ///
    /// # Errors
    /// The node refuses, or does not answer.
    pub fn open(node: SocketAddr, room: &str, topics: &str) -> Result<Self> {
        let address = format!("ws://{node}{}", call_path(WORKLOAD, room, "talk"));
        let request = ClientRequestBuilder::new(address.parse()?).with_header("x-topics", topics);
        let stream = connect(node)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        let (socket, _) = tungstenite::client(request, stream).map_err(|error| anyhow!("{error}"))?;
        socket.get_ref().set_read_timeout(Some(READ_WAIT))?;
        Ok(Self(socket))
    }

    /// Sends a message.
    ///
    /// # Errors
    /// The socket has ended.
    pub fn say(&mut self, text: &str) -> Result<()> {
        Ok(self.0.send(Message::text(text))?)
    }

    /// The next message; none if nothing comes for a moment.
    ///
    /// # Errors
    /// The socket has ended.
    pub fn read(&mut self) -> Result<Option<String>> {
        match self.0.read() {
            Ok(Message::Text(text)) => Ok(Some(text.to_string())),
            Ok(Message::Close(frame)) => bail!("the socket is closed: {frame:?}"),
            Ok(_) => Ok(None),
            Err(Error::Io(error)) if is_silence(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Says goodbye. The node confirms it by the end of the socket.
    ///
    /// # Errors
    /// The socket has ended before.
    pub fn close(&mut self) -> Result<()> {
        Ok(self.0.close(None)?)
    }
}
