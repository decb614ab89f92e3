//! The wire format of a stream: one header, then frames. All integers are little-endian.
//!
//! ```text
//! stream header | magic "SLPS", 4 | version 1, 1 | class, 1 | type, 1 | 0, 1 |      sent once, by the opener
//! frame         | body bytes, 4 | id, 8 | kind, 1 | deadline in ms, 4 | body |
//! ```
//!
//! Type 0 is a shared stream: any number of frames in both directions, with replies in any order, matched by
//! ID. Type 1 is a dedicated stream: one request and one reply. Type 2 is a tunnel: everything after the
//! header belongs to the layer above. Type 3 is an [offer](crate::offer), which carries nothing.
//!
//! A deadline is relative to the arrival of its frame, and only requests and one-way messages have one. TLS
//! protects the bytes, so there is no checksum.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::class::TrafficClass;

const MAGIC: &[u8; 4] = b"SLPS";
const VERSION: u8 = 1;
pub(crate) const STREAM_HEADER_BYTES: usize = 8;
pub(crate) const FRAME_HEADER_BYTES: usize = 17;

/// Bodies up to this size are copied after their headers, so that many frames become one write. Larger ones
/// are sent without copying.
const COPIED_BYTES_MAX: usize = 4096;
/// The size of a buffer for copied frames, which several small writes share.
const BUFFER_BYTES: usize = 4096;
/// The limit on the initial buffer for a body, in bytes, whatever size its header claims.
const INITIAL_BODY_BYTES_MAX: usize = 64 * 1024;

/// A protocol violation in received data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("not a Shardloom stream: invalid magic number")]
    Magic,
    #[error("unsupported stream version {0}, expected {VERSION}")]
    Version(u8),
    #[error("unknown stream class {0}")]
    Class(u8),
    #[error("unknown stream type {0}")]
    StreamType(u8),
    #[error("unknown frame kind {0}")]
    Kind(u8),
    #[error("unexpected frame kind {0:?}")]
    UnexpectedKind(FrameKind),
    #[error("duplicate stream for {0} messages: only one shared stream is allowed")]
    DuplicateStream(TrafficClass),
    #[error("a frame of {bytes} bytes is too large: the limit is {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamType {
    Shared,
    Dedicated,
    Tunnel,
    Offer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Request,
    OneWay,
    Reply,
    /// Sent instead of a reply when too many requests are in flight. The handler did not run.
    Overloaded,
    /// Sent instead of a reply when the deadline has passed.
    Expired,
    /// Sent instead of a reply when the handler failed.
    Failed,
    /// The caller of the request with this ID has disconnected. Sent only if negotiated in the handshake.
    Cancel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) body_bytes: usize,
    pub(crate) id: u64,
    pub(crate) kind: FrameKind,
    pub(crate) deadline_ms: u32,
}

pub(crate) fn encode_stream_header(
    class: TrafficClass,
    stream_type: StreamType,
) -> [u8; STREAM_HEADER_BYTES] {
    let [a, b, c, d] = *MAGIC;
    [a, b, c, d, VERSION, class.index() as u8, stream_type as u8, 0]
}

pub(crate) fn decode_stream_header(
    bytes: [u8; STREAM_HEADER_BYTES],
) -> Result<(TrafficClass, StreamType), FrameError> {
    let [magic @ .., version, class, stream_type, _] = bytes;
    if magic != *MAGIC {
        return Err(FrameError::Magic);
    }
    if version != VERSION {
        return Err(FrameError::Version(version));
    }
    let class = TrafficClass::from_wire(class).ok_or(FrameError::Class(class))?;
    match stream_type {
        0 => Ok((class, StreamType::Shared)),
        1 => Ok((class, StreamType::Dedicated)),
        2 => Ok((class, StreamType::Tunnel)),
        3 => Ok((class, StreamType::Offer)),
        other => Err(FrameError::StreamType(other)),
    }
}

/// An encoder that coalesces frames into few writes.
#[derive(Default)]
pub(crate) struct FrameBatch {
    copied: BytesMut,
    writes: Vec<Bytes>,
    frames: usize,
}

impl FrameBatch {
    pub(crate) fn push(&mut self, id: u64, kind: FrameKind, deadline_ms: u32, body: Bytes) {
        self.frames += 1;
        if self.copied.capacity() - self.copied.len() < FRAME_HEADER_BYTES {
            self.copied.reserve(BUFFER_BYTES);
        }
        // `PeerNet::bind` ensures that no class allows a body over 4 GiB.
        self.copied.put_u32_le(body.len() as u32);
        self.copied.put_u64_le(id);
        self.copied.put_u8(kind as u8);
        self.copied.put_u32_le(deadline_ms);
        if body.len() <= COPIED_BYTES_MAX {
            self.copied.extend_from_slice(&body);
        } else {
            self.writes.push(self.copied.split().freeze());
            self.writes.push(body);
        }
    }

    /// Returns the pending writes. The caller must clear them.
    pub(crate) fn writes(&mut self) -> &mut Vec<Bytes> {
        self.frames = 0;
        if !self.copied.is_empty() {
            self.writes.push(self.copied.split().freeze());
        }
        &mut self.writes
    }

    /// Returns the number of frames pushed since the last [`FrameBatch::writes`].
    pub(crate) fn len(&self) -> usize {
        self.frames
    }
}

/// A decoder of frames from a stream that arrives in arbitrary chunks.
pub(crate) struct FrameDecoder {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    header: Option<FrameHeader>,
    body: BytesMut,
    body_bytes_max: usize,
}

impl FrameDecoder {
    pub(crate) fn new(body_bytes_max: usize) -> FrameDecoder {
        FrameDecoder {
            chunks: VecDeque::new(),
            bytes: 0,
            header: None,
            body: BytesMut::new(),
            body_bytes_max,
        }
    }

    pub(crate) fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// Returns whether the stream may end here.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.bytes == 0 && self.header.is_none()
    }

    /// Returns the next frame, if it is complete.
    pub(crate) fn frame(&mut self) -> Result<Option<(FrameHeader, Bytes)>, FrameError> {
        let Some(header) = self.header()? else { return Ok(None) };
        Ok(self.body().map(|body| (header, body)))
    }

    /// Returns the header of the next frame, if it is complete. The body must be read next.
    pub(crate) fn header(&mut self) -> Result<Option<FrameHeader>, FrameError> {
        if self.header.is_none() {
            let mut raw = [0; FRAME_HEADER_BYTES];
            if !self.read_exact(&mut raw) {
                return Ok(None);
            }
            let mut raw = &raw[..];
            let body_bytes = raw.get_u32_le() as usize;
            let id = raw.get_u64_le();
            let kind = match raw.get_u8() {
                0 => FrameKind::Request,
                1 => FrameKind::OneWay,
                2 => FrameKind::Reply,
                3 => FrameKind::Overloaded,
                4 => FrameKind::Expired,
                5 => FrameKind::Failed,
                6 => FrameKind::Cancel,
                other => return Err(FrameError::Kind(other)),
            };
            if body_bytes > self.body_bytes_max {
                return Err(FrameError::TooLarge { bytes: body_bytes, bytes_max: self.body_bytes_max });
            }
            self.header = Some(FrameHeader { body_bytes, id, kind, deadline_ms: raw.get_u32_le() });
        }
        Ok(self.header)
    }

    /// Returns the body for the last header read, once it is complete.
    pub(crate) fn body(&mut self) -> Option<Bytes> {
        let body_bytes = self.header?.body_bytes;
        if self.body.is_empty() {
            let first = self.chunks.front_mut();
            if let Some(chunk) = first.filter(|chunk| chunk.len() >= body_bytes) {
                // The common case: the body is part of one packet, and is not copied.
                let body = chunk.split_to(body_bytes);
                self.bytes -= body_bytes;
                if chunk.is_empty() {
                    self.chunks.pop_front();
                }
                self.header = None;
                return Some(body);
            }
            if body_bytes == 0 {
                self.header = None;
                return Some(Bytes::new());
            }
            self.body.reserve(body_bytes.min(INITIAL_BODY_BYTES_MAX));
        }
        while self.body.len() < body_bytes {
            let chunk = self.chunks.front_mut()?;
            let part = chunk.split_to(chunk.len().min(body_bytes - self.body.len()));
            self.bytes -= part.len();
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
            self.body.extend_from_slice(&part);
        }
        self.header = None;
        Some(std::mem::take(&mut self.body).freeze())
    }

    /// Fills `destination` from the front of the buffered bytes. Consumes nothing if there are too few.
    pub(crate) fn read_exact(&mut self, destination: &mut [u8]) -> bool {
        if self.bytes < destination.len() {
            return false;
        }
        self.bytes -= destination.len();
        let mut filled_bytes = 0;
        while filled_bytes < destination.len() {
            let Some(chunk) = self.chunks.front_mut() else { return false };
            let part = chunk.len().min(destination.len() - filled_bytes);
            chunk.copy_to_slice(&mut destination[filled_bytes..filled_bytes + part]);
            filled_bytes += part;
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn header_encodings_are_stable() {
        assert_eq!(
            &encode_stream_header(TrafficClass::Requests, StreamType::Dedicated),
            b"SLPS\x01\x02\x01\x00"
        );
        let mut batch = FrameBatch::default();
        batch.push(0x0102, FrameKind::Reply, 1000, Bytes::from_static(b"hi"));
        assert_eq!(batch.writes().concat(), b"\x02\0\0\0\x02\x01\0\0\0\0\0\0\x02\xe8\x03\0\0hi");
    }

    #[test]
    fn invalid_stream_header_is_rejected() {
        let valid_header = encode_stream_header(TrafficClass::Control, StreamType::Shared);
        assert_eq!(decode_stream_header(valid_header), Ok((TrafficClass::Control, StreamType::Shared)));
        let decode_with_byte = |offset: usize, byte| {
            let mut bytes = valid_header;
            bytes[offset] = byte;
            decode_stream_header(bytes)
        };
        assert_eq!(decode_with_byte(0, b'X'), Err(FrameError::Magic));
        assert_eq!(decode_with_byte(4, 2), Err(FrameError::Version(2)));
        assert_eq!(decode_with_byte(5, 99), Err(FrameError::Class(99)));
        assert_eq!(decode_with_byte(6, 99), Err(FrameError::StreamType(99)));
    }

    #[test]
    fn oversized_frame_rejected_before_body() {
        let mut batch = FrameBatch::default();
        batch.push(1, FrameKind::Request, 0, Bytes::from(vec![0; 11]));
        let mut decoder = FrameDecoder::new(10);
        decoder.push(Bytes::from(batch.writes().concat()).slice(..FRAME_HEADER_BYTES));
        assert_eq!(decoder.frame(), Err(FrameError::TooLarge { bytes: 11, bytes_max: 10 }));
    }

    proptest! {
        #[test]
        fn frames_round_trip_in_any_chunks(
            sizes in prop::collection::vec(prop_oneof![0..40usize, 4000..5000usize], 1..12),
            cuts in prop::collection::vec(1..3000usize, 1..40),
        ) {
            let mut batch = FrameBatch::default();
            let body = |n: usize, size| Bytes::from(vec![n as u8; size]);
            for (n, size) in sizes.iter().enumerate() {
                batch.push(n as u64, FrameKind::OneWay, n as u32, body(n, *size));
            }
            let mut stream = Bytes::from(batch.writes().concat());
            let mut decoder = FrameDecoder::new(1 << 20);
            let mut out = Vec::new();
            for cut in cuts.iter().cycle() {
                if stream.is_empty() {
                    break;
                }
                decoder.push(stream.split_to((*cut).min(stream.len())));
                while let Some((header, body)) = decoder.frame().unwrap() {
                    out.push((header.id, header.deadline_ms, body));
                }
            }
            prop_assert!(decoder.is_between_frames());
            let wanted: Vec<_> =
                sizes.iter().enumerate().map(|(n, size)| (n as u64, n as u32, body(n, *size))).collect();
            prop_assert_eq!(out, wanted);
        }

        #[test]
        fn garbage_never_panics(pieces in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..20)) {
            let mut decoder = FrameDecoder::new(1000);
            for chunk in pieces {
                decoder.push(chunk.into());
                while let Ok(Some(_)) = decoder.frame() {}
            }
        }
    }
}
