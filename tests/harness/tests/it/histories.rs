//! Builds histories, either explicitly or from random calls to a correct object.

use std::ops::Range;

use shardloom_harness::history::append_list::ListCall;
use shardloom_harness::history::counter::CounterCall;
use shardloom_harness::history::register::RegisterCall;
use shardloom_harness::history::{Model, Operation};
use shardloom_harness::random::Random;

/// Returns an answered operation over the given time interval.
pub(crate) fn op<M: Model>(
    client: usize,
    interval: Range<u64>,
    call: M::Call,
    answer: M::Answer,
) -> Operation<M> {
    Operation { client, invoked: interval.start, call, end: Some((interval.end, answer)), cutoff: None }
}

/// Returns an operation without an answer.
pub(crate) fn pending<M: Model>(client: usize, invoked_at: u64, call: M::Call) -> Operation<M> {
    Operation { client, invoked: invoked_at, call, end: None, cutoff: None }
}

/// Returns an operation that a node answered with `executed: unknown`.
pub(crate) fn unknown<M: Model>(client: usize, interval: Range<u64>, call: M::Call) -> Operation<M> {
    Operation { cutoff: Some(interval.end), ..pending(client, interval.start, call) }
}

/// An operation in flight. It has an answer once it has taken effect.
struct InFlightOperation<M: Model> {
    invoked: u64,
    call: M::Call,
    answer: Option<M::Answer>,
}

/// Generates a history of a correct object, in which each operation takes effect between its invocation and
/// its answer. `loss_percent` percent of the operations get no answer, and half of those have no effect.
pub(crate) fn history<M: Model>(
    seed: u64,
    clients: usize,
    count: usize,
    loss_percent: usize,
    mut draw: impl FnMut(&mut Random, &M::State) -> M::Call,
) -> Vec<Operation<M>> {
    let mut random = Random::new(seed, 0);
    let mut state = M::State::default();
    let mut operations = Vec::new();
    let mut in_flight: Vec<Option<InFlightOperation<M>>> = (0..clients).map(|_| None).collect();
    let mut now = 0;
    while operations.len() < count {
        now += 1;
        let client = random.below(clients);
        let Some(InFlightOperation { invoked, call, answer }) = in_flight[client].take() else {
            let call = draw(&mut random, &state);
            in_flight[client] = Some(InFlightOperation { invoked: now, call, answer: None });
            continue;
        };
        if random.percent(loss_percent) {
            if answer.is_none() && random.percent(50) {
                state = M::apply(&state, &call).0;
            }
            operations.push(Operation { client, invoked, call, end: None, cutoff: None });
        } else if let Some(answer) = answer {
            operations.push(Operation { client, invoked, call, end: Some((now, answer)), cutoff: None });
        } else {
            let (next_state, answer) = M::apply(&state, &call);
            state = next_state;
            in_flight[client] = Some(InFlightOperation { invoked, call, answer: Some(answer) });
        }
    }
    // Some of these have taken effect.
    let open = in_flight.into_iter().enumerate();
    operations.extend(
        open.filter_map(|(client, entry)| entry.map(|entry| pending(client, entry.invoked, entry.call))),
    );
    operations
}

/// Returns a random register call. Half of the compare-and-set calls expect the current value.
pub(crate) fn register_call(random: &mut Random, state: &Option<u64>) -> RegisterCall {
    let value = random.next_u64();
    match random.below(10) {
        0..5 => RegisterCall::Get,
        5..7 => RegisterCall::Put(value),
        7 => RegisterCall::Delete,
        8 => RegisterCall::Cas(*state, value),
        _ => RegisterCall::Cas(None, value),
    }
}

/// Returns a random list call.
pub(crate) fn list_call(random: &mut Random, _: &Vec<u64>) -> ListCall {
    if random.percent(50) { ListCall::Get } else { ListCall::Append(random.next_u64()) }
}

/// Returns a random counter call.
pub(crate) fn counter_call(random: &mut Random, _: &u64) -> CounterCall {
    if random.percent(50) { CounterCall::Get } else { CounterCall::Add(1 + random.below(1000) as u64) }
}
