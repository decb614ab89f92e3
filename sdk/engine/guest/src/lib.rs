//! QuickJS, with bindings for any WIT world. `../README.md` describes the design.
//!
//! An instance has one thread, one runtime and one context, which are never freed.

mod builtins;
mod channels;
mod exports;
mod flat;
mod handles;
mod heap;
mod host;
mod imports;
mod jobs;
mod lift;
mod lower;
mod native;
mod snapshot;
mod tasks;
mod value;
mod world;
