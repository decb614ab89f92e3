//! Deliberate bugs, with which the fault tests and the simulator prove that they can fail.
//!
//! `SHARDLOOM_BREAK` names one. It is read from the compiler's environment, and with the `failpoints` feature
//! also from the node's. An ordinary build therefore contains none of them.

use shardloom_sharding::protocol::rules::{Rule, Rules};

#[derive(Clone, Copy, Debug)]
pub enum Mutation {
    /// An owner replies without a live lease, and under a stale epoch.
    EpochCheck,
    /// An owner replies before the write is committed.
    EarlyReply,
    /// A follower acknowledges an entry before it is in its log on disk.
    EarlyAck,
    /// For a moment, only the owner's memory records that a timer has fired.
    TimerRefire,
    /// A reshard copies without waiting for running calls and for messages in flight.
    ReshardDrain,
    /// Calls keep writing the old state while a reshard copies it.
    ReshardPause,
    /// A reshard omits the rows of a shard whose owner changes during the copy.
    ReshardRetry,
}

impl Mutation {
    pub const ALL: [Self; 7] = [
        Self::EpochCheck,
        Self::EarlyReply,
        Self::EarlyAck,
        Self::TimerRefire,
        Self::ReshardDrain,
        Self::ReshardPause,
        Self::ReshardRetry,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::EpochCheck => "epoch-check",
            Self::EarlyReply => "early-reply",
            Self::EarlyAck => "early-ack",
            Self::TimerRefire => "timer-refire",
            Self::ReshardDrain => "reshard-drain",
            Self::ReshardPause => "reshard-pause",
            Self::ReshardRetry => "reshard-retry",
        }
    }

    #[inline(always)]
    pub fn is_active(self) -> bool {
        #[cfg(feature = "failpoints")]
        {
            static NAME: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
            if let Some(name) = NAME.get_or_init(|| std::env::var("SHARDLOOM_BREAK").ok()) {
                return name == self.name();
            }
        }
        option_env!("SHARDLOOM_BREAK").is_some_and(|name| name == self.name())
    }
}

/// All rules of the protocol, except one that a mutation breaks.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeRules;

impl Rules for NodeRules {
    #[inline(always)]
    fn is_enabled(self, rule: Rule) -> bool {
        rule != Rule::AckDurable || !Mutation::EarlyAck.is_active()
    }
}
