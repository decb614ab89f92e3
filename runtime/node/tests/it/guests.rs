//! Loads the test guests that `cargo xtask guests` builds.

use shardloom_harness::artefacts;

/// Reads a guest's component.
pub(crate) fn guest(name: &str) -> Vec<u8> {
    std::fs::read(artefacts::guest(name).unwrap()).unwrap()
}
