//! Encodes results, outgoing arguments, events and socket messages.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::interface::QuerySink;
use crate::socket::FRAME_HEADER;
use crate::{AskError, Call, Failure, Frame, FromPayload, HookReply, Payload, Reply, StateError};

/// A return type whose name ends with `Result`.
#[diagnostic::on_unimplemented(
    message = "a method cannot return `{Self}`",
    note = "return `Result<T, Failure>`, or use an error type that implements `Into<Failure>`",
    note = "a generic type whose name ends with `Result` must be an alias of `Result`, or be wrapped in one"
)]
pub trait Fallible {
    /// The type of a successful result.
    type Value;

    /// Converts the error to a failure.
    fn into_result(self) -> Result<Self::Value, Failure>;
}

#[diagnostic::do_not_recommend]
impl<T, E: Into<Failure>> Fallible for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, Failure> {
        self.map_err(Into::into)
    }
}

/// Encodes a method's result. The reply is empty for `()`, and `null` for `None`.
pub fn encode_result<T: Serialize>(result: &T) -> Result<Reply, Failure> {
    let reply = Reply::json(result)?;
    Ok(if size_of::<T>() == 0 && reply.body == b"null" { Reply::empty() } else { reply })
}

/// Decodes a method's result. An empty reply is read as `null`.
pub(crate) fn decode_result<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(if body.is_empty() { b"null" } else { body })
}

/// Encodes the arguments of an outgoing call, or the data of an event.
pub fn encode_json(value: &(impl Serialize + ?Sized)) -> Result<String, StateError> {
    serde_json::to_string(value)
        .map_err(|error| StateError::Damaged(format!("a value cannot be serialized as JSON: {error}")))
}

/// Sends a query and decodes its result.
pub fn run_query<T: DeserializeOwned>(
    sink: impl QuerySink,
    method: &str,
    arguments: Result<String, StateError>,
) -> Result<T, AskError> {
    let reply = sink(method, &arguments.map_err(|error| AskError::Invalid(error.to_string()))?)?;
    decode_result(&reply)
        .map_err(|error| AskError::Failed(format!("cannot deserialize the result of {method}: {error}")))
}

/// Decodes the client's message for `on_message`.
pub fn decode_message<T: FromPayload>(call: &Call) -> Result<T, Failure> {
    T::from_payload(match call.frame() {
        Some(Frame::Binary) => Payload::from(call.body()),
        _ => Payload::from(call.text()?),
    })
}

/// Encodes the result of a socket hook. An empty message is not sent.
pub fn encode_message(result: impl HookReply) -> Reply {
    match result.into_payload() {
        Some(payload) if !payload.as_bytes().is_empty() => {
            let frame = payload.frame();
            Reply::bytes(payload.into_bytes()).header(FRAME_HEADER, frame.name())
        }
        _ => Reply::empty(),
    }
}
