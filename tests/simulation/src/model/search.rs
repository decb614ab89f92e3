//! Breadth-first search and random walks over a model's states.

use super::configs::ModelConfig;
use super::state::{ModelState, Transition};
use super::system::Model;
use super::visited::VisitedSet;
use crate::random::Random;
use crate::rules::RuleSet;

/// The result of a search or a random walk.
#[derive(Clone, Debug)]
pub struct SearchResult {
    /// The number of states visited.
    pub states: usize,
    /// The number of steps to the deepest state.
    pub depth: usize,
    /// Whether all reachable states were visited.
    pub is_exhaustive: bool,
    /// The violation found, and the steps that lead to it.
    pub violation: Option<(String, Vec<String>)>,
}

/// Searches a model until it finds a violation, runs out of states, or exceeds `states_max`.
pub fn search(config: &ModelConfig, rules: RuleSet, states_max: usize) -> SearchResult {
    search_after(config, rules, &[], states_max)
}

/// Like [`search`], but starts from the state that `script` leads to. Each item is a prefix of a step's
/// `Debug` output.
///
/// # Panics
/// If an item matches no possible step.
pub fn search_after(
    config: &ModelConfig,
    rules: RuleSet,
    script: &[&str],
    states_max: usize,
) -> SearchResult {
    let model = Model::new(config.clone(), rules);
    let mut first = model.initial_state();
    model.canonicalize(&mut first);
    for expected_step in script {
        let mut steps = Vec::new();
        model.successors(&first, &mut steps);
        let key = first.fingerprint();
        let successor = steps.into_iter().find_map(|(step, mut next)| {
            model.canonicalize(&mut next);
            (format!("{step:?}").starts_with(expected_step) && next.fingerprint() != key).then_some(next)
        });
        let possible = || {
            let mut steps = Vec::new();
            model.successors(&first, &mut steps);
            steps.iter().map(|(step, _)| format!("\n{step:?}")).collect::<String>()
        };
        first = successor.unwrap_or_else(|| panic!("no step {expected_step}, of these: {}", possible()));
        if let Some(violation) = model.find_violation(&first) {
            return SearchResult {
                states: 1,
                depth: 0,
                is_exhaustive: false,
                violation: Some((violation, Vec::new())),
            };
        }
    }
    let mut visited = VisitedSet::new();
    visited.add(first.fingerprint(), 0);
    let mut level = vec![first.clone()];
    let mut depth = 0;
    let mut steps: Vec<(Transition, ModelState)> = Vec::new();
    while !level.is_empty() {
        let mut next_level = Vec::new();
        for state in level {
            let key = state.fingerprint();
            model.successors(&state, &mut steps);
            for (_, mut next) in steps.drain(..) {
                model.canonicalize(&mut next);
                let next_key = next.fingerprint();
                if !visited.add(next_key, key) {
                    continue;
                }
                if let Some(violation) = model.find_violation(&next) {
                    let path = retrace(&model, first, &visited.path_to(next_key));
                    return SearchResult {
                        states: visited.len(),
                        depth: depth + 1,
                        is_exhaustive: false,
                        violation: Some((violation, path)),
                    };
                }
                next_level.push(next);
            }
            if visited.len() > states_max {
                return SearchResult { states: visited.len(), depth, is_exhaustive: false, violation: None };
            }
        }
        level = next_level;
        depth += 1;
    }
    SearchResult { states: visited.len(), depth, is_exhaustive: true, violation: None }
}

/// Runs `walks` random walks of up to `steps_max` steps. They go deeper than a search, but are not
/// exhaustive.
pub fn walk(config: &ModelConfig, rules: RuleSet, seed: u64, walks: usize, steps_max: usize) -> SearchResult {
    let model = Model::new(config.clone(), rules);
    let mut first = model.initial_state();
    model.canonicalize(&mut first);
    let mut random = Random::new(seed);
    let mut states = 0;
    let mut steps: Vec<(Transition, ModelState)> = Vec::new();
    for _ in 0..walks {
        let mut state = first.clone();
        let mut path = Vec::new();
        let by_kind = random.permille(500);
        for depth in 1..=steps_max {
            let key = state.fingerprint();
            model.successors(&state, &mut steps);
            let mut next = None;
            while next.is_none() && !steps.is_empty() {
                let index = choose(&mut random, &steps, by_kind);
                let (step, mut candidate) = steps.swap_remove(index);
                model.canonicalize(&mut candidate);
                next = (candidate.fingerprint() != key).then_some((step, candidate));
            }
            steps.clear();
            let Some((step, candidate)) = next else { break };
            states += 1;
            path.push(format!("{step:?}"));
            if let Some(violation) = model.find_violation(&candidate) {
                return SearchResult {
                    states,
                    depth,
                    is_exhaustive: false,
                    violation: Some((violation, path)),
                };
            }
            state = candidate;
        }
    }
    SearchResult { states, depth: steps_max, is_exhaustive: false, violation: None }
}

/// Picks a random step. With `by_kind`, picks the kind of step first, so that frequent kinds, such as message
/// deliveries, do not crowd out rare ones.
fn choose(random: &mut Random, steps: &[(Transition, ModelState)], by_kind: bool) -> usize {
    let index = random.range(0, steps.len() as u64 - 1) as usize;
    if !by_kind {
        return index;
    }
    let kind = |(step, _): &(Transition, ModelState)| std::mem::discriminant(step);
    let mut kinds: Vec<_> = steps.iter().map(kind).collect();
    kinds.dedup();
    let chosen_kind = *random.pick(&kinds);
    let indices: Vec<usize> = (0..steps.len()).filter(|index| kind(&steps[*index]) == chosen_kind).collect();
    *random.pick(&indices)
}

/// Replays a path of fingerprints and returns its steps.
fn retrace(model: &Model, first: ModelState, path: &[u64]) -> Vec<String> {
    let mut state = first;
    let mut descriptions = Vec::new();
    for key in path.iter().skip(1) {
        let mut steps = Vec::new();
        model.successors(&state, &mut steps);
        for (step, mut next) in steps {
            model.canonicalize(&mut next);
            if next.fingerprint() == *key {
                descriptions.push(format!("{step:?}"));
                state = next;
                break;
            }
        }
    }
    descriptions
}
