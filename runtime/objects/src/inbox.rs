//! Messages at their receiver: they arrive as rows, and are carried out one after another in their key's turn.
//!
//! While any waits for a key, the key has a timer of the host's own ([`MESSAGES`]): it fires for the oldest
//! one, and has the pauses where that has to be tried again. So the others wait behind it, and no other key
//! does (rule 36). Whoever writes what is returned here has leave to change the rows that objects share.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_protocol::messages::{Delivery, MessageAct, MessageTurn};
use shardloom_sharding::ids::Position;
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::{AllRules, Rule, Rules};
use shardloom_sharding::timers::Run;

use crate::messages::{Arrived, Channel, GIVEN_UP, NEXT, Sent, WAITING, before, decode, encode, of_row, row};
use crate::rows::after;
use crate::state::{StateError, StateView, Write};
use crate::timers::{MESSAGES, Timer, TimerName};

/// For how many milliseconds a key's timer keeps its date while its messages run. Each new date is three
/// rows more in the log; with an old one the key stays ahead of all others.
const DATE_KEPT_MS: u64 = 1_000;
/// Bytes of a row that the database takes. A client's message that fills them has no room for a reason.
const ROW_BYTES_MAX: usize = 60 << 10;

/// A message that arrives, and the key that it is for.
pub type Arriving = (String, Arrived);

/// What is written, and by how many the messages that wait become more.
#[derive(Debug, Default)]
pub struct Changed {
    /// The rows.
    pub writes: Vec<Write>,
    /// Below 0 where they become fewer.
    pub waiting: isize,
}

/// The keys that the messages of a delivery are for. It is taken only if all of them belong to the shard: its sender may
/// have gone by another shard function, and sends those that have moved anew.
///
/// # Errors
/// A message cannot be read.
pub fn keys(delivery: &Delivery) -> Result<BTreeSet<String>, StateError> {
    delivery.messages.iter().map(|(_, sent)| decode(sent).map(|sent: Sent| sent.to)).collect()
}

/// The messages of a delivery that have not arrived before (rule 35), and the mark that says that they have.
/// Those that are not `wanted` end here.
///
/// # Errors
/// The state, or a message, cannot be read.
pub fn delivered(
    rules: impl Rules,
    view: &dyn StateView,
    delivery: &Delivery,
    wanted: impl Fn(&Sent) -> bool,
) -> Result<(Vec<Arriving>, Option<Write>), StateError> {
    let channel = Channel { workload: &delivery.from, shard: delivery.from_shard, origin: delivery.origin };
    let mark = view.get(&channel.mark())?.as_deref().and_then(MessageName::from_bytes);
    let (mut new, mut last) = (Vec::new(), None);
    for (name, sent) in delivery.messages.iter().filter(|(name, _)| name.is_new(rules, mark)) {
        last = Some(name);
        new.extend(Some(decode(sent)?).filter(&wanted).map(|sent| arriving(&delivery.from, sent)));
    }
    let mark = last.map(|name| Write { key: channel.mark(), value: Some(name.to_bytes().to_vec().into()) });
    Ok((new, mark))
}

/// Up to where the receiver's log is committed before a delivery is answered, where it ends at `last` with what that has
/// written. A delivery that has brought nothing new waits, too: the one before it may still be lost (rule 35).
pub fn confirmed_after(rules: impl Rules, last: Position) -> Position {
    if rules.holds(Rule::MessageConfirmedCommitted) { last } else { Position(0) }
}

/// A message that this workload has sent, as it arrives.
pub fn arriving(workload: &str, Sent { from, to, method, body, .. }: Sent) -> Arriving {
    let from = Some((workload.to_owned(), from));
    (to, Arrived { from, method, headers: Vec::new(), body, ticket: None, trouble: None })
}

/// Has messages wait, behind all others.
///
/// # Errors
/// The state cannot be read.
pub fn keep(view: &dyn StateView, arriving: Vec<Arriving>, now: u64) -> Result<Changed, StateError> {
    if arriving.is_empty() {
        return Ok(Changed::default());
    }
    let waiting = arriving.len() as isize;
    let mut number = next_number(view)?;
    let (mut writes, mut keys) = (Vec::with_capacity(arriving.len() + 2), BTreeSet::new());
    for (key, message) in arriving {
        writes.push(Write { key: row(WAITING, &key, number), value: Some(encode(&message)?.into()) });
        number += 1;
        keys.insert(key);
    }
    writes.push(Write { key: Bytes::from_static(&NEXT), value: Some(number.to_be_bytes().to_vec().into()) });
    for key in keys {
        // One that is there has its own date: the oldest message may have to be tried again.
        if view.get(&timer_of(&key).row())?.is_none() {
            writes.push(timer_of(&key).write(Some(&Timer::of_host(now)))?);
        }
    }
    Ok(Changed { writes, waiting })
}

/// The number that the next message gets.
pub(crate) fn next_number(view: &dyn StateView) -> Result<u64, StateError> {
    Ok(view.get(&NEXT)?.and_then(|row| row[..].try_into().ok()).map_or(0, u64::from_be_bytes))
}

/// What becomes of a key's timer once its oldest messages are removed: it remembers none of their tries.
pub(crate) fn begin_anew(view: &dyn StateView, key: &str, now: u64) -> Result<Write, StateError> {
    timer_of(key).write(first_row(AllRules, view, key)?.map(|_| Timer::of_host(now)).as_ref())
}

/// The message that a key carries out next, and its number: the oldest one.
///
/// # Errors
/// The state, or the message, cannot be read.
pub fn next(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
) -> Result<Option<(u64, Arrived)>, StateError> {
    first_row(rules, view, key)?.map(|(number, message)| Ok((number, decode(&message)?))).transpose()
}

/// Sees to a key that has its turn and no [`next`] message. Either somebody has removed that, or it cannot be read: then
/// it is given up as it is, and the others go on.
///
/// # Errors
/// The state cannot be read.
pub fn pass_over(view: &dyn StateView, key: &str, now: u64) -> Result<Changed, StateError> {
    let first = first_row(AllRules, view, key)?;
    let Some((number, message)) = first.filter(|(_, message)| decode::<Arrived>(message).is_err()) else {
        return Ok(Changed { writes: next_turn(view, key, None, now)?.into_iter().collect(), waiting: 0 });
    };
    let moved = [(WAITING, None), (GIVEN_UP, Some(message))];
    let moved = moved.map(|(kind, value)| Write { key: row(kind, key, number), value });
    Ok(Changed {
        writes: moved.into_iter().chain(next_turn(view, key, Some(number), now)?).collect(),
        waiting: -1,
    })
}

/// What becomes of a message that was tried: it is over, is given up, or is tried again before all others
/// for its key. `trouble` says why, unless it is done.
///
/// # Errors
/// The state cannot be read.
pub fn tried(
    view: &dyn StateView,
    (key, number, message): (&str, u64, &Arrived),
    (run, trouble): (Run, Option<String>),
    now: u64,
) -> Result<Changed, StateError> {
    let troubled = |kind| -> Result<Write, StateError> {
        let told = encode(&Arrived { trouble: trouble.clone(), ..message.clone() })?;
        let message = if told.len() <= ROW_BYTES_MAX { told } else { encode(message)? };
        Ok(Write { key: row(kind, key, number), value: Some(message.into()) })
    };
    let timer = timer_of(key).read(view)?.and_then(|timer| timer.after(run, trouble.clone(), now));
    if let Some(again) = timer.filter(|timer| timer.schedule.due.is_some()) {
        return Ok(Changed {
            writes: vec![timer_of(key).write(Some(&again))?, troubled(WAITING)?],
            waiting: 0,
        });
    }
    let mut writes = vec![Write { key: row(WAITING, key, number), value: None }];
    if run != Run::Done {
        writes.push(troubled(GIVEN_UP)?);
    }
    writes.extend(next_turn(view, key, Some(number), now)?);
    Ok(Changed { writes, waiting: -1 })
}

/// Does to a message what somebody has asked by hand; nothing if there is no such message. One that waits
/// keeps its place, and the key's oldest is tried at once.
///
/// # Errors
/// The state cannot be read.
pub fn by_hand(view: &dyn StateView, key: &str, turn: MessageTurn, now: u64) -> Result<Changed, StateError> {
    let removal = |kind| Write { key: row(kind, key, turn.number), value: None };
    if let Some(message) = view.get(&removal(GIVEN_UP).key)? {
        let mut changed = match turn.act {
            MessageAct::RunAgain => {
                keep(view, vec![(key.to_owned(), Arrived { trouble: None, ..decode(&message)? })], now)?
            }
            MessageAct::Drop => Changed::default(),
        };
        changed.writes.push(removal(GIVEN_UP));
        return Ok(changed);
    }
    if view.get(&removal(WAITING).key)?.is_none() {
        return Ok(Changed::default());
    }
    if turn.act == MessageAct::RunAgain {
        return Ok(Changed { writes: vec![timer_of(key).write(Some(&Timer::of_host(now)))?], waiting: 0 });
    }
    let mut writes = vec![removal(WAITING)];
    if first_row(AllRules, view, key)?.is_some_and(|(oldest, _)| oldest == turn.number) {
        writes.extend(next_turn(view, key, Some(turn.number), now)?);
    }
    Ok(Changed { writes, waiting: -1 })
}

/// What becomes of a key's timer once the message of this number is over: it stays for the next one, and
/// goes with the last.
fn next_turn(
    view: &dyn StateView,
    key: &str,
    over: Option<u64>,
    now: u64,
) -> Result<Option<Write>, StateError> {
    let start = over.map_or_else(|| before(WAITING, key), |number| after(&row(WAITING, key, number)));
    if view.scan(&start, Some(&end_of(key)), 1, 0)?.is_empty() {
        return timer_of(key).write(None).map(Some);
    }
    let is_recent = |due| (now.saturating_sub(DATE_KEPT_MS)..=now).contains(&due);
    match timer_of(key).read(view)? {
        Some(timer) if timer.schedule.tries == 0 && timer.schedule.due.is_some_and(is_recent) => Ok(None),
        _ => timer_of(key).write(Some(&Timer::of_host(now))).map(Some),
    }
}

fn first_row(rules: impl Rules, view: &dyn StateView, key: &str) -> Result<Option<(u64, Bytes)>, StateError> {
    let among = if rules.holds(Rule::MessagesInOrder) { 1 } else { 2 };
    let found = view.scan(&before(WAITING, key), Some(&end_of(key)), among, usize::MAX)?.pop();
    Ok(found.and_then(|(row, message)| Some((of_row(&row)?.1, message))))
}

fn timer_of(key: &str) -> TimerName<'_> {
    TimerName { key, name: MESSAGES }
}

fn end_of(key: &str) -> Vec<u8> {
    [&[WAITING], key.as_bytes(), &[1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Rows;

    /// Three messages for a key, of which the first has failed at the time 0.
    fn held_up() -> Rows {
        let (from, headers, body) = (None, Vec::new(), Bytes::new());
        let message = Arrived { from, method: "m".into(), headers, body, ticket: None, trouble: None };
        let mut rows = Rows::default();
        rows.apply(keep(&rows, vec![("k".to_owned(), message.clone()); 3], 0).unwrap().writes);
        rows.apply(
            tried(&rows, ("k", 0, &message), (Run::Failed, Some("trapped".into())), 0).unwrap().writes,
        );
        rows
    }

    /// Which message is next after that, and whether it runs at once.
    fn after_act(number: u64, act: MessageAct) -> (u64, bool) {
        let mut rows = held_up();
        rows.apply(by_hand(&rows, "k", MessageTurn { number, act }, 1).unwrap().writes);
        let timer = timer_of("k").read(&rows).unwrap().unwrap();
        (next(AllRules, &rows, "k").unwrap().unwrap().0, timer.fires(AllRules, MESSAGES, 1))
    }

    #[test]
    fn a_message_that_is_tried_again_says_why() {
        let (_, message) = next(AllRules, &held_up(), "k").unwrap().unwrap();
        assert_eq!(message.trouble.as_deref(), Some("trapped"));
    }

    #[test]
    fn those_behind_a_message_that_fails_go_on_at_once_and_in_order_when_somebody_sees_to_it() {
        assert_eq!(after_act(0, MessageAct::Drop), (1, true));
        assert_eq!(after_act(0, MessageAct::RunAgain), (0, true));
        assert_eq!(after_act(2, MessageAct::RunAgain), (0, true));
        assert_eq!(after_act(1, MessageAct::Drop), (0, false), "the one that fails is still there");
    }

    #[test]
    fn a_message_that_cannot_be_read_is_given_up_as_it_is() {
        let (mut rows, newer) = (held_up(), Bytes::from_static(b"\x02"));
        rows.0.insert(row(WAITING, "k", 0), newer.clone());
        assert!(next(AllRules, &rows, "k").is_err());
        rows.apply(pass_over(&rows, "k", 1).unwrap().writes);
        assert_eq!(rows.0.get(&row(GIVEN_UP, "k", 0)), Some(&newer));
        assert_eq!(next(AllRules, &rows, "k").unwrap().unwrap().0, 1);
    }
}
