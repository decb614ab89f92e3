//! Small models uphold every invariant on every schedule.

use shardloom_simulation::model::{configs, search, walk};
use shardloom_simulation::rules::RuleSet;

/// The maximum number of states per model in a normal test run. `simulate --model` explores more.
const STATES_MAX: usize = 120_000;

/// The number of random walks per model, of 200 steps each.
const WALKS: usize = 100;

#[test]
fn search_finds_no_violation() {
    let (mut states, mut exhausted_count) = (0, 0);
    for config in configs() {
        let result = search(&config, RuleSet(None), STATES_MAX);
        assert_eq!(result.violation, None, "{}", config.name);
        states += result.states;
        exhausted_count += usize::from(result.is_exhaustive);
    }
    println!("{states} states of {} worlds, {exhausted_count} of them whole", configs().len());
    assert!(exhausted_count >= 3, "worlds that are searched to their end");
}

#[test]
fn random_walks_find_no_violation() {
    let mut states = 0;
    for config in configs() {
        let result = walk(&config, RuleSet(None), 1, WALKS, 200);
        assert_eq!(result.violation, None, "{}", config.name);
        states += result.states;
    }
    println!("{states} states on {WALKS} walks through each of {} worlds", configs().len());
}
