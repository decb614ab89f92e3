//! Write Shardloom shard handlers in plain Rust.
//!
//! A handler is a function that takes a call and the state, and returns a reply or a failure. [`handler!`]
//! exports it from a component:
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
//! [`testing`] runs a handler natively, in an ordinary `#[test]`:
//!
//! ```
//! # use shardloom_guest::{Call, Failure, Reply, State};
//! # fn handle(call: &Call, state: &mut State) -> Result<Reply, Failure> {
//! #     state.set(call.key(), call.body())?;
//! #     Ok(Reply::empty())
//! # }
//! let mut shard = shardloom_guest::testing::Shard::new(handle);
//! shard.call("apple", "put", "red").unwrap();
//! assert_eq!(shard.value("apple").as_deref(), Some(&b"red"[..]));
//! ```
//!
//! The crate depends on `wit/` and on no other part of Shardloom. In reading order:
//!
//! - [`Call`], [`Reply`] and [`Failure`] are a handler's input and results.
//! - [`State`] and [`Map`] store data.
//! - [`Timers`] schedules calls, [`Messages`] sends one-way calls, and [`Questions`] sends queries.
//! - [`Feed`] publishes events to subscribers.
//! - [`http`] sends requests to other servers.
//! - [`testing`] runs a handler in unit tests.
//! - `host` abstracts over a node and the test host, and `imports` implements it for a node.

mod call;
mod failure;
mod feed;
mod host;
pub mod http;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod imports;
mod map;
mod messages;
mod queries;
mod query_error;
mod reply;
mod sender;
mod socket;
mod state;
mod state_error;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod timer;
mod timers;
mod waiting;

pub use call::Call;
pub use failure::Failure;
pub use feed::Feed;
pub use host::{Level, Place, Row};
pub use map::{Key, Map};
pub use messages::Messages;
pub use queries::Questions;
pub use query_error::AskError;
pub use reply::Reply;
pub use sender::{Origin, Sender};
pub use socket::Frame;
pub use state::{Rows, State};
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
