//! Limits on a call's writes and reply. The defaults match those of a cluster.

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// The limits of a workload, named as in `shardloom deploy --limit`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum bytes of a row key.
    pub key_bytes: usize,
    /// Maximum bytes of a value.
    pub value_bytes: usize,
    /// Maximum number of keys that one call may change.
    pub changes: usize,
    /// Maximum total bytes of the keys and values that one call may change. Each key counts one extra byte.
    pub batch_bytes: usize,
    /// Maximum total bytes of the workload's keys and values on one shard. Each key counts one extra byte.
    pub state_bytes: usize,
    /// Maximum bytes of a reply's body.
    pub reply_bytes: usize,
    /// Maximum number of headers in a reply.
    pub reply_headers: usize,
    /// Maximum total bytes of a reply's header names and values.
    pub reply_header_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            key_bytes: KIB,
            value_bytes: 8 * MIB,
            changes: 1_000,
            batch_bytes: 16 * MIB,
            state_bytes: 256 * MIB,
            reply_bytes: 8 * MIB,
            reply_headers: 64,
            reply_header_bytes: 16 * KIB,
        }
    }
}
