//! What the compiler does not check and this repository promises, as checks over its tracked files.
//!
//! It knows text and manifests only; it must never depend on a crate of the product. Each check returns what
//! is wrong, one line each, and has a test that shows it failing.
//!
//! - [`tree`]: the files.
//! - [`layers`]: which crate may name which.
//! - [`code_map`]: which crate does, as the architecture page says it.
//! - [`cycles`]: modules that need each other.
//! - [`parts`]: which part of the node may use which.
//! - [`files`]: what every source file owes its reader.
//! - [`width`]: comments that are too wide.
//! - [`links`]: links between the pages.
//! - [`places`]: traces of the machine that a text was written on.
//! - [`rules`]: the rules of the protocol, in the code and in the page that explains them.

pub mod code_map;
pub mod cycles;
pub mod files;
pub mod layers;
pub mod links;
pub mod parts;
pub mod places;
pub mod rules;
pub mod tree;
pub mod width;

pub use tree::Tree;
