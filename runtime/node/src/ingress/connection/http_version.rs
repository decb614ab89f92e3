//! Detects a connection's HTTP version. A connection that starts with the HTTP/2 preface uses HTTP/2, with or
//! without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The HTTP/2 client preface (RFC 9113). No HTTP/1.1 request has this method.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection that replays the bytes that were read to detect its version.
#[derive(Debug)]
pub(crate) struct SniffedIo<I> {
    prefix: Vec<u8>,
    io: I,
}

impl<I: AsyncRead + Unpin> SniffedIo<I> {
    /// Reads until the HTTP version is known. The flag is true for HTTP/2.
    pub(crate) async fn sniff(mut io: I) -> (SniffedIo<I>, bool) {
        let mut prefix = Vec::with_capacity(PREFACE.len());
        while prefix.len() < PREFACE.len() && PREFACE.starts_with(&prefix) {
            let mut part = [0; PREFACE.len()];
            match io.read(&mut part[prefix.len()..]).await {
                Ok(count @ 1..) => prefix.extend_from_slice(&part[prefix.len()..][..count]),
                // The next read will see the same end of stream or error.
                Ok(0) | Err(_) => break,
            }
        }
        let is_http2 = prefix == PREFACE;
        (SniffedIo { prefix, io }, is_http2)
    }

    pub(crate) fn io_mut(&mut self) -> &mut I {
        &mut self.io
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for SniffedIo<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, buffer);
        }
        let count = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix[..count]);
        self.prefix.drain(..count);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for SniffedIo<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn detects_version_and_replays_bytes() {
        for (bytes, expect_http2) in [(PREFACE, true), (b"POST / HTTP/1.1\r\n\r\n", false), (b"PRI *", false)]
        {
            let (mut writer, reader) = tokio::io::duplex(64);
            // The bytes may arrive one at a time.
            let send_task = async {
                for byte in bytes {
                    writer.write_all(&[*byte]).await.unwrap();
                }
                drop(writer);
            };
            let ((mut sniffed_io, is_http2), ()) = tokio::join!(SniffedIo::sniff(reader), send_task);
            let mut received_bytes = Vec::new();
            sniffed_io.read_to_end(&mut received_bytes).await.unwrap();
            assert_eq!((is_http2, &received_bytes[..]), (expect_http2, bytes));
        }
    }
}
