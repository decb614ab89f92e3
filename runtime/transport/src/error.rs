//! Transport errors, and whether the peer may have acted on the failed message.

use std::net::SocketAddr;
use std::time::Duration;

use shardloom_sharding::ids::NodeId;

use crate::class::TrafficClass;

/// The reason for a handshake without a common protocol version. Only 0.1.0 lacks this build's.
pub(crate) const UNSUPPORTED_RELEASE: &str = "the peer runs Shardloom 0.1.0, which this release cannot join: \
    upgrade all nodes to 0.2.0 first, or take a backup and stop all nodes before you replace the binary";

/// Whether the peer may have received a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// The peer's handler never saw the request, so it is safe to send elsewhere.
    NotSent,
    /// The peer's handler may have run, partly or completely.
    Unknown,
}

/// An error from a request to a peer. The variants identify the step that failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TransportError {
    /// The UDP port could not be opened.
    #[error("cannot open UDP port {address}: {reason}")]
    Bind {
        address: SocketAddr,
        /// The operating system's error message.
        reason: String,
    },
    /// The identity cannot be used for TLS.
    #[error("the node's identity cannot be used: {0}")]
    Identity(String),
    /// This node has not joined a cluster yet.
    #[error("this node has no certificate yet: it must join a cluster first")]
    NoIdentity,
    /// The body is larger than its class allows.
    #[error("{class} message of {bytes} bytes is too large: the limit is {bytes_max}")]
    TooLarge { class: TrafficClass, bytes: usize, bytes_max: usize },
    /// The limit on in-flight requests has been reached, locally or at the peer.
    #[error(
        "too many {class} messages are in flight {}",
        if *.at_peer { "at the peer" } else { "to the peer" }
    )]
    Overloaded {
        class: TrafficClass,
        /// Whether the peer rejected the request.
        at_peer: bool,
    },
    /// The peer did not answer the dial, or another node answered.
    #[error("cannot connect to node {node} at {address}: {reason}")]
    Connect {
        /// The peer that the caller asked for. A joining node cannot know which node to expect.
        node: PeerTarget,
        address: SocketAddr,
        reason: String,
    },
    /// The last dial failed, and the backoff has not elapsed.
    #[error("waiting {wait:?} before reconnecting to node {node} at {address}; last error: {reason}")]
    BackingOff {
        node: NodeId,
        address: SocketAddr,
        /// The remaining backoff.
        wait: Duration,
        /// The error from the last attempt.
        reason: String,
    },
    /// The deadline passed.
    #[error("deadline exceeded {}", match .delivery {
        Delivery::NotSent => "before the message was sent",
        Delivery::Unknown => "before a reply arrived",
    })]
    Deadline {
        /// Whether the message may have been sent.
        delivery: Delivery,
    },
    /// The connection broke.
    #[error("connection lost {}: {reason}", match .delivery {
        Delivery::NotSent => "before the message was sent",
        Delivery::Unknown => "before a reply arrived",
    })]
    Lost {
        /// Whether the message may have been sent.
        delivery: Delivery,
        reason: String,
    },
    /// The peer's handler failed.
    #[error("the peer failed to handle the message")]
    Failed,
    /// The transport was closed.
    #[error("the peer transport is closed")]
    Closed,
}

/// The node that a connection is meant to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerTarget {
    /// A specific node.
    Node(NodeId),
    /// Any node of the cluster.
    Any,
}

impl std::fmt::Display for PeerTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PeerTarget::Node(node) => node.fmt(f),
            PeerTarget::Any => f.write_str("(any)"),
        }
    }
}

impl TransportError {
    /// Returns whether the peer may have acted on the message.
    pub fn delivery(&self) -> Delivery {
        match self {
            TransportError::Deadline { delivery } | TransportError::Lost { delivery, .. } => *delivery,
            TransportError::Failed | TransportError::Closed => Delivery::Unknown,
            TransportError::Bind { .. }
            | TransportError::Identity(_)
            | TransportError::NoIdentity
            | TransportError::TooLarge { .. }
            | TransportError::Overloaded { .. }
            | TransportError::Connect { .. }
            | TransportError::BackingOff { .. } => Delivery::NotSent,
        }
    }

    /// Returns whether the peer runs a release that is too old for this build. The error names the upgrade
    /// step.
    pub fn is_unsupported_release(&self) -> bool {
        matches!(self, TransportError::Connect { reason, .. } if reason == UNSUPPORTED_RELEASE)
    }

    /// Returns whether the same message may succeed later.
    pub fn is_retryable(&self) -> bool {
        !matches!(
            self,
            TransportError::Bind { .. }
                | TransportError::Identity(_)
                | TransportError::TooLarge { .. }
                | TransportError::Closed
        )
    }
}
