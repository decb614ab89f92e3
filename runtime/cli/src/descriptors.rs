//! The process's limit on open file descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit. The usual default of 1,024 exists only for old programs.
pub fn raise_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If this fails, continue with the current limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
