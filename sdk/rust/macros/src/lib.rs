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
