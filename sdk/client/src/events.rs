//! Feed updates, and an incremental parser for server-sent events that does no I/O.
//!
//! A general-purpose parser would drop the `encoding` field of binary events, and the comment that gives the
//! reason for closing a feed.

use std::mem;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};

/// Maximum bytes buffered for one event. The state is a reply, which is at most 64 MiB. Other events are at
/// most 8 MiB, or 11 MiB in Base64.
const EVENT_BYTES_MAX: usize = 65 << 20;

/// An update received from a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// The reply to the query. It can arrive at any time, and replaces all earlier state.
    State {
        /// The body of the reply.
        data: String,
        /// The cursor after this state.
        id: String,
    },
    /// An event that a call published. Events are delivered once and in order.
    Event {
        /// The event's topic.
        topic: String,
        /// The event's payload.
        data: String,
        /// The cursor after this event.
        id: String,
    },
    /// An ephemeral event, sent while a call is running. It may be lost or duplicated.
    Hint {
        /// The event's topic.
        topic: String,
        /// The event's payload.
        data: String,
    },
}

/// An update from [`Feed::next_decoded`](crate::Feed::next_decoded), which distinguishes binary events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecodedUpdate {
    /// The state, or an event whose payload is text.
    Text(Update),
    /// An event whose payload is bytes.
    Binary {
        /// The event's topic.
        topic: String,
        /// The event's payload.
        data: Bytes,
        /// The cursor after this event, or `None` for an ephemeral event.
        id: Option<String>,
    },
}

impl DecodedUpdate {
    /// Converts the update to text. A binary payload is encoded in Base64, as it is in the stream.
    pub(crate) fn into_text(self) -> Update {
        match self {
            DecodedUpdate::Text(update) => update,
            DecodedUpdate::Binary { topic, data, id } => text_update(topic, STANDARD.encode(data), id),
        }
    }
}

fn text_update(topic: String, data: String, id: Option<String>) -> Update {
    match id {
        id if topic == "state" => Update::State { data, id: id.unwrap_or_default() },
        Some(id) => Update::Event { topic, data, id },
        None => Update::Hint { topic, data },
    }
}

/// The lines up to a blank line. A block has an ID, an update, or both.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EventBlock {
    pub(crate) id: Option<String>,
    pub(crate) update: Option<DecodedUpdate>,
}

/// The stream is not a valid feed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidFeed(pub(crate) &'static str);

/// Parses the byte stream of one connection.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    /// The reconnect delay that the node requested. Reset by each block.
    pub(crate) retry: Duration,
    /// The last comment, which gives the node's reason for closing the feed. Reset by each block.
    pub(crate) comment: Option<String>,
    pub(crate) has_parsed_block: bool,
    line: Vec<u8>,
    after_cr: bool,
    fields: BlockFields,
}

/// The fields of a partially parsed block.
#[derive(Debug, Default)]
struct BlockFields {
    id: Option<String>,
    topic: Option<String>,
    is_base64: bool,
    /// The data lines, each followed by LF.
    data: Vec<u8>,
}

impl Parser {
    /// Consumes bytes up to the end of the next block, or all of them if no block is complete.
    pub(crate) fn read(&mut self, bytes: &mut Bytes) -> Result<Option<EventBlock>, InvalidFeed> {
        while let Some(&first) = bytes.first() {
            if mem::take(&mut self.after_cr) && first == b'\n' {
                bytes.advance(1);
                continue;
            }
            let end = bytes.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
            let part = bytes.split_to(end.unwrap_or(bytes.len()));
            if self.fields.data.len() + self.line.len() + part.len() > EVENT_BYTES_MAX {
                return Err(InvalidFeed("an event is too large"));
            }
            self.line.extend_from_slice(&part);
            if end.is_none() {
                break;
            }
            self.after_cr = bytes.get_u8() == b'\r';
            if !self.line.is_empty() {
                self.parse_field()?;
            } else if let Some(block) = self.finish_block()? {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    fn parse_field(&mut self) -> Result<(), InvalidFeed> {
        let line = mem::take(&mut self.line);
        let mut parts = line.splitn(2, |byte| *byte == b':');
        let (name, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let value = value.strip_prefix(b" ").unwrap_or(value);
        match name {
            b"data" => {
                self.fields.data.extend_from_slice(value);
                self.fields.data.push(b'\n');
            }
            b"event" => self.fields.topic = Some(text(value)),
            b"encoding" => self.fields.is_base64 = value == b"base64",
            b"id" if is_id(value) => self.fields.id = Some(text(value)),
            b"id" => return Err(InvalidFeed("an event has an invalid ID")),
            b"retry" if !value.is_empty() && value.iter().all(u8::is_ascii_digit) => {
                self.retry = Duration::from_millis(text(value).parse().unwrap_or(u64::MAX));
            }
            b"" => self.comment = Some(text(value)),
            _ => {}
        }
        Ok(())
    }

    fn finish_block(&mut self) -> Result<Option<EventBlock>, InvalidFeed> {
        let BlockFields { id, topic, is_base64, mut data } = mem::take(&mut self.fields);
        let has_update = data.pop().is_some() || topic.is_some();
        if !has_update && id.is_none() {
            return Ok(None);
        }
        // The `retry` at the start of a healthy feed is meant for `EventSource`, whose default delay is
        // several seconds.
        (self.retry, self.comment, self.has_parsed_block) = (Duration::ZERO, None, true);
        let topic = topic.unwrap_or_else(|| "message".to_owned());
        let update = if !has_update {
            None
        } else if is_base64 {
            let data =
                STANDARD.decode(data).map_err(|_| InvalidFeed("a binary event is not valid Base64"))?;
            Some(DecodedUpdate::Binary { topic, data: data.into(), id: id.clone() })
        } else {
            Some(DecodedUpdate::Text(text_update(topic, text(&data), id.clone())))
        };
        Ok(Some(EventBlock { id, update }))
    }
}

/// Returns true if `id` can be sent as `last-event-id`.
fn is_id(id: &[u8]) -> bool {
    id.iter().all(|byte| matches!(byte, b' '..=b'~'))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(parser: &mut Parser, parts: &[&[u8]]) -> Result<Vec<EventBlock>, InvalidFeed> {
        let mut blocks = Vec::new();
        for part in parts {
            let mut bytes = Bytes::copy_from_slice(part);
            while let Some(block) = parser.read(&mut bytes)? {
                blocks.push(block);
            }
        }
        Ok(blocks)
    }

    #[test]
    fn parses_any_line_ending_and_split() {
        let lines =
            "event: t\nid:7\ndata: é: 蟹\ndata\ndata:  b\nother: x\n\nevent: empty\ndata:\n\nid: 8\n\n";
        let event = Update::Event { topic: "t".into(), data: "é: 蟹\n\n b".into(), id: "7".into() };
        let expected = [
            EventBlock { id: Some("7".into()), update: Some(DecodedUpdate::Text(event)) },
            EventBlock {
                id: None,
                update: Some(DecodedUpdate::Text(Update::Hint {
                    topic: "empty".into(),
                    data: String::new(),
                })),
            },
            EventBlock { id: Some("8".into()), update: None },
        ];
        for end in ["\n", "\r", "\r\n"] {
            let bytes = lines.replace('\n', end).into_bytes();
            for first in 0..=bytes.len() {
                for second in first..=bytes.len() {
                    let parts = [&bytes[..first], &bytes[first..second], &bytes[second..]];
                    assert_eq!(read(&mut Parser::default(), &parts).unwrap(), expected, "{parts:?}");
                }
            }
        }
    }

    #[test]
    fn limits_event_size() {
        let payload = "x".repeat(1 << 20);
        for part in [format!("data: {payload}\n"), payload] {
            let mut parser = Parser::default();
            assert_eq!(read(&mut parser, &[part.as_bytes(); 64]), Ok(Vec::new()));
            assert_eq!(read(&mut parser, &[part.as_bytes(); 2]), Err(InvalidFeed("an event is too large")));
        }
    }

    #[test]
    fn retry_delay_resets_after_block() {
        for (lines, ms) in [
            ("retry: 9000\n: busy\n\n", 9000),
            ("id: 1\n\nretry: 9000\n", 9000),
            ("retry: 9000\nid: 1\n\n", 0),
            ("retry: 9000\n\nid: 1\n\n", 0),
            ("retry: soon\n\n", 0),
            ("retry: 99999999999999999999999\n\n", u64::MAX),
        ] {
            let mut parser = Parser::default();
            read(&mut parser, &[lines.as_bytes()]).unwrap();
            assert_eq!(parser.retry, Duration::from_millis(ms), "{lines:?}");
        }
    }
}
