//! The WebSockets of an object that has socket hooks.

use std::fmt;
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::host::{Host, SocketHost};
use crate::payload::Payload;
use crate::socket::find_param;
use crate::state_error::StateError;

/// Sockets requested per page. This is the host's maximum.
const PAGE_SOCKETS: u32 = 1_000;

/// The open WebSockets of the call's object.
///
/// It covers only sockets with hooks: those of a class, and those that a handler accepted with the header
/// `shardloom-socket: hooks`. Messages, closes and attachments commit with the call's writes.
#[derive(Clone)]
pub struct Sockets {
    #[cfg_attr(target_arch = "wasm32", expect(dead_code, reason = "a component calls `imports` directly"))]
    host: Rc<dyn Host>,
}

/// One WebSocket. Operations on a socket that has closed have no effect.
#[derive(Clone)]
pub struct Socket {
    sockets: Sockets,
    id: String,
    /// The attachment when this value was created. The host forgets it once the socket is closed.
    last_attachment: Vec<u8>,
    /// The query string of the opening request.
    params: String,
}

impl Sockets {
    pub(crate) fn new(host: &Rc<dyn Host>) -> Sockets {
        Sockets { host: Rc::clone(host) }
    }

    /// Returns the open sockets, ordered by ID.
    pub fn list(&self) -> Vec<Socket> {
        let mut all: Vec<Socket> = Vec::new();
        loop {
            let page = self.host().list(all.last().map(Socket::id), PAGE_SOCKETS);
            if page.is_empty() {
                return all;
            }
            all.extend(page.into_iter().map(|(id, attachment)| self.socket(id, attachment)));
        }
    }

    /// Returns the socket with this ID, or `None` if it is not open.
    pub fn get(&self, id: &str) -> Option<Socket> {
        self.host().attachment(id).map(|attachment| self.socket(id.to_owned(), attachment))
    }

    /// Sends a message to every open socket.
    ///
    /// # Errors
    /// Returns [`StateError::TooLarge`] if a limit is exceeded, and [`StateError::Refused`] in a query.
    pub fn broadcast(&self, message: impl Into<Payload>) -> Result<(), StateError> {
        self.broadcast_except(message, &[])
    }

    /// Sends a message to every open socket whose ID is not in `except`.
    ///
    /// # Errors
    /// Same as [`Sockets::broadcast`].
    pub fn broadcast_except(&self, message: impl Into<Payload>, except: &[&str]) -> Result<(), StateError> {
        let except: Vec<String> = except.iter().map(|id| (*id).to_owned()).collect();
        self.host().broadcast(message.into(), &except)
    }

    /// Returns the socket that a hook runs for.
    pub(crate) fn for_hook(&self, id: &str, attachment: &[u8], params: &str) -> Socket {
        Socket { params: params.to_owned(), ..self.socket(id.to_owned(), attachment.to_vec()) }
    }

    fn socket(&self, id: String, last_attachment: Vec<u8>) -> Socket {
        Socket { sockets: self.clone(), id, last_attachment, params: String::new() }
    }

    #[cfg(target_arch = "wasm32")]
    fn host(&self) -> impl SocketHost {
        crate::imports::sockets::SocketImports
    }

    #[cfg(not(target_arch = "wasm32"))]
    fn host(&self) -> &dyn SocketHost {
        self.host.sockets()
    }
}

impl Socket {
    /// Returns the socket's ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns a decoded URL parameter of the opening request. Only the socket that is passed to `on_connect`
    /// or `on_message` has parameters.
    pub fn param(&self, name: &str) -> Option<String> {
        find_param(&self.params, name)
    }

    /// Sends a message.
    ///
    /// # Errors
    /// Same as [`Sockets::broadcast`].
    pub fn send(&self, message: impl Into<Payload>) -> Result<(), StateError> {
        self.sockets.host().send_frame(&self.id, message.into())
    }

    /// Closes the socket after the messages that were sent before. None of its later messages runs.
    ///
    /// # Errors
    /// Fails unless RFC 6455 lets a server send the code, such as 1000 or 4000 to 4999, and the reason has at
    /// most 123 bytes.
    pub fn close(&self, code: u16, reason: &str) -> Result<(), StateError> {
        self.sockets.host().close(&self.id, code, reason)
    }

    /// Returns the bytes that were last attached. They are initially empty.
    pub fn attachment(&self) -> Vec<u8> {
        self.sockets.host().attachment(&self.id).unwrap_or_else(|| self.last_attachment.clone())
    }

    /// Stores up to 2 KiB with the socket, replacing the previous attachment.
    ///
    /// # Errors
    /// Same as [`Sockets::broadcast`].
    pub fn attach(&self, data: impl AsRef<[u8]>) -> Result<(), StateError> {
        self.sockets.host().attach(&self.id, data.as_ref())
    }

    /// Reads the attachment as JSON. Returns `None` if there is none.
    ///
    /// # Errors
    /// Returns [`StateError::Damaged`] if the attachment is not valid JSON for `T`.
    pub fn data<T: DeserializeOwned>(&self) -> Result<Option<T>, StateError> {
        let attachment = self.attachment();
        let to_error = |error| StateError::Damaged(format!("cannot deserialize the socket's data: {error}"));
        (!attachment.is_empty()).then(|| serde_json::from_slice(&attachment).map_err(to_error)).transpose()
    }

    /// Attaches a value as JSON.
    ///
    /// # Errors
    /// Same as [`Socket::attach`]. Also fails if the value cannot be serialized as JSON.
    pub fn set_data(&self, data: &(impl Serialize + ?Sized)) -> Result<(), StateError> {
        let to_error = |error| StateError::Damaged(format!("cannot serialize the socket's data: {error}"));
        self.attach(serde_json::to_vec(data).map_err(to_error)?)
    }
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sockets")
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").field("id", &self.id).finish_non_exhaustive()
    }
}
