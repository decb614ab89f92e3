//! The test API for classes.

use std::cell::{RefCell, RefMut};
use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::Shard;
use super::notification::ToldKind;
use super::session::{Headers, Session};
use super::test_socket::TestSocket;
use crate::call::{CALLER_HEADER, Request};
use crate::class::{self, Class, Method, MethodKind, decode_result};
use crate::{Failure, Reply};

/// A class, with the stubs that [`durable`](crate::durable) generates for tests.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a class",
    note = "put `#[durable]` on the `impl` block of `{Self}`"
)]
pub trait Testable: Class {
    /// A stub with the `#[call]` and `#[query]` methods. Each returns its result or a [`Failure`].
    type Object;
    /// A stub with one method for each declared event. Each returns the data of the unread events.
    type EventLog;

    #[doc(hidden)]
    fn __object(handle: ObjectHandle) -> Self::Object;

    #[doc(hidden)]
    fn __event_log(handle: ObjectHandle) -> Self::EventLog;
}

/// The type of [`World::object`].
pub type Object<C> = <C as Testable>::Object;

/// The objects of a class on the test host, as one client sees them.
///
/// The class's declared settings and the project's `shardloom.toml` apply. Requests go through the same JSON
/// encoding and `authorize` as on a cluster. A panic in a method rolls back its call, and then fails the
/// test.
pub struct World<C> {
    session: Rc<RefCell<Session>>,
    headers: Headers,
    class: PhantomData<fn() -> C>,
}

/// The state of a generated test stub.
#[derive(Debug)]
pub struct ObjectHandle {
    session: Rc<RefCell<Session>>,
    key: String,
    headers: Headers,
    methods: &'static [Method],
    event_kind: ToldKind,
}

impl<C: Testable> World<C> {
    /// Creates a world without any state.
    pub fn new() -> World<C> {
        World::with(|shard| shard)
    }

    /// Creates a world whose shard has mocks, configuration values or rows:
    /// `World::<Room>::with(|shard| shard.with_config("greeting", "Hello"))`.
    pub fn with(configure: impl FnOnce(Shard) -> Shard) -> World<C> {
        let mut shard = Shard::new(class::handle::<C>);
        shard.host.command("declare", &[C::SETTINGS]);
        shard.is_resident = C::IS_RESIDENT;
        let session = Rc::new(RefCell::new(Session::new(configure(shard))));
        World { session, headers: Vec::new(), class: PhantomData }
    }

    /// Returns a view of the same objects for an authenticated caller, such as `token:ada`.
    #[must_use]
    pub fn as_caller(&self, caller: &str) -> World<C> {
        self.with_header(CALLER_HEADER, caller)
    }

    /// Returns a view of the same objects whose requests have a header.
    #[must_use]
    pub fn with_header(&self, name: &str, value: &str) -> World<C> {
        let (name, mut headers) = (name.to_ascii_lowercase(), self.headers.clone());
        headers.retain(|(other, _)| *other != name);
        headers.push((name, value.to_owned()));
        World { session: Rc::clone(&self.session), headers, class: PhantomData }
    }

    /// Returns a stub with the object's calls and queries: `world.object("ada").add(5)`.
    pub fn object(&self, key: &str) -> Object<C> {
        C::__object(self.handle(key, ToldKind::Event))
    }

    /// Returns a stub that reads the object's events, each one once: `world.events("lobby").said()`.
    pub fn events(&self, key: &str) -> C::EventLog {
        C::__event_log(self.handle(key, ToldKind::Event))
    }

    /// Like [`World::events`], for ephemeral events.
    pub fn hints(&self, key: &str) -> C::EventLog {
        C::__event_log(self.handle(key, ToldKind::Hint))
    }

    /// Opens a WebSocket to an object. `params` is the URL's query string, such as `name=Ada`, and may be
    /// empty.
    ///
    /// # Errors
    /// Returns the failure of `authorize` or `on_connect`.
    pub fn connect(&self, key: &str, params: &str) -> Result<TestSocket, Failure> {
        let params = params.trim_prefix('?');
        let id = self.session.borrow_mut().connect(key, &self.headers, params)?;
        Ok(TestSocket { session: Rc::clone(&self.session), id })
    }

    /// Advances the clock and fires the due timers. See [`Shard::advance`].
    pub fn advance(&self, duration: Duration) -> Vec<Result<Reply, Failure>> {
        let results = self.shard().advance(duration);
        self.session.borrow_mut().settle();
        results
    }

    /// Delivers the messages to this workload. See [`Shard::deliver`].
    pub fn deliver(&self) -> Vec<Result<Reply, Failure>> {
        let results = self.shard().deliver();
        self.session.borrow_mut().settle();
        results
    }

    /// Drops the memory of all resident objects, as a failover does. Their next calls run `new` again.
    pub fn evict(&self) {
        self.shard().host.residents.take();
    }

    /// Returns the underlying shard, for raw requests, pending messages, timers and logs. Drop it before the
    /// next use of the world.
    pub fn shard(&self) -> RefMut<'_, Shard> {
        RefMut::map(self.session.borrow_mut(), |session| &mut session.shard)
    }

    fn handle(&self, key: &str, event_kind: ToldKind) -> ObjectHandle {
        let (session, headers) = (Rc::clone(&self.session), self.headers.clone());
        ObjectHandle { session, key: key.to_owned(), headers, methods: C::METHODS, event_kind }
    }
}

impl<C: Testable> Default for World<C> {
    fn default() -> World<C> {
        World::new()
    }
}

impl<C> fmt::Debug for World<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").field("headers", &self.headers).finish_non_exhaustive()
    }
}

impl ObjectHandle {
    /// Runs a method, and decodes its result.
    pub fn invoke<T: DeserializeOwned>(&self, method: &str, arguments: &str) -> Result<T, Failure> {
        let declaration = self.methods.iter().find(|declared| declared.name == method);
        let kind = declaration.map_or(MethodKind::Call, |declared| declared.kind);
        let (key, headers) = (self.key.clone(), self.headers.clone());
        let request = Request { key, method: method.to_owned(), headers, body: arguments.into() };
        let reply = self.session.borrow_mut().invoke(kind, request)?;
        let result = decode_result(&reply.body);
        Ok(result.unwrap_or_else(|error| panic!("cannot deserialize the result of {method}: {error}")))
    }

    /// Takes and decodes the unread events with a topic.
    pub fn take_events<T: DeserializeOwned>(&self, topic: &str) -> Vec<T> {
        let events = self.session.borrow_mut().take_events(&self.key, self.event_kind, topic);
        let events: Result<_, _> = events.iter().map(|data| serde_json::from_str(data)).collect();
        events.unwrap_or_else(|error| panic!("cannot deserialize the event {topic}: {error}"))
    }
}
