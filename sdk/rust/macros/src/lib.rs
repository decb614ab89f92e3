//! The attribute macros of `shardloom-guest`, which re-exports and documents them.
//!
//! They generate only the code that depends on a class's names and types. The calling convention is in the
//! SDK's `class` module. In reading order:
//!
//! - `options` parses the arguments of `#[durable]`, `function` a signature, and `method` a marked method.
//! - `class` parses and checks the `impl` block, and `settings` writes its declared settings.
//! - `expansion` implements `Class`, and `stubs` generates the typed timers, messages, queries and events.
//! - `remote` generates stubs for a class of another workload.

mod class;
mod expansion;
mod function;
mod method;
mod options;
mod remote;
mod settings;
mod stubs;
#[cfg(test)]
mod tests;

use proc_macro::TokenStream;

/// Turns an `impl` block into a class, and exports it as the component's handler.
#[proc_macro_attribute]
pub fn durable(options: TokenStream, item: TokenStream) -> TokenStream {
    let class = class::Class::parse(options.into(), item.into());
    class.map_or_else(syn::Error::into_compile_error, |class| expansion::expand(&class)).into()
}

/// Declares the methods of another workload's class, for typed messages and queries.
#[proc_macro_attribute]
pub fn remote(options: TokenStream, item: TokenStream) -> TokenStream {
    remote::expand(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Marks a method that clients, timers and messages can call. `#[durable]` reads it, so it needs no import.
#[proc_macro_attribute]
pub fn call(_: TokenStream, item: TokenStream) -> TokenStream {
    reject_outside_class(item)
}

/// Marks a read-only method. `#[durable]` reads it, so it needs no import.
#[proc_macro_attribute]
pub fn query(_: TokenStream, item: TokenStream) -> TokenStream {
    reject_outside_class(item)
}

/// Marks a method that only timers and messages can call. `#[durable]` reads it, so it needs no import.
#[proc_macro_attribute]
pub fn internal(_: TokenStream, item: TokenStream) -> TokenStream {
    reject_outside_class(item)
}

/// `#[durable]` removes the attributes of its methods, so one that is expanded is outside of a class.
fn reject_outside_class(item: TokenStream) -> TokenStream {
    let error = quote::quote!(::core::compile_error!("put `#[durable]` on the `impl` block of this method"););
    [error.into(), item].into_iter().collect()
}
