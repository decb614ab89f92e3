//! Sending a call on to its shard's owner.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use shardloom_control::Level;
use shardloom_protocol::call::{Call, CallReply, Executed, GuestRequest};
use shardloom_protocol::peer::PeerReply;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_transport::{Class, PeerOptions};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};

use super::detours::Detours;
use super::dispatch::too_late;
use crate::calls::errand::Errand;
use crate::calls::outcome::{Answer, Place, to_wire};
use crate::calls::trip::{Step, Taken, Trip};
use crate::cluster::ClusterClient;
use crate::cluster::peers::NoReply;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// Bodies above this go on streams of their own, so that small calls do not wait behind them.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;
/// Replies above this do too, and their calls with them: the largest reply that goes beside small ones.
const SMALL_REPLY_BYTES_MAX: u64 = 8 << 20;
/// From this level of formats on every node sends calls whose replies may be larger by the class of large
/// ones.
const LARGE_REPLIES_SINCE: Level = Level(9);
/// Calls with larger ones that are passed on to one node at once: three quarters of what one peer takes of
/// their class, so that deploys and moves of shards have places of their own.
const LARGE_AT_ONCE_MAX: usize = 48;
/// What a header takes beside name and value in a message between nodes, at most.
const HEADER_BYTES_MORE: usize = 10;
/// What a reply takes there beside headers and body, at most.
const REPLY_BYTES_MORE: usize = 64;
/// After a newer epoch was committed with another owner, a reply of the former one may still be on the wire
/// for this long.
const FORMER_OWNER_GRACE: Duration = Duration::from_millis(100);

/// Where a call goes.
#[derive(Debug, Clone, Copy)]
pub struct Owner {
    /// The shard.
    pub shard: ShardId,
    /// Its owner.
    pub node: NodeId,
    /// The epoch of that ownership.
    pub epoch: Epoch,
}

/// Sends the call and waits for the reply: until the deadline, or until the owner has lost the shard.
pub async fn forward(
    (cluster, detours): (&Arc<ClusterClient>, &Detours),
    (owner, formats): (Owner, Level),
    workload: &Arc<Workload>,
    trip: &mut Trip,
) -> Step<Result<Answer, Problem>> {
    let call = match call_of(owner, workload, trip) {
        Ok(call) => call,
        Err(problem) => return Step::Done(Err(problem)),
    };
    let class = match &trip.taken.errand {
        Errand::Deliver(delivery) if delivery.bytes() > SMALL_BODY_BYTES_MAX => Class::Bulk,
        Errand::Replace(_) => Class::Bulk,
        _ => class_of(&call.request, replies_are_large(workload, owner.shard, formats)),
    };
    let bytes = match trip.taken.errand.request(call, &trip.taken.by, formats).encode() {
        Ok(bytes) => bytes,
        Err(error) => return Step::Done(Err(no_sending(&error.to_string()))),
    };
    let (deadline, spare) =
        (trip.taken.deadline, trip.taken.errand.is_nodes_question().then(|| bytes.clone()));
    let sent = async {
        match (detours.request(cluster, (owner.node, class), bytes, deadline).await, spare) {
            // Calls that fill their class may be waiting for it (rule 39). They never fill that of large
            // ones.
            (Err(NoReply::Overloaded), Some(bytes)) => {
                Box::pin(detours.request(cluster, (owner.node, Class::Bulk), bytes, deadline)).await
            }
            (reply, _) => reply,
        }
    };
    tokio::select! {
        biased;
        reply = sent => read(reply, owner, trip),
        () = lost(cluster, owner) => Step::AgainInDoubt,
    }
}

/// The call as it is sent to the owner.
///
/// # Errors
/// Its deadline has passed.
pub(crate) fn call_of(owner: Owner, workload: &Workload, trip: &Trip) -> Result<Call, Problem> {
    let left = trip.taken.deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero());
    let time_left = left.ok_or_else(|| too_late(Executed::No).at(owner.epoch))?;
    Ok(Call {
        id: trip.taken.id,
        workload: workload.name.clone(),
        activation: workload.activation,
        shard: owner.shard,
        epoch: owner.epoch,
        hops: trip.travel.hops + 1,
        time_left_ms: u32::try_from(time_left.as_millis()).unwrap_or(u32::MAX).max(1),
        request: Arc::clone(&trip.taken.request),
    })
}

fn class_of(request: &GuestRequest, replies_are_large: bool) -> Class {
    let is_large = replies_are_large || request.body.len() > SMALL_BODY_BYTES_MAX;
    if is_large { Class::Bulk } else { Class::Requests }
}

/// Whether what runs of a workload on a shard may answer with more than goes beside small replies.
pub fn replies_are_large(workload: &Arc<Workload>, shard: ShardId, formats: Level) -> bool {
    let reply_bytes = workload.on(shard).spec.limits.reply_bytes.unwrap_or_default();
    formats >= LARGE_REPLIES_SINCE && reply_bytes > SMALL_REPLY_BYTES_MAX
}

/// Calls with large bodies that are passed on, by the node that they go to.
#[derive(Debug, Default)]
pub struct LargeCalls(Mutex<HashMap<NodeId, Arc<Semaphore>>>);

impl LargeCalls {
    /// A call's place among them; none for a small one, or where its deadline comes first.
    pub async fn place(
        &self,
        to: NodeId,
        taken: &Taken,
        replies_are_large: bool,
    ) -> Option<OwnedSemaphorePermit> {
        if class_of(&taken.request, replies_are_large) != Class::Bulk {
            return None;
        }
        timeout_at(taken.deadline, self.places(to).acquire_owned()).await.ok()?.ok()
    }

    fn places(&self, to: NodeId) -> Arc<Semaphore> {
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // What nobody uses has one owner left: this map.
        places.retain(|_, of_node| Arc::strong_count(of_node) > 1);
        Arc::clone(places.entry(to).or_insert_with(|| Arc::new(Semaphore::new(LARGE_AT_ONCE_MAX))))
    }
}

/// The answer to a peer's call as it can be sent back: one that is too large would look like none, and have
/// the peer ask again.
pub fn sendable(reply: CallReply, request: &GuestRequest, replies_are_large: bool) -> CallReply {
    let CallReply::Ran { epoch, answer: Ok(given), .. } = &reply else { return reply };
    let headers = given.headers.iter().map(|(name, value)| name.len() + value.len() + HEADER_BYTES_MORE);
    let bytes = given.body.len() + headers.sum::<usize>() + REPLY_BYTES_MORE;
    let class = class_of(request, replies_are_large);
    let bytes_max = PeerOptions::default().limits(class).body_bytes_max;
    if bytes <= bytes_max {
        return reply;
    }
    let words = format!(
        "the call was carried out, and its reply of {bytes} bytes is too large to be passed on by another \
         node, which takes {bytes_max}: send such calls to the shard's owner, or have the workload answer with less"
    );
    let problem = Problem::new(Code::GuestLimit, words).executed(Executed::Unknown).at(*epoch);
    to_wire(Err(problem))
}

/// What the owner's reply means for the call.
pub(crate) fn read(
    reply: Result<bytes::Bytes, NoReply>,
    owner: Owner,
    trip: &mut Trip,
) -> Step<Result<Answer, Problem>> {
    let unknown = |detail: String| {
        if Instant::now() >= trip.taken.deadline {
            return Step::Done(Err(too_late(Executed::Unknown).at(owner.epoch)));
        }
        tracing::debug!(node = %owner.node, shard = %owner.shard, detail, "what became of a call is not known yet");
        Step::AgainInDoubt
    };
    let bytes = match reply {
        Ok(bytes) => bytes,
        Err(NoReply::NotSent(_)) => return Step::AgainLater,
        Err(error @ NoReply::Overloaded) => {
            return Step::Done(Err(Problem::new(Code::Overloaded, error.to_string()).at(owner.epoch)));
        }
        Err(NoReply::Unknown(detail)) => return unknown(format!("node {}: {detail}", owner.node)),
    };
    match PeerReply::decode(&bytes) {
        Ok(PeerReply::Call(CallReply::Ran { epoch, version, given, answer })) => {
            let place = Place { node: owner.node, shard: owner.shard, epoch, version, given };
            Step::Done(Ok(Answer { place, said: answer }))
        }
        Ok(PeerReply::Call(CallReply::Bounded { detail, retry_after_s, epoch })) => {
            let problem = Problem::new(Code::TooManyCalls, detail).retry_after(retry_after_s);
            Step::Done(Err(problem.at(epoch)))
        }
        Ok(PeerReply::Call(CallReply::Moved { epoch })) if epoch > owner.epoch => {
            // It went by an epoch that is over: a hop. The next attempt waits until this node knows the newer
            // one.
            trip.travel.hops += 1;
            trip.travel.epoch = trip.travel.epoch.max(epoch);
            Step::Again
        }
        Ok(PeerReply::Call(CallReply::Moved { .. })) => Step::AgainLater,
        Ok(PeerReply::Call(CallReply::InDoubt { .. })) => Step::AgainInDoubt,
        Ok(PeerReply::Call(CallReply::Failed { code, detail, executed, epoch })) => {
            let problem = Problem::new(Code::of_name(&code), detail).executed(executed).at(epoch);
            Step::Done(Err(problem))
        }
        Ok(other) => unknown(format!("node {} answered something else: {other:?}", owner.node)),
        Err(error) => unknown(format!("node {}: {error}", owner.node)),
    }
}

/// Returns once another node owns the shard under a newer epoch, and the grace is over.
pub(crate) async fn lost(cluster: &Arc<ClusterClient>, owner: Owner) {
    let mut changed = cluster.changed();
    loop {
        let view = cluster.view();
        if view.map.epoch(owner.shard) > owner.epoch && view.map.owner(owner.shard) != Some(owner.node) {
            sleep(FORMER_OWNER_GRACE).await;
            return;
        }
        if changed.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The call has no form that could be sent.
pub(crate) fn no_sending(detail: &str) -> Problem {
    Problem::new(Code::Internal, format!("the call cannot be sent on: {detail}")).executed(Executed::No)
}
