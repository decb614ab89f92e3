//! The share of the process's file descriptors that client connections may use.

use rustix::process::{Resource, getrlimit};

/// Descriptors that are reserved for the node, which must exit if it cannot open its own files. They cover
/// the log and databases, peer connections, compilations, and up to 256 outgoing guest requests.
const RESERVED: u64 = 512;

/// Returns the number of descriptors available for client connections.
pub(crate) fn available_for_clients() -> u64 {
    subtract_reserved(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

fn subtract_reserved(limit: u64) -> u64 {
    (limit - RESERVED.min(limit / 2)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserves_descriptors_for_node() {
        assert_eq!([0, 1, 256, 1024, u64::MAX].map(subtract_reserved), [1, 1, 128, 512, u64::MAX - RESERVED]);
    }
}
