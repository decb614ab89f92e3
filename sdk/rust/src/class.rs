//! The traits that [`durable`](crate::durable) and [`remote`](crate::remote) implement, and the calling
//! convention of classes.
//!
//! Name [`Class`] and [`Interface`] in generic code, but do not implement them. In reading order: `dispatch`
//! routes a request, `arguments` and `encoding` convert its values, `context` is a method's view of its
//! object, and `interface` describes the generated stubs.

mod arguments;
mod context;
mod dispatch;
mod encoding;
mod interface;

pub use context::Context;
pub use dispatch::handle;
pub use interface::{CallSink, Interface, Publisher, QuerySink};
#[doc(hidden)]
pub use {
    arguments::Arguments,
    dispatch::{handle_with_codes, instance, is_interrupt_check},
    encoding::{Fallible, decode_message, encode_json, encode_message, encode_result, run_query},
    serde::{Serialize, de::DeserializeOwned},
    serde_json::Value,
};

#[cfg(not(target_arch = "wasm32"))]
pub(crate) use {
    dispatch::{HOOK_HEADER, INTERRUPT_HEADER, RESIDENT_HEADER},
    encoding::decode_result,
};

use crate::{Failure, Reply, Socket};

/// A type whose `impl` block has the attribute [`durable`](crate::durable).
///
/// The generated functions receive a slot that holds the object once a method has needed `self`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a class",
    note = "put `#[durable]` on the `impl` block of `{Self}`"
)]
pub trait Class: Interface + Publisher + Sized + 'static {
    /// The declared settings, as JSON.
    const SETTINGS: &'static str;
    #[doc(hidden)]
    const METHODS: &'static [Method];
    #[doc(hidden)]
    const HAS_SOCKET_HOOKS: bool;
    #[doc(hidden)]
    const IS_RESIDENT: bool;

    #[doc(hidden)]
    fn __create(cx: &Context<'_, Self>) -> Result<Self, Failure>;

    #[doc(hidden)]
    fn __authorize(slot: &mut Option<Self>, cx: &Context<'_, Self>, method: &str) -> Result<bool, Failure>;

    #[doc(hidden)]
    fn __invoke(
        slot: &mut Option<Self>,
        cx: &mut Context<'_, Self>,
        arguments: &mut Arguments<'_>,
    ) -> Result<Reply, Failure>;

    #[doc(hidden)]
    fn __hook(
        slot: &mut Option<Self>,
        cx: &mut Context<'_, Self>,
        hook: Hook,
        socket: &Socket,
    ) -> Result<Reply, Failure>;
}

/// The declaration of a method.
#[doc(hidden)]
#[derive(Debug)]
pub struct Method {
    pub name: &'static str,
    pub kind: MethodKind,
    /// The value of `shardloom-feed`. It is empty if the method has no events.
    pub events: &'static str,
}

#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MethodKind {
    Call,
    Interrupt,
    Query,
    Internal,
}

/// A socket hook that runs as a call.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    Connect,
    Message,
    Close,
}

/// Exports a class as the component's handler, and writes its settings to a custom section.
#[doc(hidden)]
#[macro_export]
macro_rules! export_class {
    ($class:ty, $settings:literal) => {
        $crate::handler!($crate::class::handle_with_codes::<$class>);

        #[cfg(target_arch = "wasm32")]
        #[unsafe(link_section = "shardloom-settings")]
        static SHARDLOOM_SETTINGS: [u8; $settings.len()] = *$settings;
    };
}
