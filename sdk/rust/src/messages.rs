//! Durable one-way calls to other keys.

use std::rc::Rc;

use crate::host::Host;
use crate::state_error::StateError;

/// Sends messages to other keys, in this workload or another.
///
/// The receiving key's handler is called with the message's method and body. Each message takes effect
/// exactly once, despite failures, and messages from one key to another arrive in order.
/// [`Call::sender`](crate::Call::sender) identifies the sender. Like writes to the state, messages are sent
/// only if the call returns a reply.
///
/// ```
/// use shardloom_guest::testing::Shard;
/// use shardloom_guest::{Call, Failure, Reply, State};
///
/// /// An account for each key.
/// fn account(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     let balance: i64 = state.json(call.key())?.unwrap_or(0);
///     match call.method() {
///         "pay" => {
///             let (to, amount): (String, i64) = call.json()?;
///             state.set_json(call.key(), &(balance - amount))?;
///             state.messages().send(&to, "receive", amount.to_string())?;
///         }
///         "receive" => state.set_json(call.key(), &(balance + call.json::<i64>()?))?,
///         _ => return Err(call.no_such_method(&["pay", "receive"])),
///     }
///     Ok(Reply::empty())
/// }
///
/// let mut shard = Shard::new(account);
/// shard.call("Ada", "pay", r#"["Bob", 30]"#).unwrap();
/// assert_eq!(shard.messages()[0].key, "Bob");
/// shard.deliver();
/// assert_eq!(shard.value("Bob").as_deref(), Some(&b"30"[..]));
/// ```
pub struct Messages<'a> {
    host: &'a Rc<dyn Host>,
}

impl<'a> Messages<'a> {
    pub(crate) fn new(host: &'a Rc<dyn Host>) -> Messages<'a> {
        Messages { host }
    }

    /// Sends a message to a key of this workload.
    ///
    /// # Errors
    /// Fails if the key or method is invalid, or if a limit or the quota is exceeded. Nothing is sent on
    /// error.
    pub fn send(&mut self, key: &str, method: &str, body: impl AsRef<[u8]>) -> Result<(), StateError> {
        self.host.send(None, key, method, body.as_ref())
    }

    /// Sends a message to a key of another workload. Requires `--grant call:WORKLOAD`.
    ///
    /// # Errors
    /// Same as [`Messages::send`]. Also fails if the workload does not exist or the grant is missing.
    pub fn send_to(
        &mut self,
        workload: &str,
        key: &str,
        method: &str,
        body: impl AsRef<[u8]>,
    ) -> Result<(), StateError> {
        self.host.send(Some(workload), key, method, body.as_ref())
    }
}
