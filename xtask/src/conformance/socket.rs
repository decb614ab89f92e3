//! The conformance cases for WebSockets and binary events.

use std::net::TcpStream;

use anyhow::{Result, anyhow, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::REPLY_TIMEOUT;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

use super::client::HandlerClient;
use super::live::until_ephemeral_event;

/// A WebSocket client.
pub(super) struct SocketClient(WebSocket<TcpStream>);

impl SocketClient {
    /// Connects through another node than the one that takes the calls.
    pub(super) fn connect(cluster: &Cluster, path: &str) -> Result<Self> {
        let node = cluster.node(1).addresses.http;
        let stream = TcpStream::connect_timeout(&node, REPLY_TIMEOUT)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let handshake = tungstenite::client(format!("ws://{node}{path}"), stream);
        Ok(SocketClient(handshake.map_err(|error| anyhow!("{error}"))?.0))
    }

    /// Connects to a handler's method `socket`, and checks that the opening query received the URL parameter.
    pub(super) fn open(client: &HandlerClient<'_>, key: &str) -> Result<Self> {
        let path = client.style.path(&client.workload, key, "socket") + "&other=1&name=gr%C3%BCn+%26";
        let mut socket = SocketClient::connect(client.cluster, &path)?;
        socket.expect(&Message::text("none grün &"))?;
        Ok(socket)
    }

    pub(super) fn send(&mut self, message: Message) -> Result<()> {
        Ok(self.0.send(message)?)
    }

    /// Waits for the next message, and checks its frame type and data.
    pub(super) fn expect(&mut self, expected: &Message) -> Result<()> {
        let message = self.receive()?;
        ensure!(message == *expected, "received {message:?} instead of {expected:?}");
        Ok(())
    }

    fn receive(&mut self) -> Result<Message> {
        loop {
            let message = self.0.read()?;
            if !message.is_ping() {
                return Ok(message);
            }
        }
    }
}

/// The handler sees each message's frame type, and the URL parameters.
pub(super) fn messages(client: &HandlerClient<'_>) -> Result<()> {
    let mut socket = SocketClient::open(client, "socket")?;
    socket.send(Message::text("a"))?;
    socket.expect(&Message::text("text grün &"))?;
    socket.send(Message::binary("a"))?;
    socket.expect(&Message::binary("binary grün &"))
}

/// A binary event arrives unchanged in a binary frame, even if it is valid UTF-8.
pub(super) fn binary_events(client: &HandlerClient<'_>) -> Result<()> {
    for data in [(0..=255).collect(), b"text".to_vec()] {
        until_ephemeral_event(|| {
            let mut socket = SocketClient::open(client, "binary")?;
            // The ephemeral event and the event look the same, so a second call marks their end.
            let end = b"end".to_vec();
            for body in [&data, &end] {
                client.call("binary", "publish-binary", body)?.ensure_ok()?;
            }
            let (expected, end) = (Message::binary(data.clone()), Message::binary(end));
            socket.expect(&expected)?;
            let next = socket.receive()?;
            if next == end {
                return Ok(false);
            }
            ensure!(next == expected, "received {next:?} instead of {expected:?}");
            socket.expect(&end).map(|()| true)
        })?;
    }
    Ok(())
}
