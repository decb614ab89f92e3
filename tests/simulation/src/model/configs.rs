//! The small model configurations that are checked.

use super::message::NodeNumber;

/// The time at which a node's writes become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// Immediately, except for an owner's writes to its own log, which are scheduled like any other delivery.
    AllButOwners,
    /// At any later time.
    Late,
}

/// A model configuration: the events that may occur, and how often.
#[derive(Clone, Debug)]
pub struct ModelConfig {
    pub name: &'static str,
    /// The initial owner and replicas.
    pub initial: (NodeNumber, &'static [NodeNumber]),
    /// The assignments (owner and replicas) that may be proposed.
    pub candidates: Vec<(NodeNumber, &'static [NodeNumber])>,
    /// Whether the candidates are proposed in order, one after another.
    pub in_order: bool,
    /// The maximum number of proposals.
    pub proposals: u8,
    /// The maximum number of writes.
    pub writes: u8,
    /// The maximum number of crashes.
    pub crashes: u8,
    pub sync: SyncMode,
    /// Whether a node may restart from a control state that is older than its disk.
    pub regress: bool,
    /// Whether logs are truncated, so that snapshots are sent.
    pub truncate: bool,
    /// Whether owners may probe at any time whether an entry matches.
    pub probe: bool,
    /// Whether future replicas may catch up as learners before a proposal.
    pub learn: bool,
    /// Whether acknowledgements of appends reach the owner immediately. This only removes schedules in which
    /// the owner knows less than it could. The actions that it would take in those can still happen late.
    pub prompt_acks: bool,
    /// Whether a seal may be acknowledged again, with the tail at that time.
    pub acknowledge_again: bool,
}

impl ModelConfig {
    fn new(
        name: &'static str,
        owner: NodeNumber,
        replicas: &'static [NodeNumber],
        candidates: &[(NodeNumber, &'static [NodeNumber])],
    ) -> ModelConfig {
        ModelConfig {
            name,
            initial: (owner, replicas),
            candidates: candidates.to_vec(),
            in_order: false,
            proposals: 1,
            writes: 1,
            crashes: 0,
            sync: SyncMode::AllButOwners,
            regress: false,
            truncate: false,
            probe: false,
            learn: false,
            prompt_acks: false,
            acknowledge_again: false,
        }
    }

    fn with_limits(self, proposals: u8, writes: u8, crashes: u8) -> ModelConfig {
        ModelConfig { proposals, writes, crashes, ..self }
    }
}

/// Returns all model configurations.
pub fn configs() -> Vec<ModelConfig> {
    const ABC: &[NodeNumber] = &[1, 2, 3];
    const BCD: &[NodeNumber] = &[2, 3, 4];
    let single = |name, owner, replicas| ModelConfig::new(name, 1, ABC, &[(owner, replicas)]);
    vec![
        // Three nodes; the owner changes.
        single("move", 2, ABC),
        single("move, crash", 2, ABC).with_limits(1, 1, 1),
        ModelConfig { sync: SyncMode::Late, ..single("move, late disks", 2, ABC) },
        ModelConfig {
            sync: SyncMode::Late,
            prompt_acks: true,
            ..single("move, late disks, crash", 2, ABC).with_limits(1, 1, 1)
        },
        ModelConfig {
            regress: true,
            prompt_acks: true,
            ..single("move, old control state", 2, ABC).with_limits(1, 1, 1)
        },
        ModelConfig { prompt_acks: true, ..single("move, two writes", 2, ABC).with_limits(1, 2, 0) },
        ModelConfig {
            prompt_acks: true,
            ..single("same owner, two writes, crash", 1, ABC).with_limits(1, 2, 1)
        },
        // Several proposals, some of which are abandoned.
        ModelConfig { prompt_acks: true, ..single("two moves", 2, ABC).with_limits(2, 1, 0) },
        ModelConfig { prompt_acks: true, ..single("two moves, crash", 2, ABC).with_limits(2, 1, 1) },
        ModelConfig {
            prompt_acks: true,
            ..ModelConfig::new("two owners", 1, ABC, &[(2, ABC), (3, ABC)]).with_limits(2, 1, 0)
        },
        ModelConfig {
            prompt_acks: true,
            acknowledge_again: true,
            ..single("seals told again", 2, ABC).with_limits(2, 1, 0)
        },
        ModelConfig { prompt_acks: true, ..single("three proposals", 2, ABC).with_limits(3, 1, 0) },
        // The replicas change, with or without the owner.
        ModelConfig { prompt_acks: true, ..single("new replicas", 4, BCD) },
        ModelConfig {
            prompt_acks: true,
            ..ModelConfig::new("new replicas and back", 1, ABC, &[(4, BCD), (1, ABC)]).with_limits(2, 1, 0)
        },
        // Other numbers of replicas.
        ModelConfig {
            prompt_acks: true,
            ..ModelConfig::new("two replicas", 1, &[1, 2], &[(2, &[2, 3]), (1, &[1, 2])]).with_limits(2, 1, 0)
        },
        ModelConfig {
            prompt_acks: true,
            ..ModelConfig::new("one to two", 1, &[1], &[(2, &[1, 2])]).with_limits(2, 1, 1)
        },
        ModelConfig {
            prompt_acks: true,
            ..ModelConfig::new("one to three", 1, &[1], &[(1, ABC)]).with_limits(1, 1, 1)
        },
        // The effect of a commit that arrives too late.
        ModelConfig {
            in_order: true,
            prompt_acks: true,
            ..ModelConfig::new("no log to go by", 1, ABC, &[(2, ABC), (4, &[4]), (4, &[4])])
                .with_limits(3, 1, 0)
        },
        // A log is dropped and then needed again.
        ModelConfig {
            ..ModelConfig::new("given up", 1, ABC, &[(4, &[2, 4]), (3, ABC)]).with_limits(2, 2, 1)
        },
        ModelConfig {
            in_order: true,
            ..ModelConfig::new("three in order", 1, ABC, &[(2, ABC), (3, ABC), (2, ABC)]).with_limits(3, 2, 0)
        },
        ModelConfig {
            ..ModelConfig::new("two owners, two writes", 1, ABC, &[(2, ABC), (3, ABC)]).with_limits(2, 2, 0)
        },
        ModelConfig {
            probe: true,
            in_order: true,
            ..ModelConfig::new("probes", 1, ABC, &[(2, ABC), (3, ABC)]).with_limits(2, 3, 0)
        },
        ModelConfig {
            in_order: true,
            ..ModelConfig::new("two in order", 1, ABC, &[(2, ABC), (3, ABC)]).with_limits(2, 2, 1)
        },
        ModelConfig { truncate: true, ..single("snapshots, two writes", 3, ABC).with_limits(1, 3, 0) },
        ModelConfig {
            truncate: true,
            sync: SyncMode::Late,
            ..single("snapshots, crash", 2, ABC).with_limits(1, 2, 1)
        },
        // For random walks: everything at once.
        ModelConfig {
            sync: SyncMode::Late,
            truncate: true,
            learn: true,
            acknowledge_again: true,
            ..ModelConfig::new("everything", 1, ABC, &[(4, BCD), (1, ABC), (2, ABC), (2, &[2, 4])])
                .with_limits(3, 3, 2)
        },
        ModelConfig {
            sync: SyncMode::Late,
            ..ModelConfig::new("three, much", 1, ABC, &[(2, ABC), (3, ABC)]).with_limits(3, 3, 2)
        },
        // Truncated logs, snapshots, learners.
        ModelConfig { truncate: true, prompt_acks: true, ..single("snapshots", 2, ABC) },
        ModelConfig { truncate: true, learn: true, prompt_acks: true, ..single("learners", 4, BCD) },
    ]
}
