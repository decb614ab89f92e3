//! The framing of a streamed call on a [`Tunnel`](shardloom_transport::Tunnel). Each direction carries the
//! usual call or reply message, followed by the body in chunks.
//!
//! ```text
//! chunk    | length (u32, little-endian) | data     |  an empty chunk ends a complete body
//! trailers | length with the top bit set | postcard |  before the end; since format level 9
//! ```

use std::io;

use shardloom_host::BodyPart;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The maximum chunk size. It must fit a call message with its headers, and a slightly larger reply message.
const CHUNK_BYTES_MAX: u32 = 16 << 20;

/// The bit in the length prefix that marks trailers.
const TRAILERS_FLAG: u32 = 1 << 31;

/// Writes one chunk.
pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), part: &BodyPart) -> io::Result<()> {
    match part {
        // An empty chunk would mark the end of the body.
        BodyPart::Data(data) if data.is_empty() => Ok(()),
        BodyPart::Data(data) => write_bytes(to, data, 0).await,
        BodyPart::Trailers(fields) => {
            let fields = postcard::to_allocvec(fields).map_err(io::Error::other)?;
            write_bytes(to, &fields, TRAILERS_FLAG).await
        }
        BodyPart::End => write_bytes(to, b"", 0).await,
    }
}

async fn write_bytes(to: &mut (impl AsyncWrite + Unpin), part: &[u8], kind: u32) -> io::Result<()> {
    let bytes = u32::try_from(part.len()).ok().filter(|bytes| *bytes <= CHUNK_BYTES_MAX);
    let bytes = bytes.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "chunk is too large"))?;
    to.write_all(&(bytes | kind).to_le_bytes()).await?;
    to.write_all(part).await
}

/// Reads the next chunk.
pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<BodyPart> {
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    let prefix = from.read_u32_le().await?;
    let bytes = prefix & !TRAILERS_FLAG;
    if bytes > CHUNK_BYTES_MAX {
        return Err(invalid(format!("chunk of {bytes} bytes is too large")));
    }
    if prefix == 0 {
        return Ok(BodyPart::End);
    }
    let mut part = vec![0; bytes as usize];
    from.read_exact(&mut part).await?;
    if prefix == bytes {
        return Ok(BodyPart::Data(part.into()));
    }
    postcard::from_bytes(&part).map(BodyPart::Trailers).map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn chunks_round_trip_and_truncation_fails() {
        let (mut to, mut from) = tokio::io::duplex(1024);
        let data = |bytes: &'static [u8]| BodyPart::Data(Bytes::from_static(bytes));
        let trailers = BodyPart::Trailers(vec![("grpc-status".into(), "0".into())]);
        let parts = [data(b"some"), data(b"more"), trailers, BodyPart::End];
        write(&mut to, &data(b"")).await.unwrap();
        for part in &parts {
            write(&mut to, part).await.unwrap();
        }
        for part in parts {
            assert_eq!(read(&mut from).await.unwrap(), part);
        }
        to.write_all(&7_u32.to_le_bytes()).await.unwrap();
        drop(to);
        assert!(read(&mut from).await.is_err());
    }
}
