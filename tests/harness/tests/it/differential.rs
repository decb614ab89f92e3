//! Compares the linearizability search with a brute-force search on short random histories. Both must accept
//! and reject the same ones.

use shardloom_harness::history::{AppendList, Model, Operation, Register, linearize, linearize_strict};
use shardloom_harness::history::{append_list, register};
use shardloom_harness::random::Random;

/// The number of seeds per model.
const SEEDS: u64 = 3_000;
/// Operations per history. The brute-force search tries up to a few thousand orders of this many.
const OPERATIONS: usize = 6;

/// Tries every order of the answered operations, with every subset of the pending ones.
fn brute_force<M: Model>(state: &M::State, remaining: &[Operation<M>]) -> bool {
    if remaining.iter().all(|op| op.end.is_none()) {
        return true;
    }
    let horizon = remaining
        .iter()
        .filter_map(|op| op.end.as_ref())
        .map(|(at, _)| *at)
        .min()
        .expect("an operation has an answer");
    (0..remaining.len()).filter(|at| remaining[*at].invoked <= horizon).any(|at| {
        let (next_state, expected) = M::apply(state, &remaining[at].call);
        let is_match = remaining[at].end.as_ref().is_none_or(|(_, answer)| *answer == expected);
        let is_open = |op: &Operation<M>| op.cutoff.is_none_or(|cutoff| cutoff >= remaining[at].invoked);
        let rest = remaining.iter().enumerate().filter(|(other, op)| *other != at && is_open(op));
        let rest: Vec<_> = rest.map(|(_, op)| op.clone()).collect();
        is_match && brute_force(&next_state, &rest)
    })
}

fn assert_searches_agree<M: Model>(mut draw: impl FnMut(&mut Random) -> (M::Call, M::Answer)) {
    let (mut valid, mut invalid) = (0, 0);
    for seed in 0..SEEDS {
        let mut random = Random::new(seed, 0);
        let mut operations: Vec<Operation<M>> = (0..OPERATIONS)
            .map(|client| {
                let (call, answer) = draw(&mut random);
                let invoked_at = random.below(30) as u64;
                let end = (!random.percent(20)).then(|| (invoked_at + 1 + random.below(15) as u64, answer));
                Operation { client, invoked: invoked_at, call, end, cutoff: None }
            })
            .collect();
        let expected = brute_force(&M::State::default(), &operations);
        for op in operations.iter_mut().filter(|op| op.end.is_none()) {
            op.cutoff = random.percent(80).then(|| op.invoked + 1 + random.below(8) as u64);
        }
        assert_eq!(linearize(&operations).is_ok(), expected, "seed {seed}: {operations:#?}");
        let strict = brute_force(&M::State::default(), &operations);
        assert_eq!(linearize_strict(&operations).is_ok(), strict, "strict, seed {seed}: {operations:#?}");
        if expected { valid += 1 } else { invalid += 1 }
    }
    assert!(
        valid > SEEDS / 50 && invalid > SEEDS / 50,
        "{valid} valid and {invalid} invalid histories: one kind is barely tested"
    );
}

#[test]
fn searches_agree_on_registers() {
    use register::{RegisterAnswer, RegisterCall};
    assert_searches_agree::<Register>(|random| {
        let value = |random: &mut Random| random.below(3) as u64;
        let optional_value = |random: &mut Random| random.percent(70).then_some(value(random));
        match random.below(5) {
            0 | 1 => (RegisterCall::Get, RegisterAnswer::Value(optional_value(random))),
            2 => (RegisterCall::Put(value(random)), RegisterAnswer::Done),
            3 => (RegisterCall::Delete, RegisterAnswer::Done),
            _ => (
                RegisterCall::Cas(optional_value(random), value(random)),
                if random.percent(60) { RegisterAnswer::Done } else { RegisterAnswer::Conflict },
            ),
        }
    });
}

#[test]
fn searches_agree_on_lists() {
    use append_list::{ListAnswer, ListCall};
    assert_searches_agree::<AppendList>(|random| match random.below(5) {
        0 | 1 => {
            (ListCall::Get, ListAnswer::Lines((0..random.below(3)).map(|_| random.below(2) as u64).collect()))
        }
        _ => (ListCall::Append(random.below(2) as u64), ListAnswer::Length(1 + random.below(3))),
    });
}
