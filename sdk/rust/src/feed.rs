//! Publishing events to an object's subscribers.

use std::rc::Rc;

use crate::host::Host;
use crate::state_error::StateError;

/// The feed of the call's object.
///
/// A subscriber is a client that sends a query and then receives the events published after the reply. The
/// reply's `shardloom-feed` header lists the subscribed topics, separated by commas, or `*` for all.
///
/// ```
/// use shardloom_guest::testing::{Shard, Told};
/// use shardloom_guest::{Call, Failure, Reply, State};
///
/// fn board(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     let moves = state.text(call.key())?.unwrap_or_default();
///     match call.method() {
///         "view" => Ok(Reply::text(moves).header("shardloom-feed", "*")),
///         "move" => {
///             state.set(call.key(), format!("{moves}{}\n", call.text()?))?;
///             state.feed().publish("moved", call.text()?)?;
///             Ok(Reply::empty())
///         }
///         _ => Err(call.no_such_method(&["view", "move"])),
///     }
/// }
///
/// let mut shard = Shard::new(board);
/// shard.call("b7", "move", "e4").unwrap();
/// assert_eq!(shard.told(), [Told::event("b7", "moved", "e4")]);
/// assert_eq!(shard.ask("b7", "view", "").unwrap().body, b"e4\n");
/// ```
pub struct Feed<'a> {
    #[cfg_attr(target_arch = "wasm32", expect(dead_code, reason = "a component tells by `imports`"))]
    host: &'a Rc<dyn Host>,
}

impl<'a> Feed<'a> {
    pub(crate) fn new(host: &'a Rc<dyn Host>) -> Feed<'a> {
        Feed { host }
    }

    /// Publishes an event, which subscribers receive after the call commits.
    ///
    /// # Errors
    /// Returns [`StateError::Invalid`] for an invalid topic, [`StateError::TooLarge`] if a limit is exceeded,
    /// and [`StateError::Refused`] in a query. Nothing is published on error.
    pub fn publish(&mut self, topic: &str, data: &str) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::publish(topic, data);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.publish(topic, data)
    }

    /// Sends an ephemeral event immediately, whether or not the call commits. The event is not stored, and
    /// may be lost or duplicated.
    ///
    /// # Errors
    /// Same as [`Feed::publish`].
    pub fn hint(&mut self, topic: &str, data: &str) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::hint(topic, data);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.hint(topic, data)
    }

    /// Like [`Feed::publish`], but sends any bytes. A WebSocket receives them as a binary message.
    ///
    /// # Errors
    /// Same as [`Feed::publish`].
    pub fn publish_binary(&mut self, topic: &str, data: &[u8]) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::publish_binary(topic, data);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.publish_binary(topic, data)
    }

    /// Like [`Feed::hint`], but sends any bytes.
    ///
    /// # Errors
    /// Same as [`Feed::publish`].
    pub fn hint_binary(&mut self, topic: &str, data: &[u8]) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::hint_binary(topic, data);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.hint_binary(topic, data)
    }

    /// Reruns the query of each subscriber to `topic` after the call commits. `*` selects all subscribers.
    /// They receive no more events until the new reply allows it.
    ///
    /// # Errors
    /// Same as [`Feed::publish`].
    pub fn recheck(&mut self, topic: &str) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::recheck(topic);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.recheck(topic)
    }
}
