//! The ids of the calls that this process takes. They say which of its calls are over, so that shards need
//! not remember those.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use shardloom_sharding::requests::{OpenRequests, RequestId};

/// Gives each call its id.
#[derive(Debug)]
pub struct RequestIds {
    /// When the process began, in microseconds since 1970; only so that its ids are later than those of the
    /// process before.
    began_at: u64,
    began: Instant,
    open: Mutex<OpenRequests>,
}

/// A call that was taken and is not over, until it is dropped: whoever drops it will not send the call again.
#[derive(Debug)]
pub struct OpenRequest {
    ids: Arc<RequestIds>,
    id: RequestId,
}

impl RequestIds {
    /// For a process with this random name.
    pub fn new(process: u64) -> Arc<RequestIds> {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Arc::new(RequestIds {
            began_at: since_1970.as_micros() as u64,
            began: Instant::now(),
            open: Mutex::new(OpenRequests::new(process)),
        })
    }

    fn open(&self) -> MutexGuard<'_, OpenRequests> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a call.
    pub fn begin(self: &Arc<Self>) -> OpenRequest {
        let now = self.began_at + self.began.elapsed().as_micros() as u64;
        let id = self.open().begin(now);
        OpenRequest { ids: Arc::clone(self), id }
    }
}

impl OpenRequest {
    /// The call's id, the same on every attempt.
    pub fn id(&self) -> u128 {
        self.id.0
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.ids.open().end(self.id);
    }
}
