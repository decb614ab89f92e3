//! The protocol's safeguards, which tests can disable to show that the checks would notice.
//!
//! The cores consult a [`Rules`] value before each step that a rule governs. A production build uses
//! [`AllRules`], which is zero-sized and always returns true, so the compiler removes the other branches. The
//! model checker and the simulation supply their own type, which disables one rule.

/// A safeguard without which the tests find a violated guarantee. The numbers refer to
/// `docs/design/protocol.md`, which explains each rule. `tests/tidy` checks that the two agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// 1: a proposal is void unless it builds on the committed map.
    BuildOnCommitted,
    /// 3: a commit takes effect only for the pending epoch.
    CommitPendingOnly,
    /// 3: a commit takes effect only if it was written in the term in which it was decided.
    CommitInItsTerm,
    /// 4: an epoch belongs to one boot of its owner.
    EpochOfOneBoot,
    /// 5: recovery starts at most once per epoch.
    RecoverOnce,
    /// 6: a replica accepts nothing from an epoch newer than its seal.
    AcceptNothingAbove,
    /// 6: a replica accepts nothing from an epoch older than its seal.
    AcceptNothingBelow,
    /// 7: a seal goes through the shard's queue, and the tail is read after it.
    SealInQueue,
    /// 7: a seal survives a restart.
    SealDurable,
    /// 7: a seal outlives the log.
    SealOutlivesLog,
    /// 7: a log is not deleted because of a control state that is older than the disk.
    LogOutlivesRestart,
    /// 9: a replica truncates its log only at a position where the stamps differ.
    CutAtConflict,
    /// 9: a replica acknowledges the matched position, not its own tail.
    AckMatched,
    /// 9: a replica acknowledges only durable entries.
    AckDurable,
    /// 10: a snapshot is installed atomically.
    SnapshotAtomic,
    /// 10: a snapshot is ignored if the log already contains its base.
    SnapshotKeepsSuffix,
    /// 11: only tails from replicas in the committed map count.
    TailsOfCommitted,
    /// 11: a tail counts only if it comes from the disk listed in the committed map.
    TailsOfSameDisk,
    /// 11: the log is copied from the disk whose tail won, not from another disk of the same node.
    CopyFromSameDisk,
    /// 15: a replica with a damaged state cannot own the shard or send snapshots until the state is restored.
    OwnWithState,
    /// 11: recovery needs seals from a quorum, not just from one replica.
    SealQuorum,
    /// 11: tails are compared by stamp first, then by position.
    StampBeforePosition,
    /// 12: the new owner writes a barrier.
    Barrier,
    /// 13: an owner serves only after it has applied the commit.
    ServeAfterCommit,
    /// 16: a lease grant takes effect only after the proposal that it refers to is applied.
    GrantAfterApply,
    /// 16: the lease grant determines the lease length, regardless of the node's configuration.
    LeaseAsGranted,
    /// 16: a node that cannot make progress stops renewing its lease.
    RenewWithProgress,
    /// 17: a takeover waits for the old owner's lease to expire.
    WaitForLease,
    /// 17: a new leader waits for leases from earlier leaders to expire.
    WaitAfterElection,
    /// 17: the leader grants leases only if a quorum has acknowledged a recent heartbeat.
    GrantWithQuorum,
    /// 17: the time of the last contact with earlier leaders must be confirmed by a quorum of voters.
    UnheardByQuorum,
    /// 17: during a change of voters, quorums of both the old and the new voters must acknowledge the leader.
    QuorumOfEachSet,
    /// 17: a leader grants no lease that could outlast the bound in the control log.
    GrantWithinBound,
    /// 17: the bound is lowered only after all leases granted under it have expired.
    BoundOutlasted,
    /// 18: a machine pause that the wall clock reveals is deducted from the lease.
    WallClockEndsLease,
    /// 18: a reply needs a valid lease.
    ReplyWithLease,
    /// 18: a reply needs an unsealed shard.
    ReplyUnsealed,
    /// 26: a request that a shard may have forgotten is not treated as new.
    ForgottenIsNotNew,
    /// 27: a workload's task on a shard lives until its last call has finished.
    TaskKeepsItsPlace,
    /// 28: rows that objects share are accessed by one call at a time.
    SharedRowsInTurn,
    /// 29: an instance carries only committed data to another shard.
    MemoryOfCommitted,
    /// 30: a timer's row, as read when its call runs, decides whether it fires.
    TimerFiresByItsRow,
    /// 31: a timer's own update is ordered before the writes of its call.
    TimerChangesFirst,
    /// 32: timers use the median clock of the voters, not the owner's clock.
    ClockOfMostMembers,
    /// 33: a message's name includes the epoch, because positions can be reused.
    MessageNamedByEpoch,
    /// 34: a message is sent only after it is committed.
    MessageLeavesCommitted,
    /// 34: a delivery starts with the oldest unconfirmed message.
    MessagesFromOldest,
    /// 35: messages at or below the delivery mark are skipped as duplicates.
    MessageArrivesOnce,
    /// 35: an arrival is confirmed only after it is committed, even for a duplicate.
    MessageConfirmedCommitted,
    /// 36: an object's messages are processed in arrival order.
    MessagesInOrder,
    /// 37: expiry is decided in the log, not at read time.
    ExpiryInLog,
    /// 38: the parts of a value are logged before the batch that refers to them.
    PartsBeforeValue,
    /// 38: a marker row identifies parts that no value may refer to, so that they can be found.
    PartsAreFound,
    /// 39: no batch is logged for an object while one of its queries is running.
    WholeCalls,
    /// 39: a query's reply is released only when every write that it could see is committed.
    AnswerOfCommitted,
    /// 39: a query never waits for a call, or for a resource that calls can exhaust.
    AsksWaitForNoCall,
    /// 40: a subscriber's cursor is read before another batch can follow its query.
    PlaceWithState,
    /// 40: a call's events are stored while none of its object's queries is running.
    KeptOnceFollowed,
    /// 40: events after a recheck are held until its query returns.
    RecheckHoldsBack,
    /// 41: an event is sent only after it is committed.
    EventLeavesCommitted,
    /// 41: the owner starts from the cursor that the node supplies.
    EventsFromPlace,
    /// 41: an event ID has a random part.
    EventIdByChance,
    /// 42: an ephemeral event is held until every write that its call could see is committed.
    HintOfCommitted,
    /// 43: a WebSocket's close message is written in the same batch that removes its row.
    EndWithItsRow,
    /// 43: the owner polls the node that holds a WebSocket, instead of relying on a notification.
    NodeIsAsked,
    /// 44: an attempt starts only before its deadline, converted to the owner's clock by the sender.
    StartBeforeDeadline,
    /// 44: a converted deadline is valid only in the process whose clock was read.
    DeadlineOfOneProcess,
    /// 44: once a retry has arrived, earlier attempts of the call do not start.
    RetryFencesEarlier,
    /// 44: an attempt starts only in the epoch given in its start limit.
    AttemptOfOneEpoch,
    /// 44: a call is not answered while an attempt without a reply could still start.
    AnswerAfterAttempts,
    /// 45: only the restore that the marker names can stage rows or commit.
    StagingHasOneWriter,
    /// 45: nothing reads an object between the commit of its restore and the end of the switch.
    SwitchHidesObject,
    /// 45: no message arrives while the switch replaces the inbox.
    SwitchClosesInbox,
}

impl Rule {
    pub const ALL: [Rule; 73] = [
        Rule::BuildOnCommitted,
        Rule::CommitPendingOnly,
        Rule::CommitInItsTerm,
        Rule::EpochOfOneBoot,
        Rule::RecoverOnce,
        Rule::AcceptNothingAbove,
        Rule::AcceptNothingBelow,
        Rule::SealInQueue,
        Rule::SealDurable,
        Rule::SealOutlivesLog,
        Rule::CutAtConflict,
        Rule::AckMatched,
        Rule::AckDurable,
        Rule::SnapshotAtomic,
        Rule::SnapshotKeepsSuffix,
        Rule::TailsOfCommitted,
        Rule::TailsOfSameDisk,
        Rule::CopyFromSameDisk,
        Rule::SealQuorum,
        Rule::StampBeforePosition,
        Rule::Barrier,
        Rule::ServeAfterCommit,
        Rule::GrantAfterApply,
        Rule::LeaseAsGranted,
        Rule::RenewWithProgress,
        Rule::WaitForLease,
        Rule::WaitAfterElection,
        Rule::GrantWithQuorum,
        Rule::UnheardByQuorum,
        Rule::QuorumOfEachSet,
        Rule::GrantWithinBound,
        Rule::BoundOutlasted,
        Rule::WallClockEndsLease,
        Rule::ReplyWithLease,
        Rule::ReplyUnsealed,
        Rule::LogOutlivesRestart,
        Rule::ForgottenIsNotNew,
        Rule::OwnWithState,
        Rule::TaskKeepsItsPlace,
        Rule::TimerFiresByItsRow,
        Rule::TimerChangesFirst,
        Rule::ClockOfMostMembers,
        Rule::MessageNamedByEpoch,
        Rule::MessageLeavesCommitted,
        Rule::MessagesFromOldest,
        Rule::MessageArrivesOnce,
        Rule::MessageConfirmedCommitted,
        Rule::MessagesInOrder,
        Rule::ExpiryInLog,
        Rule::SharedRowsInTurn,
        Rule::MemoryOfCommitted,
        Rule::PartsBeforeValue,
        Rule::PartsAreFound,
        Rule::WholeCalls,
        Rule::AnswerOfCommitted,
        Rule::AsksWaitForNoCall,
        Rule::PlaceWithState,
        Rule::KeptOnceFollowed,
        Rule::RecheckHoldsBack,
        Rule::EventLeavesCommitted,
        Rule::EventsFromPlace,
        Rule::EventIdByChance,
        Rule::HintOfCommitted,
        Rule::EndWithItsRow,
        Rule::NodeIsAsked,
        Rule::StartBeforeDeadline,
        Rule::DeadlineOfOneProcess,
        Rule::RetryFencesEarlier,
        Rule::AttemptOfOneEpoch,
        Rule::AnswerAfterAttempts,
        Rule::StagingHasOneWriter,
        Rule::SwitchHidesObject,
        Rule::SwitchClosesInbox,
    ];
}

/// Decides which rules are enforced.
pub trait Rules: Copy {
    /// Whether `rule` is enforced.
    fn is_enabled(self, rule: Rule) -> bool;

    /// Whether any rule is disabled. Assertions that depend on the rules are then waived, so that the test's
    /// own checker finds the violation. This scans all rules, so call it only after a condition has failed.
    fn any_disabled(self) -> bool {
        Rule::ALL.iter().any(|rule| !self.is_enabled(*rule))
    }
}

/// Enforces every rule. Production builds use this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllRules;

impl Rules for AllRules {
    #[inline(always)]
    fn is_enabled(self, _rule: Rule) -> bool {
        true
    }
}
