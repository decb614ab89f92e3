//! Checks of the repository's tracked files, for conventions that the compiler does not enforce.
//!
//! This crate reads only text and manifests, and must never depend on a product crate. Each check returns one
//! line per problem, and has a test that shows it failing.
//!
//! - [`tree`]: the tracked files.
//! - [`layers`]: the allowed dependencies between crates.
//! - [`code_map`]: the actual dependencies, as listed on the architecture page.
//! - [`cycles`]: dependency cycles between modules.
//! - [`node_layers`]: the allowed dependencies between the node's modules.
//! - [`files`]: requirements for every source file.
//! - [`width`]: comments that are too wide.
//! - [`links`]: links between Markdown pages.
//! - [`machine_traces`]: paths and hosts that are specific to an author's machine.
//! - [`python_modules`]: module names that both Python packages use.
//! - [`versions`]: the versions of the npm and Python packages.
//! - [`rules`]: the protocol rules in the code and in their documentation.

pub mod code_map;
pub mod cycles;
pub mod files;
pub mod layers;
pub mod links;
pub mod machine_traces;
pub mod node_layers;
pub mod python_modules;
pub mod rules;
pub mod tree;
pub mod versions;
pub mod width;

pub use tree::Tree;
