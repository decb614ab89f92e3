//! The stubs of a class: generated structs that have its methods or events, and pass each use to a sink.

use crate::{AskError, StateError};

/// A class that can receive messages and queries.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a class",
    note = "put `#[durable]` on its `impl` block, or declare another workload's class with `#[remote]`"
)]
pub trait Interface {
    /// A stub with the `#[call]` and `#[internal]` methods. Each returns `Result<(), StateError>`.
    type Calls<F>;
    /// A stub with the `#[query]` methods. Each returns its result or an [`AskError`].
    type Queries<F>;

    #[doc(hidden)]
    fn __calls<F>(sink: F) -> Self::Calls<F>;

    #[doc(hidden)]
    fn __queries<F>(sink: F) -> Self::Queries<F>;
}

/// A class that can publish events.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a class",
    note = "put `#[durable]` on the `impl` block of `{Self}`"
)]
pub trait Publisher {
    /// A stub with one method for each declared event. Each returns `Result<(), StateError>`.
    type Events<F>;

    #[doc(hidden)]
    fn __events<F>(sink: F) -> Self::Events<F>;
}

/// The destination of a timer, message or event. It takes the method or topic, and the JSON text.
///
/// Sinks are type parameters, so that a component imports only the interfaces of the sinks that it uses.
pub trait CallSink: FnOnce(&str, &str) -> Result<(), StateError> {}

impl<F: FnOnce(&str, &str) -> Result<(), StateError>> CallSink for F {}

/// The destination of a query. It takes the method and the JSON arguments, and returns the reply.
pub trait QuerySink: FnOnce(&str, &str) -> Result<Vec<u8>, AskError> {}

impl<F: FnOnce(&str, &str) -> Result<Vec<u8>, AskError>> QuerySink for F {}
