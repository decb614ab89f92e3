//! The content of a WebSocket message.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::socket::Frame;

/// A WebSocket message. Strings convert to text messages, and bytes to binary ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// A text message.
    Text(String),
    /// A binary message.
    Binary(Vec<u8>),
}

/// A type in which `on_message` can receive the client's message.
#[diagnostic::on_unimplemented(
    message = "`on_message` cannot receive a `{Self}`",
    note = "take `&str`, `&[u8]` or `Payload`. For JSON, call `Payload::parse`"
)]
pub trait FromPayload: Sized {
    /// Converts the message.
    ///
    /// # Errors
    /// Returns the failure that rejects the message and closes the socket.
    fn from_payload(payload: Payload) -> Result<Self, Failure>;
}

/// A result of a socket hook: nothing, a message, or an optional message.
#[diagnostic::on_unimplemented(
    message = "a socket hook cannot return a `{Self}`",
    note = "return nothing, a string, bytes or a `Payload`. For JSON, return `Payload::json(&value)`"
)]
pub trait HookReply {
    /// Returns the message for the client, if there is one.
    fn into_payload(self) -> Option<Payload>;
}

impl Payload {
    /// Creates a text message that contains a value as JSON.
    ///
    /// # Errors
    /// Returns `failed` if the value cannot be serialized as JSON.
    pub fn json(value: &(impl Serialize + ?Sized)) -> Result<Payload, Failure> {
        let to_failure =
            |error| Failure::Failed(format!("the message cannot be serialized as JSON: {error}"));
        serde_json::to_string(value).map(Payload::Text).map_err(to_failure)
    }

    /// Deserializes the message as JSON.
    ///
    /// # Errors
    /// Returns `invalid` if the message is not valid JSON for `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_slice(self.as_bytes())
            .map_err(|error| Failure::Invalid(format!("cannot deserialize the message: {error}")))
    }

    /// Returns the frame type.
    pub fn frame(&self) -> Frame {
        match self {
            Payload::Text(_) => Frame::Text,
            Payload::Binary(_) => Frame::Binary,
        }
    }

    /// Returns the content of either type.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Payload::Text(text) => text.as_bytes(),
            Payload::Binary(bytes) => bytes,
        }
    }

    /// Converts the content of either type to bytes.
    pub fn into_bytes(self) -> Vec<u8> {
        match self {
            Payload::Text(text) => text.into_bytes(),
            Payload::Binary(bytes) => bytes,
        }
    }
}

macro_rules! convert {
    ($variant:ident: $($source:ty),*) => {$(
        impl From<$source> for Payload {
            fn from(content: $source) -> Payload {
                Payload::$variant(content.to_owned())
            }
        }
    )*};
}

convert!(Text: &str, &String);
convert!(Binary: &[u8], &Vec<u8>);

impl From<String> for Payload {
    fn from(text: String) -> Payload {
        Payload::Text(text)
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Payload {
        Payload::Binary(bytes)
    }
}

impl<const N: usize> From<&[u8; N]> for Payload {
    fn from(bytes: &[u8; N]) -> Payload {
        Payload::Binary(bytes.to_vec())
    }
}

impl From<&Payload> for Payload {
    fn from(payload: &Payload) -> Payload {
        payload.clone()
    }
}

/// Compares with a text message, for assertions.
impl PartialEq<&str> for Payload {
    fn eq(&self, other: &&str) -> bool {
        matches!(self, Payload::Text(text) if text == other)
    }
}

impl FromPayload for Payload {
    fn from_payload(payload: Payload) -> Result<Payload, Failure> {
        Ok(payload)
    }
}

impl FromPayload for Vec<u8> {
    fn from_payload(payload: Payload) -> Result<Vec<u8>, Failure> {
        Ok(payload.into_bytes())
    }
}

impl FromPayload for String {
    fn from_payload(payload: Payload) -> Result<String, Failure> {
        match payload {
            Payload::Text(text) => Ok(text),
            Payload::Binary(_) => Err(Failure::invalid("expected a text message")),
        }
    }
}

impl HookReply for () {
    fn into_payload(self) -> Option<Payload> {
        None
    }
}

#[diagnostic::do_not_recommend]
impl<T: Into<Payload>> HookReply for T {
    fn into_payload(self) -> Option<Payload> {
        Some(self.into())
    }
}

impl<T: Into<Payload>> HookReply for Option<T> {
    fn into_payload(self) -> Option<Payload> {
        self.map(Into::into)
    }
}
