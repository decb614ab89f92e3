//! Access to the private frame decoder, for `tests/fuzz`.

use bytes::Bytes;

use crate::frame::{FrameDecoder, STREAM_HEADER_BYTES, decode_stream_header};

/// Decodes a stream that arrives in chunks of `chunk_bytes`. Returns the ID and body of each frame before the
/// first error.
pub fn decode_stream(stream: &[u8], chunk_bytes: usize, body_bytes_max: usize) -> Vec<(u64, Bytes)> {
    let mut frames = Vec::new();
    let Some((header, rest)) = stream.split_first_chunk::<STREAM_HEADER_BYTES>() else { return frames };
    if decode_stream_header(*header).is_err() {
        return frames;
    }
    let mut decoder = FrameDecoder::new(body_bytes_max);
    for chunk in rest.chunks(chunk_bytes) {
        decoder.push(Bytes::copy_from_slice(chunk));
        loop {
            match decoder.frame() {
                Ok(Some((header, body))) => frames.push((header.id, body)),
                Ok(None) => break,
                Err(_) => return frames,
            }
        }
    }
    frames
}
