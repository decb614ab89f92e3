//! QuickJS, with bindings for any WIT world. `docs/design/javascript-engine.md` describes the design.
//!
//! An instance has one thread, one runtime and one context, which are never freed.

mod build_io;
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
mod realm;
mod results;
mod snapshot;
mod tasks;
mod value;
mod world;
