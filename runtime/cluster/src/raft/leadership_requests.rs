//! Requests between members about leadership and votes. A build that does not know a request sends an empty
//! response.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::Boot;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LeadershipRequest {
    /// Asks the leader to step down.
    StepDown,
    /// Asks the successor to start an election as soon as the others can grant their votes.
    Succeed,
    /// Asks the leader whether this boot can exit without endangering the voter quorum. Requires level 4.
    End(Boot),
    /// Sent by the leader when this node's log is older than it has acknowledged. Requires level 4.
    OldLog,
}

/// Encodes the leader's notice to a member that restarted with an older copy of its log.
pub(crate) fn old_log_notice() -> Result<Bytes, EnvelopeError> {
    envelope::encode(MessageKind::StepDown, &LeadershipRequest::OldLog)
}
