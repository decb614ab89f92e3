//! Adds error bodies to hyper's own rejections. hyper rejects oversized heads and non-HTTP input with an
//! empty body. This connection wrapper replaces such a response with a `Problem`, so that callers always
//! learn what was wrong.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use shardloom::problem::{Code, Problem};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// hyper's own rejections are shorter than this, and ours are longer.
const BARE_REJECTION_BYTES_MAX: usize = 200;

/// A connection that replaces hyper's empty error responses with descriptive ones.
#[derive(Debug)]
pub(crate) struct ErrorBodyIo<I> {
    io: I,
    /// The unwritten part of a replacement response.
    replacement: Vec<u8>,
    /// Whether all earlier output has been flushed, so that the next write starts a response.
    at_response_start: bool,
}

impl<I> ErrorBodyIo<I> {
    pub(crate) fn new(io: I) -> ErrorBodyIo<I> {
        ErrorBodyIo { io, replacement: Vec::new(), at_response_start: true }
    }

    pub(crate) fn into_inner(self) -> I {
        self.io
    }
}

/// Returns the replacement response if `bytes` are one of hyper's empty rejections.
fn replacement_for(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() > BARE_REJECTION_BYTES_MAX || !bytes.ends_with(b"\r\n\r\n") {
        return None;
    }
    let head = std::str::from_utf8(bytes).ok()?;
    let status = head.strip_prefix("HTTP/1.1 4")?;
    if !head.contains("\r\nconnection: close\r\ncontent-length: 0\r\n") {
        return None;
    }
    let (code, detail) = match status.get(..2)? {
        "14" => (Code::KeyTooLarge, "the path, including the key, is too long"),
        "31" => {
            (Code::HeadTooLarge, "the request line and headers are too large, or there are too many headers")
        }
        "00" => (Code::BadRequest, "this is not an HTTP/1.1 request"),
        _ => return None,
    };
    let problem = Problem::new(code, detail);
    let (status, body) = (problem.status(), serde_json::to_string(&problem.body()).ok()?);
    Some(
        format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-type: application/problem+json\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        )
        .into_bytes(),
    )
}

impl<I: AsyncWrite + Unpin> ErrorBodyIo<I> {
    fn poll_write_replacement(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.replacement.is_empty() {
            let bytes_written = ready!(Pin::new(&mut self.io).poll_write(cx, &self.replacement))?;
            if bytes_written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.replacement.drain(..bytes_written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for ErrorBodyIo<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for ErrorBodyIo<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_write_replacement(cx))?;
        if std::mem::take(&mut self.at_response_start)
            && let Some(replacement) = replacement_for(bytes)
        {
            // The replacement is written on the next flush. hyper flushes before it closes.
            self.replacement = replacement;
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices {
            [buffer] => self.poll_write(cx, buffer),
            _ => {
                ready!(self.poll_write_replacement(cx))?;
                self.at_response_start = false;
                Pin::new(&mut self.io).poll_write_vectored(cx, slices)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_replacement(cx))?;
        self.at_response_start = true;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    /// Only flushes: the connection outlives hyper, to linger or to become a WebSocket.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
