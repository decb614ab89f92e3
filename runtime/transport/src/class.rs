//! Traffic classes. Each has its own streams, queues and limits, so that none can starve another.

use std::fmt;

/// The purpose of a message, which determines its stream and its limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// Consensus, leases and the handover protocol. Small and urgent.
    Control,
    /// Appends to shard logs and their acknowledgements.
    Appends,
    /// Calls forwarded to the owner of their shard. If the caller disconnects, the handler is dropped.
    Requests,
    /// Components and snapshots. Large, and each on a dedicated stream.
    Bulk,
    /// Join requests from nodes without a certificate.
    Join,
}

impl TrafficClass {
    /// All classes, ordered by their number on the wire.
    pub const ALL: [TrafficClass; 5] = [
        TrafficClass::Control,
        TrafficClass::Appends,
        TrafficClass::Requests,
        TrafficClass::Bulk,
        TrafficClass::Join,
    ];

    /// Returns the index into [`TrafficClass::ALL`], which is also the number on the wire.
    pub(crate) fn index(self) -> usize {
        self as usize
    }

    pub(crate) fn from_wire(number: u8) -> Option<TrafficClass> {
        TrafficClass::ALL.get(usize::from(number)).copied()
    }

    /// Returns the priority of this class's streams when the connection is congested.
    pub(crate) fn priority(self) -> i32 {
        match self {
            TrafficClass::Control => 3,
            TrafficClass::Appends => 2,
            TrafficClass::Requests => 1,
            TrafficClass::Bulk | TrafficClass::Join => 0,
        }
    }
}

impl fmt::Display for TrafficClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TrafficClass::Control => "control",
            TrafficClass::Appends => "appends",
            TrafficClass::Requests => "requests",
            TrafficClass::Bulk => "bulk",
            TrafficClass::Join => "join",
        })
    }
}
