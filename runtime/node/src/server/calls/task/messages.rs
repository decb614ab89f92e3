//! Messages at their receiver: they arrive as rows of its state, and are carried out one after another in their key's turn.
//!
//! While any waits for a key, the key has a timer of the host's own ([`MESSAGES`]): it fires for the oldest one, and has the
//! pauses where that has to be tried again. So the others wait behind it, and no other key does (rule 36).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};
use shardloom_host::{Request, StateError, StateView, Write};
use shardloom_objects::messages::{
    Arrived, Channel, GIVEN_UP, NEXT, Sent, WAITING, before, decode, encode, of_row, row,
};
use shardloom_objects::replies::Idempotent;
use shardloom_objects::timers::{MESSAGES, Timer, TimerName};
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::messages::{Delivery, MessageAct, MessageTurn};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::{Run, Schedule};

use super::dividing::write;
use super::timer::{Tried, done, how, stored_request};
use super::writing::{Changes, SharedChange};
use super::{Ended, Job, Opened, ShardTask, Wrote, outcome, placed, trouble};
use crate::server::allow::{self, AllowedRun, Identity, Refusal, Way};
use crate::server::calls::shared_rows::WAITING_MAX;
use crate::server::guests;
use crate::server::problem::{Code, Problem};
use crate::server::state::NotWritten;
use crate::server::view::Workload;

/// A message that arrives, and the key that it is for.
type Arriving = (String, Arrived);

/// Says by the workload's rows which messages are new, and what else changes with them.
type Arrivals<'a> =
    Box<dyn FnOnce(&dyn StateView) -> Result<(Vec<Arriving>, Vec<Write>), StateError> + Send + 'a>;

impl ShardTask {
    /// Keeps what another shard delivers, but for what has arrived before (rule 35).
    pub(super) async fn deliver(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        delivery: &Delivery,
    ) -> Ended {
        if delivery.to_shard != self.shard {
            let words = "these messages belong to another shard by now";
            let problem = Problem::new(Code::Resharding, words).at(job.permit.epoch());
            let outcome = outcome::Outcome::Failed(problem);
            return Ended { outcome, wrote: Wrote::Nothing, upto: opened.state.last() };
        }
        let erased = self.context.fabric.view().erasures.last(&workload.name);
        let from = Channel { workload: &delivery.from, shard: delivery.from_shard, origin: delivery.origin };
        let new = move |view: &dyn StateView| -> Result<(Vec<Arriving>, Vec<Write>), StateError> {
            let mark = view.get(&from.mark())?;
            let mark = mark.as_deref().and_then(MessageName::from_bytes);
            let is_new = |(name, _): &&(MessageName, Bytes)| name.is_new(AllRules, mark);
            let mut arriving = Vec::new();
            for (_, sent) in delivery.messages.iter().filter(is_new) {
                let Sent { from, to, method, body, known } = decode(sent)?;
                // Else it was for what was deleted since.
                if known >= erased {
                    let from = Some((delivery.from.clone(), from));
                    let headers = Vec::new();
                    let arrived = Arrived { from, method, headers, body, ticket: None, trouble: None };
                    arriving.push((to, arrived));
                }
            }
            let last = delivery.messages.last().filter(|(name, _)| name.is_new(AllRules, mark));
            let mark = last.map(|(name, _)| Write {
                key: from.mark(),
                value: Some(Bytes::copy_from_slice(&name.to_bytes())),
            });
            Ok((arriving, mark.into_iter().collect()))
        };
        self.arrive((job, workload, opened), None, Box::new(new), done()).await
    }

    /// Keeps a client's call as a message. The reply names it.
    pub(super) async fn send(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        request: &GuestRequest,
        idempotent: Option<Idempotent>,
    ) -> Ended {
        let ticket = ticket(job.id);
        let arrived = Arrived {
            from: None,
            method: request.method.clone(),
            headers: request.headers.clone(),
            body: request.body.clone(),
            ticket: Some(ticket),
            trouble: None,
        };
        let key = request.key.clone();
        let new = move |_: &dyn StateView| Ok((vec![(key, arrived)], Vec::new()));
        let reply = GuestReply { body: format!("{ticket:016x}").into(), ..done() };
        self.arrive((job, workload, opened), idempotent, Box::new(new), reply).await
    }

    async fn arrive(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        idempotent: Option<Idempotent>,
        new: Arrivals<'_>,
        reply: GuestReply,
    ) -> Ended {
        let at = (job.permit.epoch(), workload.version);
        let Some(now) = self.context.time.now() else {
            let words = "no majority of the voters has told yet what time it is: try again in a moment";
            let written = Err(NotWritten::Busy(words.into()));
            return self.ended(workload, written, Ok(Ok(reply)), at, opened.state.last());
        };
        let state_bytes_max = guests::limits(&workload.spec.limits).state_bytes;
        let changes = Changes {
            idempotent,
            shared: Some(Box::new(move |view, shared| {
                let (arriving, mut writes) = new(view)?;
                let waiting = shared.waiting(view)?;
                let bytes: usize = arriving.iter().map(|(_, message)| message.body.len()).sum();
                if !arriving.is_empty() && *waiting + arriving.len() > WAITING_MAX {
                    return Err(NotWritten::Busy(format!("{waiting} messages wait there already")));
                }
                if !arriving.is_empty() && view.bytes() + bytes as u64 > state_bytes_max {
                    let words = "the workload keeps as many bytes on the shard as it may";
                    return Err(NotWritten::Busy(words.into()));
                }
                *waiting += arriving.len();
                writes.extend(kept(view, arriving, now)?);
                Ok(writes)
            })),
            ..Changes::default()
        };
        let written = write(&self.context, job, opened, changes, (at.1, &reply)).await;
        let written = self.unless_deleted(job, written);
        self.ended(workload, written, Ok(Ok(reply)), at, opened.state.last())
    }

    /// Has the guest carry out the oldest message that waits for a key, and notes in the same batch what becomes of it.
    pub(super) async fn next_message(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        (name, timer, now): (TimerName<'_>, Timer, u64),
        view: Arc<dyn StateView>,
    ) -> Ended {
        let at = (job.permit.epoch(), workload.version);
        let (place, message) = match oldest(&*opened.view, name.key) {
            Ok(Some(oldest)) => oldest,
            // Somebody has removed it.
            Ok(None) => {
                let shared: SharedChange<'_> =
                    Box::new(move |view, _| Ok(next_turn(view, name, None, now)?.into_iter().collect()));
                let changes = Changes { shared: Some(shared), ..Changes::default() };
                let written = write(&self.context, job, opened, changes, (at.1, &done())).await;
                return self.ended(workload, written, Ok(Ok(done())), at, opened.state.last());
            }
            Err(error) => {
                let outcome = trouble(error, job);
                return Ended { outcome, wrote: Wrote::Nothing, upto: opened.state.last() };
            }
        };
        let request = request_of(workload, name.key, &message);
        let Tried { warm, answer, writes } = match self.may_carry_out(workload, &message) {
            Ok(()) => self.try_stored((job, workload, opened), request, view).await,
            Err(refusal) => Tried { warm: None, answer: Err(refusal.into()), writes: Vec::new() },
        };
        let Some((run, why)) = how(&answer) else {
            return self.ended(workload, Ok(Wrote::Nothing), answer, at, opened.state.last());
        };
        let mut is_kept = run == Run::Done || writes.is_empty();
        let turn = Turn { name, timer, place, message, now: self.context.time.now().unwrap_or(now) };
        let mut changes = turn.changes(run, why);
        let mut reply = done();
        if let Ok(Ok(given)) = &answer
            && run == Run::Done
        {
            reply = given.clone();
            changes.writes.extend(placed(workload.spec.state_scope, name.key, writes));
            changes.idempotent = turn.message.ticket.map(|ticket| Idempotent::of_message(name.key, ticket));
        }
        let mut written = write(&self.context, job, opened, changes, (at.1, &reply)).await;
        if let Err(NotWritten::TooLarge(words) | NotWritten::NoReceiver(words)) = &written {
            // It has no place for what it writes, or sends: a try that has failed.
            let changes = turn.changes(Run::Failed, Some(words.clone()));
            written = write(&self.context, job, opened, changes, (at.1, &done())).await;
            is_kept = false;
        }
        if let Some(warm) = warm {
            self.keep(workload, warm, is_kept && written.is_ok());
        }
        let written = self.unless_deleted(job, written);
        // Also where the guest has refused it: others may wait behind it.
        let answer = answer.map(|_| Ok(done()));
        self.ended(workload, written, answer, at, opened.state.last())
    }

    /// Whether the version that runs takes this message from whoever has sent it.
    fn may_carry_out(&self, workload: &AllowedRun, message: &Arrived) -> Result<(), Refusal> {
        if message.from.is_some() {
            return Ok(());
        }
        let run = allow::Run::new(Arc::clone(workload.version()), Way::Left, &message.method);
        let view = self.context.fabric.view();
        allow::allow(&Identity::Node(self.context.node), run, &view.access).map(drop)
    }

    /// Has a message that was given up wait again, or removes one.
    pub(super) async fn change_message(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        key: &str,
        turn: MessageTurn,
    ) -> Ended {
        let at = (job.permit.epoch(), workload.version);
        let MessageTurn { number, act } = turn;
        let found = [GIVEN_UP, WAITING].into_iter().find_map(|kind| {
            let place = row(kind, key, number);
            Some((kind, opened.view.get(&place).ok()??, place))
        });
        let Some((kind, message, place)) = found else {
            let words = format!("there is no message {number} for {key:?}");
            let problem = Problem::new(Code::NotFound, words).at(at.0);
            let outcome = outcome::Outcome::Failed(problem);
            return Ended { outcome, wrote: Wrote::Nothing, upto: opened.state.last() };
        };
        let now = self.context.time.now().unwrap_or(0);
        let shared: SharedChange<'_> = Box::new(move |view, shared| {
            let mut writes = vec![Write { key: place, value: None }];
            if act == MessageAct::RunAgain {
                let message = Arrived { trouble: None, ..decode(&message)? };
                writes.extend(kept(view, vec![(key.to_owned(), message)], now)?);
            }
            let waiting = shared.waiting(view)?;
            *waiting = *waiting + usize::from(act == MessageAct::RunAgain) - usize::from(kind == WAITING);
            Ok(writes)
        });
        let changes = Changes { shared: Some(shared), ..Changes::default() };
        let written = write(&self.context, job, opened, changes, (at.1, &done())).await;
        let written = self.unless_deleted(job, written);
        self.ended(workload, written, Ok(Ok(done())), at, opened.state.last())
    }
}

/// A message that was tried, and the timer by which it was.
struct Turn<'a> {
    name: TimerName<'a>,
    timer: Timer,
    place: Bytes,
    message: Arrived,
    now: u64,
}

impl Turn<'_> {
    /// What becomes of both: the message is over, is given up, or is tried again before all others for its key.
    fn changes(&self, run: Run, why: Option<String>) -> Changes<'_> {
        let Turn { name, timer, place, message, now } = self;
        let shared: SharedChange<'_> = match timer.schedule.after(run, *now).filter(|next| next.due.is_some())
        {
            Some(schedule) => Box::new(move |_, _| {
                Ok(vec![set(*name, &Timer { schedule, trouble: why, ..timer.clone() })?])
            }),
            None => Box::new(move |view, shared| {
                let mut writes = vec![Write { key: place.clone(), value: None }];
                if let Some((_, number)) = of_row(place).filter(|_| run != Run::Done) {
                    let message = Arrived { trouble: why, ..message.clone() };
                    let value = Some(encode(&message)?.into());
                    writes.push(Write { key: row(GIVEN_UP, name.key, number), value });
                }
                *shared.waiting(view)? -= 1;
                writes.extend(next_turn(view, *name, Some(place), *now)?);
                Ok(writes)
            }),
        };
        Changes { shared: Some(shared), is_stored: true, ..Changes::default() }
    }
}

/// The word by which a client may ask for its message: nobody can guess it.
fn ticket(request: u128) -> u64 {
    let digest: [u8; 32] = Sha256::digest(request.to_be_bytes()).into();
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// The rows of messages that begin to wait, behind all others.
fn kept(view: &dyn StateView, arriving: Vec<Arriving>, now: u64) -> Result<Vec<Write>, StateError> {
    if arriving.is_empty() {
        return Ok(Vec::new());
    }
    let next = view.get(&NEXT)?;
    let mut number = next.and_then(|row| Some(u64::from_be_bytes(row[..].try_into().ok()?))).unwrap_or(0);
    let (mut writes, mut keys) = (Vec::with_capacity(arriving.len() + 2), BTreeSet::new());
    for (key, message) in arriving {
        let value = Some(encode(&message)?.into());
        writes.push(Write { key: row(WAITING, &key, number), value });
        number += 1;
        keys.insert(key);
    }
    writes.push(Write {
        key: Bytes::from_static(&NEXT),
        value: Some(Bytes::copy_from_slice(&number.to_be_bytes())),
    });
    for key in keys {
        let name = TimerName { key: &key, name: MESSAGES };
        // One that is there has its own date: the oldest message may have to be tried again.
        if view.get(&name.row())?.is_none() {
            writes.push(set(name, &at_once(now))?);
        }
    }
    Ok(writes)
}

/// The timer by which a key's messages are carried out.
fn at_once(now: u64) -> Timer {
    Timer { schedule: Schedule::once(now), method: String::new(), body: Bytes::new(), trouble: None }
}

fn set(name: TimerName<'_>, timer: &Timer) -> Result<Write, StateError> {
    Ok(Write { key: name.row(), value: Some(timer.encode()?.into()) })
}

/// The oldest message that waits for a key, and its row.
fn oldest(view: &dyn StateView, key: &str) -> Result<Option<(Bytes, Arrived)>, StateError> {
    let start = before(WAITING, key);
    let end = [&[WAITING], key.as_bytes(), &[1]].concat();
    let rows = view.scan(&start, Some(&end), 1, 0)?;
    rows.into_iter().next().map(|(place, message)| Ok((place, decode(&message)?))).transpose()
}

/// What becomes of a key's timer once the message at `place` is over: it stays for the next one, and goes with the last.
fn next_turn(
    view: &dyn StateView,
    name: TimerName<'_>,
    place: Option<&Bytes>,
    now: u64,
) -> Result<Option<Write>, StateError> {
    let start = place.map_or_else(|| before(WAITING, name.key), |place| [&place[..], &[0]].concat().into());
    let end = [&[WAITING], name.key.as_bytes(), &[1]].concat();
    if view.scan(&start, Some(&end), 1, 0)?.is_empty() {
        return Ok(Some(Write { key: name.row(), value: None }));
    }
    let timer = view.get(&name.row())?.map(|row| Timer::decode(&row)).transpose()?;
    let is_fresh = timer.is_some_and(|timer| timer.schedule.tries == 0 && timer.trouble.is_none());
    if is_fresh { Ok(None) } else { set(name, &at_once(now)).map(Some) }
}

/// What the guest gets.
fn request_of(workload: &Workload, key: &str, message: &Arrived) -> Request {
    let from = message
        .from
        .as_ref()
        .map(|(workload, key)| format!("message {workload} {}", utf8_percent_encode(key, NON_ALPHANUMERIC)));
    let mut request = stored_request(workload, key, (&message.method, &message.body), from);
    request.headers.extend(message.headers.iter().cloned());
    request
}
