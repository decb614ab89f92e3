//! Why a timer or a message has not run yet. Each reason has an end.

/// What it waits for. Where several hold, the first of them is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// It was given up, or its workload is paused: until `--run`, `--drop` or `resume`.
    Person,
    /// The workload that it is for is not deployed, or gives its key no shard: until a deploy.
    Deploy,
    /// Its date, or the end of the pause after a failure.
    Date,
    /// An older message for its key: until that is over, given up or dropped.
    Older,
    /// Room on the disk, or at the receiver.
    Room,
    /// Its shard, or that of its receiver, is not served.
    Shard,
    /// Too few voters have told what time it is.
    Time,
    /// The end of a backup.
    Backup,
    /// This build cannot read it.
    Upgrade,
    /// It is due: it runs, or will once its key is free and there is room among the runs.
    Turn,
}

impl Wait {
    /// All of them, in order.
    pub const ALL: [Wait; 10] = [
        Wait::Person,
        Wait::Deploy,
        Wait::Date,
        Wait::Older,
        Wait::Room,
        Wait::Shard,
        Wait::Time,
        Wait::Backup,
        Wait::Upgrade,
        Wait::Turn,
    ];

    /// The word for it in the API, in tables and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Wait::Person => "person",
            Wait::Deploy => "deploy",
            Wait::Date => "date",
            Wait::Older => "older",
            Wait::Room => "room",
            Wait::Shard => "shard",
            Wait::Time => "time",
            Wait::Backup => "backup",
            Wait::Upgrade => "upgrade",
            Wait::Turn => "turn",
        }
    }
}
