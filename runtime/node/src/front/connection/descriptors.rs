//! How many of the process's file descriptors clients may take.

use rustix::process::{Resource, getrlimit};

/// Descriptors that clients cannot take: a node that cannot open its own files must end. They are for the log
/// and the databases, other nodes, compilations, and the requests that guests send, of which there are 256 at
/// most.
const KEPT: u64 = 512;

/// How many connections of clients fit beside what the node itself needs.
pub(crate) fn left_for_clients() -> u64 {
    left_of(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

fn left_of(limit: u64) -> u64 {
    (limit - KEPT.min(limit / 2)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_the_node_what_it_needs() {
        assert_eq!([0, 1, 256, 1024, u64::MAX].map(left_of), [1, 1, 128, 512, u64::MAX - KEPT]);
    }
}
