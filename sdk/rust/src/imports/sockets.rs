//! The imports of `wit/sockets.wit`.

use super::bindings::shardloom::shard::sockets;
use super::from_feed_error;
use crate::host::SocketHost;
use crate::{Payload, StateError};

/// The [`SocketHost`] that calls the component's imports.
pub(crate) struct SocketImports;

impl SocketHost for SocketImports {
    fn send_frame(&self, id: &str, payload: Payload) -> Result<(), StateError> {
        sockets::send(id, &to_frame(payload)).map_err(from_feed_error)
    }

    fn broadcast(&self, payload: Payload, except: &[String]) -> Result<(), StateError> {
        sockets::broadcast(&to_frame(payload), except).map_err(from_feed_error)
    }

    fn close(&self, id: &str, code: u16, reason: &str) -> Result<(), StateError> {
        sockets::close(id, code, reason).map_err(from_feed_error)
    }

    fn attach(&self, id: &str, data: &[u8]) -> Result<(), StateError> {
        sockets::attach(id, data).map_err(from_feed_error)
    }

    fn attachment(&self, id: &str) -> Option<Vec<u8>> {
        sockets::attachment(id)
    }

    fn list(&self, after: Option<&str>, sockets_max: u32) -> Vec<(String, Vec<u8>)> {
        sockets::list(after, sockets_max).into_iter().map(|socket| (socket.id, socket.attachment)).collect()
    }
}

fn to_frame(payload: Payload) -> sockets::Frame {
    match payload {
        Payload::Text(text) => sockets::Frame::Text(text),
        Payload::Binary(bytes) => sockets::Frame::Binary(bytes),
    }
}
