//! Encodes server-sent events in small chunks, so that a large event is not copied once per subscriber.

use std::io::Write as _;
use std::vec;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use shardloom_protocol::live::FeedEvent;

use super::subscription::ClientCursor;

/// Bytes of event data per chunk. It is a multiple of three, so that Base64 needs no padding in between.
const CHUNK_BYTES: usize = 24 << 10;
/// An estimate of the bytes of an event's ID and field names, to allocate a chunk only once.
const FIELDS_BYTES: usize = 80;

/// An iterator over the encoded chunks of some events.
pub(super) struct EventEncoder {
    /// The start of the next chunk.
    chunk: Vec<u8>,
    events: vec::IntoIter<(Option<ClientCursor>, FeedEvent)>,
    /// The partly encoded event, with the rest of its data.
    current: Option<FeedEvent>,
}

impl EventEncoder {
    /// Creates an encoder whose output starts with `prefix`.
    pub(super) fn new(prefix: String, events: Vec<(Option<ClientCursor>, FeedEvent)>) -> EventEncoder {
        EventEncoder { chunk: prefix.into(), events: events.into_iter(), current: None }
    }

    fn start_event(&mut self) -> Option<FeedEvent> {
        let (id, event) = self.events.next()?;
        self.chunk.reserve(FIELDS_BYTES + event.topic.len() + event.data.len().min(CHUNK_BYTES));
        let _ = writeln!(self.chunk, "event: {}", event.topic);
        if let Some(id) = id {
            let _ = writeln!(self.chunk, "id: {id}");
        }
        self.chunk.extend_from_slice(if event.is_binary { b"encoding: base64\ndata: " } else { b"data: " });
        Some(event)
    }

    /// Encodes the next part of an event's data.
    fn write_data(&mut self, event: &mut FeedEvent) {
        let mut end = event.data.len().min(CHUNK_BYTES);
        if event.is_binary {
            return self.chunk.extend_from_slice(STANDARD.encode(event.data.split_to(end)).as_bytes());
        }
        end += usize::from(event.data[..end].ends_with(b"\r") && event.data[end..].starts_with(b"\n"));
        let text = event.data.split_to(end);
        let mut rest = &text[..];
        // Clients treat CRLF, CR and LF as line ends. Split on all three, or the data could forge events.
        while let Some(index) = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
            self.chunk.extend_from_slice(&rest[..index]);
            self.chunk.extend_from_slice(b"\ndata: ");
            rest = rest[index..].strip_prefix(b"\r\n").unwrap_or(&rest[index + 1..]);
        }
        self.chunk.extend_from_slice(rest);
    }
}

impl Iterator for EventEncoder {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while self.chunk.len() < CHUNK_BYTES
            && let Some(mut event) = self.current.take().or_else(|| self.start_event())
        {
            self.write_data(&mut event);
            if event.data.is_empty() {
                self.chunk.extend_from_slice(b"\n\n");
            } else {
                self.current = Some(event);
            }
        }
        (!self.chunk.is_empty()).then(|| std::mem::take(&mut self.chunk).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(event: FeedEvent) -> String {
        String::from_utf8(EventEncoder::new(String::new(), vec![(None, event)]).flatten().collect()).unwrap()
    }

    #[test]
    fn data_cannot_forge_events_at_any_chunk_boundary() {
        for length in [0, CHUNK_BYTES - 4, CHUNK_BYTES - 3, CHUNK_BYTES - 2, CHUNK_BYTES - 1, CHUNK_BYTES] {
            let start = "x".repeat(length);
            let text = encode(FeedEvent::text("said", format!("{start} \r\n\revent: x\n")));
            assert!(
                text == format!("event: said\ndata: {start} \ndata: \ndata: event: x\ndata: \n\n"),
                "{length}"
            );
        }
    }

    #[test]
    fn binary_data_is_one_base64_string() {
        for length in [0, 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let data: Vec<u8> = (0..length).map(|number| number as u8).collect();
            let expected = format!("event: a\nencoding: base64\ndata: {}\n\n", STANDARD.encode(&data));
            assert!(encode(FeedEvent::binary("a", data)) == expected, "{length}");
        }
    }
}
