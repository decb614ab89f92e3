//! What a call tells those who follow its object.

use std::rc::Rc;

use crate::host::Host;
use crate::state_error::StateError;

/// The feed of the call's object.
///
/// A follower is a client that asks a question, and then gets the events after the answer. The header `shardloom-feed` of the answer
/// names the topics that it gets, with commas between them, or `*` for all.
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

    /// Tells followers of an event, once the call is committed.
    ///
    /// # Errors
    /// [`StateError::Invalid`] where there can be no such topic, [`StateError::TooLarge`] over a bound, [`StateError::Refused`] in a
    /// question. Nothing is told then.
    pub fn publish(&mut self, topic: &str, data: &str) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::publish(topic, data);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.publish(topic, data)
    }

    /// Tells them at once, whatever becomes of the call. Nothing is kept: a hint may be missing, or come twice.
    ///
    /// # Errors
    /// As [`Feed::publish`].
    pub fn hint(&mut self, topic: &str, data: &str) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::hint(topic, data);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.hint(topic, data)
    }

    /// Has the question of followers with this topic asked again, once the call is committed; `*` means all followers. They get
    /// nothing more until the answer lets them go on.
    ///
    /// # Errors
    /// As [`Feed::publish`].
    pub fn recheck(&mut self, topic: &str) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::recheck(topic);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.recheck(topic)
    }
}
