//! The response to an outbound request.

use std::fmt;
use std::io::{self, BufRead, Read};

use serde::de::DeserializeOwned;

use super::FetchError;

/// A response whose headers have arrived. Read the body with [`Response::chunk`], [`Read`] or [`BufRead`]
/// as it arrives, or all at once. Dropping the response discards the rest.
pub struct Response {
    status: u16,
    headers: Vec<(String, String)>,
    chunks: Box<dyn Iterator<Item = Result<Vec<u8>, FetchError>>>,
    /// The current chunk, of which `offset` bytes are consumed.
    buffer: Vec<u8>,
    offset: usize,
    /// Retained so that a later read does not mistake an interrupted body for a complete one.
    error: Option<FetchError>,
}

impl Response {
    pub(crate) fn new(
        status: u16,
        headers: Vec<(String, String)>,
        chunks: impl Iterator<Item = Result<Vec<u8>, FetchError>> + 'static,
    ) -> Response {
        Response { status, headers, chunks: Box::new(chunks), buffer: Vec::new(), offset: 0, error: None }
    }

    /// Returns the status code.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Returns the headers in order, with lowercase names.
    pub fn headers(&self) -> &[(String, String)] {
        &self.headers
    }

    /// Returns the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| &**value)
    }

    /// Waits for the next chunk of the body. Returns `None` at the end.
    ///
    /// # Errors
    /// Fails if the body is interrupted or times out.
    pub fn chunk(&mut self) -> Result<Option<Vec<u8>>, FetchError> {
        self.fill()?;
        let mut chunk = std::mem::take(&mut self.buffer);
        chunk.drain(..std::mem::take(&mut self.offset));
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    /// Waits for the rest of the body.
    ///
    /// # Errors
    /// Same as [`Response::chunk`].
    pub fn into_bytes(mut self) -> Result<Vec<u8>, FetchError> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk()? {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Waits for the rest of the body, and returns it as text.
    ///
    /// # Errors
    /// Same as [`Response::chunk`]. Also fails if the body is not UTF-8.
    pub fn text(self) -> Result<String, FetchError> {
        String::from_utf8(self.into_bytes()?).map_err(FetchError::undecodable_body)
    }

    /// Waits for the rest of the body, and deserializes it.
    ///
    /// # Errors
    /// Same as [`Response::chunk`]. Also fails if the body is not valid JSON for `T`.
    pub fn json<T: DeserializeOwned>(self) -> Result<T, FetchError> {
        serde_json::from_slice(&self.into_bytes()?).map_err(FetchError::undecodable_body)
    }

    /// Waits until the buffer has unread bytes or the body has ended.
    fn fill(&mut self) -> Result<(), FetchError> {
        while self.offset == self.buffer.len() && self.error.is_none() {
            match self.chunks.next() {
                Some(Ok(chunk)) => (self.buffer, self.offset) = (chunk, 0),
                Some(Err(error)) => self.error = Some(error),
                None => {
                    // Free the connection.
                    self.chunks = Box::new(std::iter::empty());
                    break;
                }
            }
        }
        self.error.clone().map_or(Ok(()), Err)
    }
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for Response {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.fill().map_err(io::Error::other)?;
        Ok(&self.buffer[self.offset..])
    }

    fn consume(&mut self, count: usize) {
        self.offset = self.buffer.len().min(self.offset + count);
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Response").field("status", &self.status).finish_non_exhaustive()
    }
}
