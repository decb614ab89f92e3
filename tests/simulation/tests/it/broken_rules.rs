//! Shows that every rule is necessary. The table names the check that finds a violation when the rule is
//! disabled.

use shardloom_sharding::protocol::rules::Rule;
use shardloom_simulation::cluster::{Mix, Violation, run, run_mix};
use shardloom_simulation::model::{ModelConfig, configs, search, search_after, walk};
use shardloom_simulation::rules::RuleSet;
use shardloom_simulation::{
    deadlines, expiry, feeds, messages, objects, parts, queries, restores, sockets, tasks, timers,
};

/// The check that detects a violation.
enum Detector {
    /// An exhaustive search of this model.
    Search(&'static str),
    /// Random walks through this model.
    Walk(&'static str),
    /// A search of this model after these steps, for violations too deep to find from the initial state.
    After(&'static str, &'static [&'static str]),
    /// The cluster simulation with all faults. Which of the tried seeds fails also depends on the planner.
    Seeds,
    /// The cluster simulation with this mix of faults.
    Cluster(Mix),
    Tasks,
    Timers,
    Messages,
    Expiry,
    Parts,
    Restores,
    Objects,
    Queries,
    Feeds,
    Sockets,
    Deadlines,
}

use Detector::{
    After, Cluster, Deadlines, Expiry, Feeds, Messages, Objects, Parts, Queries, Restores, Search, Seeds,
    Sockets, Tasks, Timers, Walk,
};

const TABLE: &[(Rule, Detector)] = &[
    (Rule::BuildOnCommitted, Search("two replicas")),
    (Rule::CommitPendingOnly, Walk("no log to go by")),
    (Rule::EpochOfOneBoot, Search("move, crash")),
    (Rule::RecoverOnce, Walk("given up")),
    (Rule::AcceptNothingBelow, Search("move")),
    (Rule::SealInQueue, Search("move, late disks")),
    (Rule::SealDurable, Search("move, late disks, crash")),
    (Rule::SealOutlivesLog, Walk("everything")),
    (Rule::LogOutlivesRestart, Search("move, old control state")),
    (Rule::CutAtConflict, Search("move")),
    (Rule::AckDurable, Search("move, late disks, crash")),
    (Rule::SnapshotKeepsSuffix, Walk("snapshots, two writes")),
    (Rule::TailsOfCommitted, Search("new replicas")),
    (Rule::SealQuorum, Search("move")),
    (Rule::StampBeforePosition, Seeds),
    (Rule::ServeAfterCommit, Walk("new replicas and back")),
    (Rule::GrantAfterApply, Search("move")),
    (Rule::WaitForLease, Search("move")),
    (Rule::ReplyWithLease, Search("move")),
    (Rule::ReplyUnsealed, Search("move")),
    (
        Rule::Barrier,
        After(
            "three in order",
            &[
                // Only the first owner has this write, and the second owner does not see it.
                "Write(1, 1)",
                "Sync(1)",
                "Propose(1)",
                "Apply(2)",
                "Apply(3)",
                "Recover(2)",
                "Commit(3)",
                "Apply(2)",
                // Only the second owner has this write. The third owner recovers the first write.
                "Write(2, 2)",
                "Sync(2)",
                "Propose(2)",
                "Apply(1)",
                "Apply(1)",
                "Apply(3)",
            ],
        ),
    ),
    (
        Rule::AcceptNothingAbove,
        After(
            "two in order",
            &[
                "Write(1, 1)",
                "Crash(1, 0",
                "Propose(1)",
                "Apply(1)",
                "Apply(2)",
                "Recover(2)",
                "Deliver(Append { to: 3, from: 2",
                "Sync(2)",
                "Deliver(Matched { to: 2, from: 3",
                "Commit(3)",
                "Apply(2)",
                "Write(2, 2)",
                "Deliver(Append { to: 3, from: 2, epoch: 3, previous: Tail { stamp: 3",
                "Sync(2)",
                "Deliver(Matched { to: 2, from: 3, epoch: 3, position: 3",
            ],
        ),
    ),
    (Rule::SnapshotAtomic, Cluster(Mix::Damage)),
    (
        Rule::AckMatched,
        After(
            "probes",
            &[
                "Write(1, 1)",
                "Write(1, 2)",
                "Sync(1)",
                "Propose(1)",
                "Apply(2)",
                "Apply(3)",
                "Recover(2)",
                "Apply(1)",
                "Deliver(Append { to: 3, from: 2",
                "Deliver(Matched { to: 2, from: 3",
                "Sync(2)",
                "Commit(3)",
                "Apply(2)",
                "Probe(2, 1, 1)",
            ],
        ),
    ),
    (Rule::GrantWithQuorum, Seeds),
    (Rule::WaitAfterElection, Cluster(Mix::Laggards)),
    (Rule::UnheardByQuorum, Cluster(Mix::Leases)),
    (Rule::QuorumOfEachSet, Cluster(Mix::Sites)),
    (Rule::LeaseAsGranted, Cluster(Mix::Leases)),
    (Rule::GrantWithinBound, Cluster(Mix::Leases)),
    (Rule::BoundOutlasted, Cluster(Mix::Leases)),
    (Rule::WallClockEndsLease, Cluster(Mix::Standstills)),
    (Rule::TailsOfSameDisk, Cluster(Mix::Disks)),
    (Rule::CopyFromSameDisk, Cluster(Mix::Disks)),
    (Rule::ForgottenIsNotNew, Cluster(Mix::Doubts)),
    (Rule::OwnWithState, Cluster(Mix::Damage)),
    (Rule::TaskKeepsItsPlace, Tasks),
    (Rule::TimerFiresByItsRow, Timers),
    (Rule::TimerChangesFirst, Timers),
    (Rule::ClockOfMostMembers, Timers),
    (Rule::ExpiryInLog, Expiry),
    (Rule::PartsBeforeValue, Parts),
    (Rule::PartsAreFound, Parts),
    (Rule::SharedRowsInTurn, Objects),
    (Rule::MemoryOfCommitted, Objects),
    (Rule::MessageNamedByEpoch, Messages),
    (Rule::MessageLeavesCommitted, Messages),
    (Rule::MessagesFromOldest, Messages),
    (Rule::MessageArrivesOnce, Messages),
    (Rule::MessageConfirmedCommitted, Messages),
    (Rule::MessagesInOrder, Messages),
    (Rule::WholeCalls, Queries),
    (Rule::AnswerOfCommitted, Queries),
    (Rule::AsksWaitForNoCall, Queries),
    (Rule::PlaceWithState, Feeds),
    (Rule::KeptOnceFollowed, Feeds),
    (Rule::RecheckHoldsBack, Feeds),
    (Rule::EventLeavesCommitted, Feeds),
    (Rule::EventsFromPlace, Feeds),
    (Rule::EventIdByChance, Feeds),
    (Rule::HintOfCommitted, Feeds),
    (Rule::EndWithItsRow, Sockets),
    (Rule::NodeIsAsked, Sockets),
    (Rule::StartBeforeDeadline, Deadlines),
    (Rule::DeadlineOfOneProcess, Deadlines),
    (Rule::RetryFencesEarlier, Deadlines),
    (Rule::AttemptOfOneEpoch, Deadlines),
    (Rule::AnswerAfterAttempts, Deadlines),
    (Rule::StagingHasOneWriter, Restores),
    (Rule::SwitchHidesObject, Restores),
    (Rule::SwitchClosesInbox, Restores),
];

/// Limits that exceed the needs of every entry in the table.
const STATES_MAX: usize = 400_000;
const WALKS_MAX: usize = 20_000;
const SEEDS_MAX: u64 = 8_000;

fn config_named(name: &str) -> ModelConfig {
    configs().into_iter().find(|config| config.name == name).expect("the table names worlds that there are")
}

/// Seeds that last exposed a rule for which few seeds fail. They are tried first. If a change to the
/// simulation makes the test take minutes, copy the new seeds from its output.
const KNOWN_SEEDS: [(Rule, u64); 5] = [
    (Rule::CopyFromSameDisk, 1_497),
    (Rule::GrantWithQuorum, 497),
    (Rule::GrantWithinBound, 1_919),
    (Rule::SnapshotAtomic, 4_064),
    (Rule::UnheardByQuorum, 1_406),
];

fn first_failing_seed<T>(rule: Rule, run: impl Fn(u64) -> Result<T, Violation>) -> Option<String> {
    let known_seeds = KNOWN_SEEDS.iter().filter(|(known_rule, _)| *known_rule == rule).map(|(_, seed)| *seed);
    let violation = |seed| run(seed).err().map(|violation| format!("seed {seed}: {}", violation.0));
    known_seeds.chain(1..=SEEDS_MAX).find_map(violation)
}

#[test]
fn every_disabled_rule_causes_violation() {
    let mut undetected_rules = Vec::new();
    for (rule, detector) in TABLE {
        let rules = RuleSet(Some(*rule));
        let detection = match detector {
            Search(name) => {
                let result = search(&config_named(name), rules, STATES_MAX);
                result
                    .violation
                    .map(|(violation, _)| format!("{name}, {} states: {violation}", result.states))
            }
            Walk(name) => {
                let result = walk(&config_named(name), rules, 1, WALKS_MAX, 200);
                result
                    .violation
                    .map(|(violation, _)| format!("{name}, {} states walked: {violation}", result.states))
            }
            After(name, script) => {
                let result = search_after(&config_named(name), rules, script, STATES_MAX);
                let (steps, states) = (script.len(), result.states);
                result
                    .violation
                    .map(|(violation, _)| format!("{name}, {steps} steps and {states} states: {violation}"))
            }
            Seeds => first_failing_seed(*rule, |seed| run(rules, seed, false)),
            Cluster(mix) => first_failing_seed(*rule, |seed| run_mix(rules, *mix, seed, false)),
            Deadlines => first_failing_seed(*rule, |seed| deadlines::run(rules, seed)),
            Tasks => first_failing_seed(*rule, |seed| tasks::run(rules, seed)),
            Timers => first_failing_seed(*rule, |seed| timers::run(rules, seed)),
            Expiry => first_failing_seed(*rule, |seed| expiry::run(rules, seed)),
            Parts => first_failing_seed(*rule, |seed| parts::run(rules, seed)),
            Restores => first_failing_seed(*rule, |seed| restores::run(rules, seed)),
            Objects => first_failing_seed(*rule, |seed| objects::run(rules, seed)),
            Queries => first_failing_seed(*rule, |seed| queries::run(rules, seed)),
            Feeds => first_failing_seed(*rule, |seed| feeds::run(rules, seed)),
            Sockets => first_failing_seed(*rule, |seed| sockets::run(rules, seed)),
            Messages => first_failing_seed(*rule, |seed| messages::run(rules, seed)),
        };
        match detection {
            Some(detection) => println!("{rule:?}: {detection}"),
            None => undetected_rules.push(*rule),
        }
    }
    assert_eq!(undetected_rules, [], "left out, and nothing noticed");
    let tested_elsewhere = [Rule::CommitInItsTerm, Rule::RenewWithProgress];
    let is_covered = |rule: &Rule| {
        TABLE.iter().any(|(is_covered, _)| is_covered == rule) || tested_elsewhere.contains(rule)
    };
    assert!(Rule::ALL.iter().all(is_covered), "every rule is shown somewhere");
}
