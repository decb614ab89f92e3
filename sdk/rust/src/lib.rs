//! Write Shardloom objects in plain Rust.
//!
//! A workload is one class, and each key is one object of it. [`durable`] turns an `impl` block into a class,
//! and [`testing`] runs it natively, in an ordinary `#[test]`:
//!
//! ```
//! use shardloom_guest::{Context, Failure, Item, durable};
//!
//! const COUNT: Item<i64> = Item::new("count");
//!
//! struct Counter;
//!
//! #[durable]
//! impl Counter {
//!     #[call]
//!     fn add(cx: &mut Context<Self>, amount: i64) -> Result<i64, Failure> {
//!         let count = COUNT.get(cx.state)?.unwrap_or(0) + amount;
//!         COUNT.set(cx.state, &count)?;
//!         Ok(count)
//!     }
//! }
//!
//! let world = shardloom_guest::testing::World::<Counter>::new();
//! assert_eq!(world.object("apples").add(2), Ok(2));
//! ```
//!
//! A class is built on a handler: a function that takes a call and the state, and returns a reply or a
//! failure. To work with raw bytes and headers, export one with [`handler!`] instead:
//!
//! ```
//! use shardloom_guest::{Call, Failure, Reply, State};
//!
//! shardloom_guest::handler!(handle);
//!
//! fn handle(call: &Call, state: &mut State) -> Result<Reply, Failure> {
//!     match call.method() {
//!         "put" => state.set(call.key(), call.body()).map(|()| Reply::empty()).map_err(Failure::from),
//!         "get" => state.get(call.key()).map(Reply::bytes).ok_or_else(|| Failure::not_found("no such key")),
//!         _ => Err(call.no_such_method(&["put", "get"])),
//!     }
//! }
//! ```
//!
//! The crate depends on `wit/` and on no other part of Shardloom. In reading order:
//!
//! - [`durable`], [`remote`] and [`Context`] define classes, and [`class`] dispatches their requests.
//! - [`Call`], [`Reply`] and [`Failure`] are a handler's input and results.
//! - [`State`], [`Item`] and [`Map`] store data, and [`sql`] is the object's SQLite database.
//! - [`Timers`] schedules calls, [`Messages`] sends one-way calls, and [`Questions`] sends queries.
//! - [`Feed`] publishes events to subscribers, and [`Sockets`] sends messages to WebSockets.
//! - [`http`] sends requests to other servers.
//! - [`testing`] runs a class or a handler in unit tests.
//! - `host` abstracts over a node and the test host, and `imports` implements it for a node.

#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod bindings;
mod call;
pub mod class;
mod failure;
mod feed;
mod host;
pub mod http;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod imports;
mod item;
mod map;
mod messages;
mod payload;
mod queries;
mod query_error;
mod reply;
mod rows;
mod sender;
mod socket;
mod sockets;
pub mod sql;
mod state;
mod state_error;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod time_units;
mod timer;
mod timers;
mod waiting;

pub use call::Call;
pub use class::Context;
pub use failure::Failure;
pub use feed::Feed;
pub use host::{Level, Place, Row};
pub use item::Item;
pub use map::{Key, Map};
pub use messages::Messages;
pub use payload::{FromPayload, HookReply, Payload};
pub use queries::Questions;
pub use query_error::AskError;
pub use reply::Reply;
pub use rows::Rows;
pub use sender::{Origin, Sender};
/// Defines a class. The README describes the options, the methods' signatures and the hooks.
///
/// Fields last for one call, unless the class is `resident`. Changing them in another class does not compile:
///
/// ```compile_fail,E0080
/// struct Counter(u64);
///
/// #[shardloom_guest::durable]
/// impl Counter {
///     fn new() -> Self {
///         Counter(0)
///     }
///
///     #[call]
///     fn add(&mut self) {
///         self.0 += 1;
///     }
/// }
/// ```
///
pub use shardloom_guest_macros::durable;
/// Describes another workload's class.
///
/// ```
/// use shardloom_guest::{Context, Failure, durable, remote};
///
/// #[remote]
/// trait Mail {
///     #[call]
///     fn deliver(text: &str);
///     #[query(name = "unreadCount")]
///     fn unread_count() -> u32;
/// }
///
/// struct Account;
///
/// #[durable]
/// impl Account {
///     #[call]
///     fn welcome(cx: &mut Context<Self>) -> Result<u32, Failure> {
///         cx.send_to::<Mail>("mail", cx.key()).deliver("Welcome")?;
///         Ok(cx.query_of::<Mail>("mail", cx.key()).unread_count()?)
///     }
/// }
/// ```
///
pub use shardloom_guest_macros::remote;
pub use shardloom_guest_macros::{call, internal, query};
pub use socket::Frame;
pub use sockets::{Socket, Sockets};
pub use state::State;
pub use state_error::StateError;
pub use timer::{Dates, Due, Timer};
pub use timers::Timers;

/// The type of function that [`handler!`] exports.
///
/// A handler must not rely on its memory between calls. Treat memory as a cache that can be lost at any time.
pub type Handler = fn(&Call, &mut State) -> Result<Reply, Failure>;

/// Exports a function as the component's handler. Use it once per crate. The crate must be a `cdylib`.
///
/// On targets other than WebAssembly it only checks the function's type, so `cargo test` works as usual.
#[macro_export]
macro_rules! handler {
    ($handle:path) => {
        #[cfg(not(target_arch = "wasm32"))]
        const _: $crate::Handler = $handle;

        #[cfg(target_arch = "wasm32")]
        const _: () = {
            use $crate::imports::bindings::exports::shardloom::shard::handler;

            struct Exported;

            impl handler::Guest for Exported {
                fn handle(
                    request: handler::Request,
                ) -> ::core::result::Result<handler::Reply, handler::Failure> {
                    $crate::imports::answer(request, $handle)
                }
            }

    $crate::imports::bindings::export!(Exported with_types_in $crate::imports::bindings);
        };
    };
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
