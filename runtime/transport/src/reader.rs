//! Reads frames from a QUIC stream.

use bytes::Bytes;
use quinn::{ReadError, RecvStream};

use crate::class::TrafficClass;
use crate::frame::{
    FrameDecoder, FrameError, FrameHeader, STREAM_HEADER_BYTES, StreamType, decode_stream_header,
};

/// The number of chunks read from the stream at a time. Each is about one packet, and reading them together
/// takes the connection's lock only once.
const CHUNKS_MAX: usize = 32;

/// An error from reading a frame.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameReadError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Stream(#[from] ReadError),
    /// The peer ended the stream in the middle of a frame.
    #[error("the stream ended in the middle of a frame")]
    Truncated,
}

pub(crate) struct FrameReader {
    stream: RecvStream,
    decoder: FrameDecoder,
}

impl FrameReader {
    pub(crate) fn new(stream: RecvStream, body_bytes_max: usize) -> FrameReader {
        FrameReader { stream, decoder: FrameDecoder::new(body_bytes_max) }
    }

    /// Reads the next frame. Returns `None` if the stream ends between frames.
    ///
    /// # Cancel safety
    /// Cancel safe, because bytes already read stay buffered.
    pub(crate) async fn frame(&mut self) -> Result<Option<(FrameHeader, Bytes)>, FrameReadError> {
        loop {
            if let Some(frame) = self.decoder.frame()? {
                return Ok(Some(frame));
            }
            if !self.fill().await? {
                return if self.decoder.is_between_frames() {
                    Ok(None)
                } else {
                    Err(FrameReadError::Truncated)
                };
            }
        }
    }

    /// Returns the next frame if it is already fully buffered.
    pub(crate) fn buffered_frame(&mut self) -> Result<Option<(FrameHeader, Bytes)>, FrameError> {
        self.decoder.frame()
    }

    /// Reads the header of the next frame, without its body.
    pub(crate) async fn header(&mut self) -> Result<Option<FrameHeader>, FrameReadError> {
        loop {
            if let Some(header) = self.decoder.header()? {
                return Ok(Some(header));
            }
            if !self.fill().await? {
                return if self.decoder.is_between_frames() {
                    Ok(None)
                } else {
                    Err(FrameReadError::Truncated)
                };
            }
        }
    }

    /// Reads the body for the last header read.
    pub(crate) async fn body(&mut self) -> Result<Bytes, FrameReadError> {
        loop {
            if let Some(body) = self.decoder.body() {
                return Ok(body);
            }
            if !self.fill().await? {
                return Err(FrameReadError::Truncated);
            }
        }
    }

    /// Waits for more data. Returns false at the end of the stream.
    async fn fill(&mut self) -> Result<bool, ReadError> {
        let mut chunks = [const { Bytes::new() }; CHUNKS_MAX];
        let Some(count) = self.stream.read_chunks(&mut chunks).await? else { return Ok(false) };
        for chunk in chunks.into_iter().take(count) {
            self.decoder.push(chunk);
        }
        Ok(true)
    }
}

/// Reads the header of a stream that a peer has opened.
pub(crate) async fn read_stream_header(
    stream: &mut RecvStream,
) -> Result<(TrafficClass, StreamType), FrameReadError> {
    let mut header = [0; STREAM_HEADER_BYTES];
    match stream.read_exact(&mut header).await {
        Ok(()) => Ok(decode_stream_header(header)?),
        Err(quinn::ReadExactError::FinishedEarly(_)) => Err(FrameReadError::Truncated),
        Err(quinn::ReadExactError::ReadError(error)) => Err(error.into()),
    }
}
