//! The turns of messages at their receiver: they arrive, are carried out, or are changed by hand, as
//! [`inbox`] says.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use shardloom_api::place::CallCause;
use shardloom_host::{Request, StateError, StateView, Write};
use shardloom_objects::inbox::{self, Arriving};
use shardloom_objects::messages::{Arrived, GIVEN_UP, WAITING, row};
use shardloom_objects::replies::Idempotent;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::messages::{Delivery, MessageTurn};
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::Run;

use super::changes::{Changes, SharedChange};
use super::failure_report::Stored;
use super::large_values::write;
use super::timer::{Tried, done, stored_request};
use super::{Ended, Job, Opened, ShardTask, TaskContext, Wrote, outcome, placed};
use crate::access::{self, AllowedRun, Identity, Refusal, Way};
use crate::calls::key_to_shard::shard_of;
use crate::calls::shared_rows::WAITING_MAX;
use crate::cluster::state::NotWritten;
use crate::guests;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// Says by the workload's rows which messages are new, and what else changes with them.
type Arrivals<'a> =
    Box<dyn FnOnce(&dyn StateView) -> Result<(Vec<Arriving>, Option<Write>), StateError> + Send + 'a>;

impl ShardTask {
    /// Keeps what another shard delivers, but for what has arrived before (rule 35).
    pub(super) async fn deliver(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        delivery: &Delivery,
    ) -> Ended {
        if delivery.to_shard != self.shard || !has_all_keys(&self.context, workload, delivery).await {
            let words = "these messages now belong to another shard";
            let problem = Problem::new(Code::Resharding, words).at(job.permit.epoch());
            let outcome = outcome::Outcome::Failed(problem);
            return Ended { outcome, wrote: Wrote::Nothing, upto: opened.state.last() };
        }
        let cluster = self.context.cluster.view();
        let new = move |view: &dyn StateView| {
            inbox::delivered(AllRules, view, delivery, |sent| {
                !cluster.is_deleted_since((&delivery.from, &workload.name), delivery.origin, sent.known)
            })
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
        let new = move |_: &dyn StateView| Ok((vec![(key, arrived)], None));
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
            let words =
                "cluster time is unknown until a majority of voters report their clocks: retry shortly";
            let written = Err(NotWritten::Busy(words.into()));
            return self.ended(workload, written, Ok(Ok(reply)), at, opened.state.last());
        };
        opened.count_near_quota(workload).await;
        let state_bytes_max = guests::limits(&workload.spec.limits).state_bytes;
        let changes = Changes {
            idempotent,
            shared: Some(Box::new(move |view, shared| {
                let (arriving, mark) = new(view)?;
                let waiting = shared.waiting(view)?;
                let bytes: usize = arriving.iter().map(|(_, message)| message.body.len()).sum();
                if !arriving.is_empty() && *waiting + arriving.len() > WAITING_MAX {
                    return Err(NotWritten::Busy(format!("{waiting} messages are already queued there")));
                }
                if !arriving.is_empty() && view.bytes() + bytes as u64 > state_bytes_max {
                    let words =
                        "the workload has reached its state limit on the shard: raise its state_bytes";
                    return Err(NotWritten::Busy(words.into()));
                }
                let mut writes = shared.count(view, inbox::keep(view, arriving, now)?)?;
                writes.extend(mark);
                Ok(writes)
            })),
            ..Changes::default()
        };
        let written = write(&self.context, job, opened, changes, (at.1, &reply)).await;
        let written = self.unless_deleted(job, written);
        let upto = inbox::confirmed_after(AllRules, opened.state.last());
        self.ended_without_guest(workload, written, reply, at, upto)
    }

    /// Has the guest carry out the oldest message that waits for a key, and notes in the same batch what
    /// becomes of it.
    pub(super) async fn next_message(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        (key, tries, now): (&str, u32, u64),
        view: Arc<dyn StateView>,
    ) -> Ended {
        let at = (job.permit.epoch(), workload.version);
        let (number, message) = match inbox::next(AllRules, &*opened.view, key) {
            Ok(Some(oldest)) => oldest,
            Ok(None) | Err(_) => {
                let shared: SharedChange<'_> =
                    Box::new(move |view, shared| Ok(shared.count(view, inbox::pass_over(view, key, now)?)?));
                let changes = Changes { shared: Some(shared), ..Changes::default() };
                let written = write(&self.context, job, opened, changes, (at.1, &done())).await;
                return self.ended(workload, written, Ok(Ok(done())), at, opened.state.last());
            }
        };
        let request = request_of(workload, key, &message);
        let Tried { warm, answer, writes } = match self.may_carry_out(workload, &message) {
            Ok(()) => self.try_stored((job, workload, opened), request, view).await,
            Err(refusal) => Tried { warm: None, answer: Err(refusal.into()), writes: Vec::new() },
        };
        let stored = Stored { cause: CallCause::Message, method: &message.method, tries };
        let Some((run, why)) = self.how((workload, stored), &answer, warm.as_ref()) else {
            return self.ended(workload, Ok(Wrote::Nothing), answer, at, opened.state.last());
        };
        let mut is_kept = run == Run::Done || writes.is_empty();
        let (tried, now) = ((key, number, &message), self.context.time.now().unwrap_or(now));
        let ended_by = |run, why| {
            let shared: SharedChange<'_> = Box::new(move |view, shared| {
                Ok(shared.count(view, inbox::tried(view, tried, (run, why), now)?)?)
            });
            Changes { shared: Some(shared), is_stored: true, ..Changes::default() }
        };
        let mut changes = ended_by(run, why);
        let mut reply = done();
        if let Ok(Ok(given)) = &answer
            && run == Run::Done
        {
            reply = given.clone();
            changes.writes.extend(placed(workload.spec.state_scope, key, writes));
            changes.idempotent = message.ticket.map(|ticket| Idempotent::of_message(key, ticket));
        }
        let mut written = write(&self.context, job, opened, changes, (at.1, &reply)).await;
        if let Err(NotWritten::TooLarge(words) | NotWritten::NoReceiver(words)) = &written {
            // It has no place for what it writes, or sends: a try that has failed.
            let why = self.note_try(stored, Run::Failed, (Code::GuestLimit.name(), words));
            let changes = ended_by(Run::Failed, Some(why));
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
        let run = access::Run::new(Arc::clone(workload.version()), Way::Left, &message.method);
        let view = self.context.cluster.view();
        access::allow(&Identity::Node(self.context.node), run, &view.access).map(drop)
    }

    /// Has a message run again, or removes one.
    pub(super) async fn change_message(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        key: &str,
        turn: MessageTurn,
    ) -> Ended {
        let at = (job.permit.epoch(), workload.version);
        let number = turn.number;
        let is_missing = |kind| opened.view.get(&row(kind, key, number)) == Ok(None);
        if is_missing(GIVEN_UP) && is_missing(WAITING) {
            let words = format!("there is no message {number} for {key:?}");
            let problem = Problem::new(Code::NotFound, words).at(at.0);
            let outcome = outcome::Outcome::Failed(problem);
            return Ended { outcome, wrote: Wrote::Nothing, upto: opened.state.last() };
        }
        let now = self.context.time.now().unwrap_or(0);
        let shared: SharedChange<'_> =
            Box::new(move |view, shared| Ok(shared.count(view, inbox::by_hand(view, key, turn, now)?)?));
        let changes = Changes { shared: Some(shared), ..Changes::default() };
        let written = write(&self.context, job, opened, changes, (at.1, &done())).await;
        let written = self.unless_deleted(job, written);
        self.ended(workload, written, Ok(Ok(done())), at, opened.state.last())
    }
}

/// Whether all messages of a delivery are for keys of the shard that it goes to.
async fn has_all_keys(context: &TaskContext, workload: &Workload, delivery: &Delivery) -> bool {
    let view = context.cluster.view();
    // What cannot be read is refused as it arrives.
    for key in inbox::keys(delivery).unwrap_or_default() {
        if shard_of(&context.guests, &view, workload, &key).await != Ok(delivery.to_shard) {
            return false;
        }
    }
    true
}

/// The word by which a client may ask for its message: nobody can guess it.
fn ticket(request: u128) -> u64 {
    let digest: [u8; 32] = Sha256::digest(request.to_be_bytes()).into();
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// What the guest gets.
fn request_of(workload: &Workload, key: &str, message: &Arrived) -> Request {
    let mut request = stored_request(workload, key, (&message.method, &message.body), message.sender());
    request.headers.extend(message.headers.iter().cloned());
    request
}
