//! The workload's key-value state, ordered by key bytes.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::feed::Feed;
use crate::host::Host;
use crate::messages::Messages;
use crate::queries::Questions;
use crate::rows::Rows;
use crate::sockets::Sockets;
use crate::state_error::StateError;
use crate::time_units;
use crate::timers::Timers;

/// The workload's key-value state. In object scope it is private to the call's key. In shard scope, all keys
/// of the shard share it.
///
/// A call is one transaction. It reads its own writes, which commit atomically only if it returns a reply. A
/// failure or a trap rolls them back. The caller receives the reply once the writes are on disk on a majority
/// of the shard's replicas.
///
/// ```
/// use shardloom_guest::{Call, Failure, Reply, State};
///
/// fn handle(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     let seen: u64 = state.json(call.key())?.unwrap_or(0);
///     state.set_json(call.key(), &(seen + 1))?;
///     Reply::json(&(seen + 1))
/// }
///
/// let mut shard = shardloom_guest::testing::Shard::new(handle);
/// assert_eq!(shard.call("apple", "", "").unwrap().body, b"1");
/// assert_eq!(shard.call("apple", "", "").unwrap().body, b"2");
/// ```
pub struct State {
    host: Rc<dyn Host>,
}

impl State {
    pub(crate) fn new(host: Rc<dyn Host>) -> State {
        State { host }
    }

    /// Returns the timers of the call's key, which schedule future calls to that key.
    pub fn timers(&mut self) -> Timers<'_> {
        Timers::new(&self.host)
    }

    /// Returns a handle for sending messages (one-way calls) to other keys.
    pub fn messages(&mut self) -> Messages<'_> {
        Messages::new(&self.host)
    }

    /// Returns a handle for sending queries (read-only calls) to other objects.
    pub fn questions(&self) -> Questions<'_> {
        Questions::new(&self.host)
    }

    /// Returns a handle for publishing to the subscribers of the call's object.
    pub fn feed(&mut self) -> Feed<'_> {
        Feed::new(&self.host)
    }

    /// Returns a handle for the WebSockets of the call's object.
    pub fn sockets(&self) -> Sockets {
        Sockets::new(&self.host)
    }

    /// Drops everything that the call has changed so far: values, SQL rows, timers, messages, events, socket
    /// messages and a requested erasure. The call continues, and its later changes commit as usual. Ephemeral
    /// events and HTTP requests have already left.
    pub fn discard(&mut self) {
        #[cfg(target_arch = "wasm32")]
        crate::imports::discard();
        #[cfg(not(target_arch = "wasm32"))]
        self.host.discard();
    }

    /// Returns the value of `key`, or `None` if there is none.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        self.host.get(key.as_ref())
    }

    /// Reads a value as text.
    ///
    /// # Errors
    /// Returns [`StateError::Damaged`] if the value is not UTF-8.
    pub fn text(&self, key: impl AsRef<[u8]>) -> Result<Option<String>, StateError> {
        let not_utf8 = |_| StateError::Damaged("a value is not UTF-8".to_owned());
        self.get(key).map(|value| String::from_utf8(value).map_err(not_utf8)).transpose()
    }

    /// Reads a value that was written by [`State::set_json`].
    ///
    /// # Errors
    /// Returns [`StateError::Damaged`] if the value is not valid JSON for `T`.
    pub fn json<T: DeserializeOwned>(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, StateError> {
        self.get(key).map(|value| decode(&value)).transpose()
    }

    /// Writes a value, as bytes or text, replacing any existing value.
    ///
    /// # Errors
    /// Fails if a limit or the quota is exceeded. The state is unchanged on error.
    pub fn set(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), StateError> {
        self.host.set(key.as_ref(), value.as_ref())
    }

    /// Writes a value with a TTL, after which it is deleted. A later [`State::set`] removes the TTL.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use shardloom_guest::testing::Shard;
    /// use shardloom_guest::{Reply, State};
    ///
    /// let mut shard = Shard::new(|call, state| {
    ///     state.set_for(call.key(), call.body(), Duration::from_secs(1800))?;
    ///     Ok(Reply::empty())
    /// });
    /// shard.call("session", "", "Ada").unwrap();
    /// shard.advance(Duration::from_secs(1799));
    /// assert!(shard.value("session").is_some());
    /// shard.advance(Duration::from_secs(1));
    /// assert!(shard.value("session").is_none());
    /// ```
    ///
    /// # Errors
    /// Same as [`State::set`].
    pub fn set_for(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), StateError> {
        time_units::check_duration(ttl)?;
        self.host.set_for(key.as_ref(), value.as_ref(), ttl)
    }

    /// Erases the call's object once the call has replied: its values, timers, pending incoming messages, and
    /// the stored replies of earlier calls. This call's writes are erased too, but the messages that it sends
    /// are delivered.
    ///
    /// # Errors
    /// Returns [`StateError::Invalid`] in shard scope.
    pub fn erase(&mut self) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::erase();
        #[cfg(not(target_arch = "wasm32"))]
        self.host.erase()
    }

    /// Writes a value as JSON.
    ///
    /// # Errors
    /// Same as [`State::set`]. Also fails if the value cannot be serialized as JSON.
    pub fn set_json(
        &mut self,
        key: impl AsRef<[u8]>,
        value: &(impl Serialize + ?Sized),
    ) -> Result<(), StateError> {
        self.set(key, encode(value)?)
    }

    /// Deletes `key`. A missing key is not an error.
    ///
    /// # Errors
    /// Fails if a limit is exceeded. The state is unchanged on error.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<(), StateError> {
        self.host.delete(key.as_ref())
    }

    /// Iterates in key order from `start` (inclusive) to `end` (exclusive), or to the last row if `end` is
    /// `None`. Rows are fetched lazily, one page at a time. Use `rev` for descending order.
    pub fn scan(&self, start: impl AsRef<[u8]>, end: Option<&[u8]>) -> Rows<'_> {
        Rows::new(&*self.host, start.as_ref(), end)
    }

    /// Iterates in key order over the rows whose keys start with `prefix`. Use `rev` for descending order.
    ///
    /// ```
    /// use shardloom_guest::Reply;
    /// use shardloom_guest::testing::Shard;
    ///
    /// let shard = Shard::new(|_, state| {
    ///     let newest = state.scan_prefix("log/").rev().take(2);
    ///     Ok(Reply::bytes(newest.flat_map(|(_, value)| value).collect::<Vec<u8>>()))
    /// });
    /// let mut shard = shard.with_row("log/1", "a").with_row("log/2", "b").with_row("log/3", "c");
    /// assert_eq!(shard.call("k", "", "").unwrap().body, b"cb");
    /// ```
    pub fn scan_prefix(&self, prefix: impl AsRef<[u8]>) -> Rows<'_> {
        let prefix = prefix.as_ref();
        self.scan(prefix, prefix_upper_bound(prefix).as_deref())
    }
}

/// Returns the first key that sorts after every key with this prefix, if there is one.
fn prefix_upper_bound(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

pub(crate) fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, StateError> {
    serde_json::from_slice(value)
        .map_err(|error| StateError::Damaged(format!("cannot deserialize a stored value: {error}")))
}

pub(crate) fn encode(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, StateError> {
    serde_json::to_vec(value)
        .map_err(|error| StateError::Damaged(format!("a value cannot be serialized as JSON: {error}")))
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("State")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_upper_bound_follows_all_matching_keys() {
        assert_eq!(prefix_upper_bound(b"ab").as_deref(), Some(&b"ac"[..]));
        assert_eq!(prefix_upper_bound(b"a\xff\xff").as_deref(), Some(&b"b"[..]));
        assert_eq!(prefix_upper_bound(b"\xff\xff"), None);
        assert_eq!(prefix_upper_bound(b""), None);
    }
}
