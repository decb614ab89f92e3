//! The details of a WebSocket or feed that the node passes in headers.

use crate::sender::percent_decode;

pub(crate) const FRAME_HEADER: &str = "shardloom-frame";
pub(crate) const PARAMS_HEADER: &str = "shardloom-params";

/// The frame type of a WebSocket message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame {
    /// UTF-8 text.
    Text,
    /// Any bytes.
    Binary,
}

impl Frame {
    pub(crate) fn parse(header: &str) -> Option<Frame> {
        match header {
            "text" => Some(Frame::Text),
            "binary" => Some(Frame::Binary),
            _ => None,
        }
    }

    /// Returns the value of [`FRAME_HEADER`].
    pub(crate) fn name(self) -> &'static str {
        match self {
            Frame::Text => "text",
            Frame::Binary => "binary",
        }
    }
}

/// Returns the first well-formed parameter with this name in a URL's query.
pub(crate) fn find_param(query: &str, name: &str) -> Option<String> {
    let decode = |text: &str| percent_decode(&text.replace('+', " "));
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter(|(other, _)| decode(other).as_deref() == Some(name)).find_map(|(_, value)| decode(value))
}
