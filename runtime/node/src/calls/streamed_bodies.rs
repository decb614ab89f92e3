//! The streamed request and response bodies of a call.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use shardloom_host::BodyStreams;

/// The streamed bodies of one call, which can be taken only once.
pub struct StreamedBodies {
    streams: Mutex<Option<BodyStreams>>,
    path_and_query: String,
}

impl StreamedBodies {
    /// `path_and_query` is from the original request.
    pub fn new(streams: BodyStreams, path_and_query: String) -> StreamedBodies {
        StreamedBodies { streams: Mutex::new(Some(streams)), path_and_query }
    }

    /// Takes the bodies, to pass them to a guest or forward them.
    pub fn take(&self) -> Option<BodyStreams> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns the path and query of the original request.
    pub fn path_and_query(&self) -> &str {
        &self.path_and_query
    }

    pub fn is_taken(&self) -> bool {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner).is_none()
    }
}

impl fmt::Debug for StreamedBodies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange").field("is_taken", &self.is_taken()).finish_non_exhaustive()
    }
}
