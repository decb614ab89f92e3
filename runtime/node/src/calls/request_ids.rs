//! Request IDs for the calls that this process receives. An ID also tells which of the process's calls have
//! finished, so that shards can forget them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use shardloom_sharding::requests::{OpenRequests, RequestId};

/// Allocates request IDs.
#[derive(Debug)]
pub struct RequestIds {
    /// The process's start time in microseconds since the Unix epoch. It only serves to make the IDs later
    /// than those of the previous process.
    started_unix_us: u64,
    started_at: Instant,
    open: Mutex<OpenRequests>,
}

/// Keeps a request ID open until drop. After dropping it, the caller must not send the call again.
#[derive(Debug)]
pub struct OpenRequest {
    ids: Arc<RequestIds>,
    id: RequestId,
}

impl RequestIds {
    /// `process` is a random ID for this process.
    pub fn new(process: u64) -> Arc<RequestIds> {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Arc::new(RequestIds {
            started_unix_us: since_epoch.as_micros() as u64,
            started_at: Instant::now(),
            open: Mutex::new(OpenRequests::new(process)),
        })
    }

    fn lock_open(&self) -> MutexGuard<'_, OpenRequests> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Allocates the ID for a new call.
    pub fn begin(self: &Arc<Self>) -> OpenRequest {
        let now = self.started_unix_us + self.started_at.elapsed().as_micros() as u64;
        let id = self.lock_open().begin(now);
        OpenRequest { ids: Arc::clone(self), id }
    }
}

impl OpenRequest {
    /// Returns the call's ID, which is the same for every attempt.
    pub fn id(&self) -> u128 {
        self.id.0
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.ids.lock_open().end(self.id);
    }
}
