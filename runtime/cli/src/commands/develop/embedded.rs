//! Repository files embedded in the binary for new projects: the WIT files, SDKs and templates.

use std::collections::BTreeMap;

/// Files, by their paths in the project.
pub(super) type Files = BTreeMap<String, String>;

/// An embedded file: its path within its set, and its contents.
pub(super) type EmbeddedFile = (&'static str, &'static str);

// Defines one constant for each of the build script's `FILE_SETS`.
include!(concat!(env!("OUT_DIR"), "/embedded.rs"));
