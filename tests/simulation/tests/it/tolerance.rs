//! The reported fault tolerance matches the behaviour of simulated clusters.

use shardloom_sharding::protocol::rules::Rule;
use shardloom_simulation::cluster::{Coverage, run_failures};
use shardloom_simulation::rules::RuleSet;

const SEEDS: u64 = 400;

#[test]
fn predictions_hold() {
    let run = |seed| {
        run_failures(RuleSet(None), seed, false).unwrap_or_else(|error| panic!("seed {seed}: {}", error.0))
    };
    let runs: Vec<Coverage> = (1..=SEEDS).map(run).collect();
    let total = |count: fn(&Coverage) -> usize| runs.iter().map(count).sum::<usize>();
    let totals = [
        total(|run| run.node_failures),
        total(|run| run.zone_failures),
        total(|run| run.hangs),
        total(|run| run.fatal_failures),
    ];
    assert!(totals.iter().all(|total| *total >= 40), "too few cases of one kind: {totals:?}");
}

#[test]
fn hung_node_needs_stall_detection() {
    let rules = RuleSet(Some(Rule::RenewWithProgress));
    let violation = (1..=SEEDS).find_map(|seed| run_failures(rules, seed, false).err()).unwrap();
    assert!(violation.0.contains("no recovery"), "{}", violation.0);
}
