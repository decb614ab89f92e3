//! The client of a WebSocket in a test.

use std::cell::RefCell;
use std::rc::Rc;

use super::session::Session;
use crate::{Failure, Payload};

/// A WebSocket from [`World::connect`](super::World::connect). Dropping it leaves the socket open.
#[derive(Debug)]
pub struct TestSocket {
    pub(super) session: Rc<RefCell<Session>>,
    pub(super) id: String,
}

impl TestSocket {
    /// Returns the ID under which the object knows this socket.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Sends a message, and runs `on_message`.
    ///
    /// # Errors
    /// Returns the hook's failure. As on a cluster, the socket is then closed with code 1008.
    ///
    /// # Panics
    /// Panics if the socket is closed.
    pub fn send(&self, message: impl Into<Payload>) -> Result<(), Failure> {
        self.session.borrow_mut().send(&self.id, message.into())
    }

    /// Returns the messages that have arrived since this method was last called.
    pub fn received(&self) -> Vec<Payload> {
        let mut session = self.session.borrow_mut();
        session.settle();
        std::mem::take(&mut session.connection(&self.id).unread)
    }

    /// Closes the socket, and runs `on_close` unless it was already closed.
    ///
    /// # Panics
    /// Panics if `on_close` fails.
    pub fn close(&self) {
        self.session.borrow_mut().close(&self.id);
    }

    /// Returns the close code and reason, or `None` while the socket is open.
    pub fn closed(&self) -> Option<(u16, String)> {
        let mut session = self.session.borrow_mut();
        session.settle();
        session.connection(&self.id).closure.clone()
    }
}
