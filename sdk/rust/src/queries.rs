//! Queries: read-only calls whose replies the handler waits for.

use std::rc::Rc;

use crate::host::Host;
use crate::query_error::AskError;

/// Sends queries to other objects, in this workload or another.
///
/// The target's handler is called with the query's method and body, and the query returns the body of its
/// reply. That handler may not write, send messages, publish or query. [`Call::origin`](crate::Call::origin)
/// identifies the querying object.
///
/// A query is not part of the call's transaction, so the target may change before the call ends. An object
/// that queries itself sees its state from before the call.
///
/// ```
/// use shardloom_guest::testing::Shard;
/// use shardloom_guest::{AskError, Call, Failure, Reply, State};
///
/// fn shop(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     match call.method() {
///         "price" => state.get(call.key()).map(Reply::bytes).ok_or_else(|| Failure::not_found("not sold")),
///         "quote" => match state.questions().ask(call.text()?, "price", "") {
///             Err(AskError::Declined(message)) => Err(Failure::NotFound(message)),
///             price => Ok(Reply::bytes(price?)),
///         },
///         _ => Err(call.no_such_method(&["price", "quote"])),
///     }
/// }
///
/// let mut shard = Shard::new(shop).with_row_of("tea", "tea", "3");
/// assert_eq!(shard.call("Ada", "quote", "tea").unwrap().body, b"3");
/// assert_eq!(shard.call("Ada", "quote", "gold"), Err(Failure::not_found("not sold")));
/// ```
pub struct Questions<'a> {
    #[cfg_attr(target_arch = "wasm32", expect(dead_code, reason = "a component asks by `imports`"))]
    host: &'a Rc<dyn Host>,
}

impl<'a> Questions<'a> {
    pub(crate) fn new(host: &'a Rc<dyn Host>) -> Questions<'a> {
        Questions { host }
    }

    /// Queries an object of this workload.
    ///
    /// # Errors
    /// Returns an [`AskError`] if the query gets no reply. The current call continues.
    pub fn ask(&self, key: &str, method: &str, body: impl AsRef<[u8]>) -> Result<Vec<u8>, AskError> {
        self.query(None, key, method, body.as_ref())
    }

    /// Queries an object of another workload. Requires `--grant ask:WORKLOAD`.
    ///
    /// # Errors
    /// Same as [`Questions::ask`]. Returns [`AskError::Refused`] if the workload does not exist or the
    /// grant is missing.
    pub fn ask_of(
        &self,
        workload: &str,
        key: &str,
        method: &str,
        body: impl AsRef<[u8]>,
    ) -> Result<Vec<u8>, AskError> {
        self.query(Some(workload), key, method, body.as_ref())
    }

    fn query(
        &self,
        workload: Option<&str>,
        key: &str,
        method: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, AskError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::query(workload, key, method, body);
        #[cfg(not(target_arch = "wasm32"))]
        Rc::clone(self.host).query(workload, key, method, body)
    }
}
