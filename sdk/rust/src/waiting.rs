//! The methods of a call that wait. On a node they bypass [`Host`](crate::host::Host), so that only a handler
//! that uses them imports `wasi:http`.

use std::time::Duration;

use crate::call::Call;
use crate::http::{self, FetchError};

impl Call {
    /// Sends an HTTP request, and waits for the response headers. The call remains one transaction.
    ///
    /// # Errors
    /// Fails if the request is invalid, the host has no grant, or no response arrives.
    pub fn fetch(&self, request: http::Request) -> Result<http::Response, FetchError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::http::send(request.prepare()?);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.fetch(request.prepare()?)
    }

    /// Waits within the call, while the object's other calls queue. For a long delay, use a
    /// [timer](crate::Timers). In tests, it returns immediately.
    pub fn sleep(&self, duration: Duration) {
        #[cfg(target_arch = "wasm32")]
        crate::imports::sleep(duration);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.sleep(duration);
    }
}
