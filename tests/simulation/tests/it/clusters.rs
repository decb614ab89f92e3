//! Simulated clusters uphold every invariant on seeded schedules, and recover when faults end.

use std::time::{Duration, Instant};

use shardloom_simulation::cluster::{Mix, run, run_mix};
use shardloom_simulation::rules::RuleSet;
use shardloom_simulation::{
    deadlines, expiry, feeds, messages, objects, parts, queries, restores, sockets, tasks, timers,
};

/// The time budget for seeds in a normal test run. The test ends earlier if it reaches [`SEEDS_MAX`].
const BUDGET: Duration = Duration::from_secs(20);

/// The minimum number of seeds, regardless of the time budget.
const SEEDS_MIN: u64 = 100;

/// The maximum number of seeds. `simulate --seeds` runs more.
const SEEDS_MAX: u64 = 3000;

/// The number of seeds for each object simulation.
const SEEDS: u64 = 10_000;

#[test]
fn clusters_stay_safe_and_recover() {
    let start = Instant::now();
    let (mut seeds, mut slowest, mut replies) = (0, 0, 0);
    for seed in 1..=SEEDS_MAX {
        let outcome = run(RuleSet(None), seed, false).unwrap_or_else(|violation| {
            panic!("seed {seed}: {}; cargo xtask simulate --seed {seed}", violation.0)
        });
        seeds = seed;
        slowest = slowest.max(outcome.recovered_ms);
        replies += outcome.replies.0 + outcome.replies.1;
        if seeds >= SEEDS_MIN && start.elapsed() > BUDGET {
            break;
        }
    }
    println!("{seeds} seeds, {replies} replies; all shards were served again within {slowest} ms");
}

/// The number of seeds for each fault mix in a normal test run. `simulate --mix` runs more.
const MIX_SEEDS: u64 = 60;

/// Asserts that no invariant is violated with any of these mixes.
fn assert_no_violation(mixes: &[Mix]) {
    for mix in mixes {
        for seed in 1..=MIX_SEEDS {
            let outcome = run_mix(RuleSet(None), *mix, seed, false);
            assert!(outcome.is_ok(), "{mix:?}, seed {seed}: {outcome:?}");
        }
    }
}

#[test]
fn safe_with_lag_and_data_loss() {
    assert_no_violation(&[Mix::Laggards, Mix::Disks, Mix::OldDisk, Mix::Damage, Mix::Doubts]);
}

#[test]
fn safe_with_partitioned_voter_changes() {
    assert_no_violation(&[Mix::Sites]);
}

#[test]
fn safe_with_mixed_lease_lengths() {
    assert_no_violation(&[Mix::Leases]);
}

#[test]
fn safe_with_frozen_clocks() {
    assert_no_violation(&[Mix::Standstills]);
}

#[test]
fn task_churn_counts_calls_once() {
    for seed in 1..=SEEDS {
        let outcome = tasks::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn timers_fire_once_never_early() {
    for seed in 1..=SEEDS {
        let outcome = timers::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn messages_run_once_in_order() {
    for seed in 1..=SEEDS {
        let outcome = messages::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn expired_values_never_reappear() {
    for seed in 1..=SEEDS {
        let outcome = expiry::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn queries_see_only_committed_calls() {
    for seed in 1..=SEEDS {
        let outcome = queries::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn subscribers_receive_each_event_once() {
    for seed in 1..=SEEDS {
        let outcome = feeds::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn socket_close_is_reported_once() {
    for seed in 1..=SEEDS {
        let outcome = sockets::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn undetected_disk_rollback_violates_safety() {
    let violation =
        (1..=200).find_map(|seed| run_mix(RuleSet(None), Mix::OldDiskUnnoticed, seed, false).err());
    println!("{violation:?}");
    assert!(violation.is_some(), "that is what noticing it is for");
}

#[test]
fn multipart_values_stay_complete() {
    for seed in 1..=SEEDS {
        let outcome = parts::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn staged_restores_are_atomic() {
    for seed in 1..=SEEDS {
        let outcome = restores::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn objects_share_state_safely() {
    for seed in 1..=SEEDS {
        let outcome = objects::run(RuleSet(None), seed);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn delayed_attempts_never_start_late() {
    let run =
        |seed| deadlines::run(RuleSet(None), seed).unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
    let writes: usize = (1..=SEEDS).map(run).sum();
    assert!(writes as u64 > 5 * SEEDS, "only {writes} writes succeeded");
}
