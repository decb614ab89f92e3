//! The reasons why a timer or a message has not run yet. Each has a condition that ends it.

/// The condition that a timer or message waits for. If several apply, the first in this order is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitReason {
    /// It is dead-lettered, or its workload is paused or fenced. Ends with an operator's command.
    Operator,
    /// The receiving workload is not deployed, or maps the key to no shard. Ends with a deploy.
    Deploy,
    /// Its due time, or the end of its backoff after a failure.
    DueTime,
    /// An older message for its key, until that is executed, dead-lettered or deleted.
    OlderMessage,
    /// Free space on the disk or at the receiver.
    Capacity,
    /// Its shard, or its receiver's shard, is not served.
    Shard,
    /// Too few voters have reported their clocks.
    ClusterTime,
    /// The end of a backup.
    Backup,
    /// This build cannot read it.
    Upgrade,
    /// It is due, and is running or will run once its key and a run slot are free.
    RunSlot,
}

impl WaitReason {
    /// All reasons, in order.
    pub const ALL: [WaitReason; 10] = [
        WaitReason::Operator,
        WaitReason::Deploy,
        WaitReason::DueTime,
        WaitReason::OlderMessage,
        WaitReason::Capacity,
        WaitReason::Shard,
        WaitReason::ClusterTime,
        WaitReason::Backup,
        WaitReason::Upgrade,
        WaitReason::RunSlot,
    ];

    /// Returns the name used in the API, in tables and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            WaitReason::Operator => "person",
            WaitReason::Deploy => "deploy",
            WaitReason::DueTime => "date",
            WaitReason::OlderMessage => "older",
            WaitReason::Capacity => "room",
            WaitReason::Shard => "shard",
            WaitReason::ClusterTime => "time",
            WaitReason::Backup => "backup",
            WaitReason::Upgrade => "upgrade",
            WaitReason::RunSlot => "turn",
        }
    }
}
