//! A method's access to its object.

use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;

use super::interface::{CallSink, Interface, Publisher, QuerySink};
use crate::call::CALLER_HEADER;
use crate::{Call, Dates, Due, Feed, Messages, Questions, Sockets, State, StateError, Timer, Timers};

/// The current object and request of a class `C`.
///
/// A call takes `&mut Context<Self>`. A query takes `&Context<Self>`, and so cannot write:
///
/// ```compile_fail,E0596
/// # use shardloom_guest::{Context, Failure, durable};
/// # struct Counter;
/// #[durable]
/// impl Counter {
///     #[query]
///     fn reset(cx: &Context<Self>) -> Result<(), Failure> {
///         Ok(cx.state.delete("count")?)
///     }
/// }
/// ```
pub struct Context<'a, C> {
    /// The object's state.
    pub state: &'a mut State,
    /// The request: its headers and origin, the configuration, the log, `fetch` and `sleep`.
    pub call: &'a Call,
    class: PhantomData<fn() -> C>,
}

impl<'a, C> Context<'a, C> {
    pub(super) fn new(call: &'a Call, state: &'a mut State) -> Context<'a, C> {
        Context { state, call, class: PhantomData }
    }

    /// Returns the object's key.
    pub fn key(&self) -> &'a str {
        self.call.key()
    }

    /// Returns the identity of the caller, if the node has authenticated one.
    pub fn caller(&self) -> Option<&'a str> {
        self.call.header(CALLER_HEADER)
    }

    /// Returns the object's WebSockets.
    pub fn sockets(&self) -> Sockets {
        self.state.sockets()
    }

    /// Returns the object's timers, ordered by name.
    pub fn timers(&self) -> Vec<Timer> {
        Timers::new(&self.call.host).all()
    }

    /// Cancels a timer. Returns false if there is no timer with this name.
    ///
    /// # Errors
    /// Same as [`Timers::cancel`].
    pub fn cancel_timer(&mut self, name: &str) -> Result<bool, StateError> {
        self.state.timers().cancel(name)
    }

    /// Sends a message to an object of another workload: `cx.send_to::<Mail>("mail", key).deliver(text)?`.
    /// Requires `--grant call:WORKLOAD`.
    pub fn send_to<'s, T: Interface>(
        &mut self,
        workload: &'s str,
        key: &'s str,
    ) -> T::Calls<impl CallSink + use<'s, C, T>> {
        let host = Rc::clone(&self.call.host);
        T::__calls(move |method: &str, body: &str| Messages::new(&host).send_to(workload, key, method, body))
    }

    /// Queries an object of another workload: `cx.query_of::<Catalog>("catalog", key).price()?`. Requires
    /// `--grant ask:WORKLOAD`.
    pub fn query_of<'s, T: Interface>(
        &self,
        workload: &'s str,
        key: &'s str,
    ) -> T::Queries<impl QuerySink + use<'s, C, T>> {
        let host = Rc::clone(&self.call.host);
        T::__queries(move |method: &str, body: &str| {
            Questions::new(&host).ask_of(workload, key, method, body)
        })
    }
}

impl<C: Interface> Context<'_, C> {
    /// Sets a timer that calls a method of this object: `cx.timer("due", Due::After(DAY)).remind(id)?`. It
    /// replaces any timer with this name.
    ///
    /// ```
    /// # use shardloom_guest::{Context, Due, Failure, durable};
    /// # struct Invoice;
    /// #[durable]
    /// impl Invoice {
    ///     #[internal]
    ///     fn remind(cx: &mut Context<Self>, id: u32) -> Result<(), Failure> {
    ///         Ok(cx.timer("due", Due::At(0)).remind(id)?)
    ///     }
    /// }
    /// ```
    ///
    /// An unknown method does not compile:
    ///
    /// ```compile_fail,E0599
    /// # use shardloom_guest::{Context, Due, Failure, durable};
    /// # struct Invoice;
    /// # #[durable]
    /// # impl Invoice {
    /// #     #[internal]
    /// #     fn remind(cx: &mut Context<Self>, id: u32) -> Result<(), Failure> {
    /// Ok(cx.timer("due", Due::At(0)).remember(id)?)
    /// #     }
    /// # }
    /// ```
    ///
    /// Neither does an argument of the wrong type:
    ///
    /// ```compile_fail,E0308
    /// # use shardloom_guest::{Context, Due, Failure, durable};
    /// # struct Invoice;
    /// # #[durable]
    /// # impl Invoice {
    /// #     #[internal]
    /// #     fn remind(cx: &mut Context<Self>, id: u32) -> Result<(), Failure> {
    /// Ok(cx.timer("due", Due::At(0)).remind("seven")?)
    /// #     }
    /// # }
    /// ```
    pub fn timer<'s>(&mut self, name: &'s str, due: Due) -> C::Calls<impl CallSink + use<'s, C>> {
        let host = Rc::clone(&self.call.host);
        C::__calls(move |method: &str, body: &str| Timers::new(&host).set(name, due, method, body))
    }

    /// Like [`Context::timer`], with a calendar schedule.
    pub fn repeat<'s>(&mut self, name: &'s str, dates: Dates<'s>) -> C::Calls<impl CallSink + use<'s, C>> {
        let host = Rc::clone(&self.call.host);
        C::__calls(move |method: &str, body: &str| Timers::new(&host).repeat(name, dates, method, body))
    }

    /// Sends a message to an object of this class: `cx.send(key).deposit(amount)?`.
    pub fn send<'s>(&mut self, key: &'s str) -> C::Calls<impl CallSink + use<'s, C>> {
        let host = Rc::clone(&self.call.host);
        C::__calls(move |method: &str, body: &str| Messages::new(&host).send(key, method, body))
    }

    /// Queries an object of this class: `cx.query(key).balance()?`.
    pub fn query<'s>(&self, key: &'s str) -> C::Queries<impl QuerySink + use<'s, C>> {
        let host = Rc::clone(&self.call.host);
        C::__queries(move |method: &str, body: &str| Questions::new(&host).ask(key, method, body))
    }
}

impl<C: Publisher> Context<'_, C> {
    /// Publishes an event when the call commits.
    ///
    /// ```
    /// # use shardloom_guest::{Context, Failure, durable};
    /// # struct Room;
    /// #[durable(events(said: String))]
    /// impl Room {
    ///     #[call]
    ///     fn say(cx: &mut Context<Self>, text: &str) -> Result<(), Failure> {
    ///         Ok(cx.publish().said(text)?)
    ///     }
    /// }
    /// ```
    ///
    /// An undeclared event does not compile:
    ///
    /// ```compile_fail,E0599
    /// # use shardloom_guest::{Context, Failure, durable};
    /// # struct Room;
    /// # #[durable(events(said: String))]
    /// # impl Room {
    /// #     #[call]
    /// #     fn say(cx: &mut Context<Self>, text: &str) -> Result<(), Failure> {
    /// Ok(cx.publish().shouted(text)?)
    /// #     }
    /// # }
    /// ```
    pub fn publish(&mut self) -> C::Events<impl CallSink + use<C>> {
        let host = Rc::clone(&self.call.host);
        C::__events(move |topic: &str, data: &str| Feed::new(&host).publish(topic, data))
    }

    /// Sends an ephemeral event immediately: `cx.hint().typing(name)?`. See [`Feed::hint`].
    pub fn hint(&mut self) -> C::Events<impl CallSink + use<C>> {
        let host = Rc::clone(&self.call.host);
        C::__events(move |topic: &str, data: &str| Feed::new(&host).hint(topic, data))
    }
}

impl<C> fmt::Debug for Context<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("call", self.call).finish_non_exhaustive()
    }
}
