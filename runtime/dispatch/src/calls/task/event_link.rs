//! Passes the commits and calls of a Durable Object's guest to the task that runs its event.

use std::pin::Pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use shardloom_host::{
    EventHost, HandlerInstance, ObjectCall, ObjectCallFailure, ObjectInvoker, RequestSlot, Write,
};
use tokio::sync::{Notify, mpsc, oneshot};

use super::call::CallContext;
use crate::calls::follow_up::object_calls::ReplySender;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};

/// The capacity of a link: twice the calls that an instance can have in flight, since it may cancel some.
const ACTIONS_MAX: usize = 128;

enum GuestAction {
    /// The guest traps unless it gets a confirmation.
    Commit(Vec<Write>, oneshot::Sender<()>),
    Call(Box<ObjectCall>, ReplySender),
}

/// The task's end of an instance's link.
#[derive(Debug)]
pub(super) struct EventLink(mpsc::Receiver<GuestAction>);

/// The guest's end.
struct GuestLink(mpsc::Sender<GuestAction>);

impl EventLink {
    pub(super) fn attach(instance: &mut HandlerInstance) -> EventLink {
        let (sender, receiver) = mpsc::channel(ACTIONS_MAX);
        instance.set_event_host(Arc::new(GuestLink(sender)));
        EventLink(receiver)
    }

    /// Drives an event and executes its actions. Also returns the error of a commit that has failed.
    ///
    /// The event is not polled during an action, so neither a timeout nor an abort can cut a write short.
    pub(super) async fn serve<T>(
        &mut self,
        cx: &CallContext<'_>,
        has_called: &Notify,
        mut event: Pin<&mut impl Future<Output = T>>,
    ) -> (T, Option<ShardWriteError>) {
        let mut commit_error = None;
        let output = loop {
            let action = tokio::select! {
                biased;
                output = &mut event => break output,
                Some(action) = self.0.recv() => action,
            };
            // Boxed to keep the future of every call small.
            match action {
                GuestAction::Commit(writes, confirmation) => match Box::pin(cx.commit_part(writes)).await {
                    Ok(()) => confirmation.send(()).unwrap_or_default(),
                    Err(error) => commit_error = Some(error),
                },
                GuestAction::Call(call, reply) => {
                    has_called.notify_one();
                    Box::pin(cx.call_object(*call, reply)).await;
                }
            }
        };
        // A call that the guest has cancelled must not leave with the next event.
        while self.0.try_recv().is_ok() {}
        (output, commit_error)
    }
}

impl GuestLink {
    async fn call(&self, call: ObjectCall, slot: RequestSlot) -> Result<Vec<u8>, Problem> {
        let overloaded = || Problem::new(Code::Overloaded, "the object has too many calls in flight");
        let _permit = slot.acquire().await.map_err(|_| overloaded())?;
        let (reply, receiver) = oneshot::channel();
        // A commit blocks the guest's other futures, so it would deadlock behind one that waits for capacity.
        self.0.try_send(GuestAction::Call(Box::new(call), reply)).map_err(|_| overloaded())?;
        receiver.await.unwrap_or_else(|_| Err(Problem::new(Code::OwnerLost, "the node is shutting down")))
    }
}

impl ObjectInvoker for GuestLink {
    fn invoke(
        self: Arc<Self>,
        call: ObjectCall,
        slot: RequestSlot,
    ) -> BoxFuture<'static, Result<Vec<u8>, ObjectCallFailure>> {
        Box::pin(async move {
            self.call(call, slot).await.map_err(|problem| ObjectCallFailure {
                status: problem.code.status(),
                headers: Vec::new(),
                body: serde_json::to_vec(&problem.body()).unwrap_or_default(),
            })
        })
    }
}

impl EventHost for GuestLink {
    fn commit(&self, writes: Vec<Write>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let (confirmation, receiver) = oneshot::channel();
            let is_sent = self.0.send(GuestAction::Commit(writes, confirmation)).await.is_ok();
            is_sent && receiver.await.is_ok()
        })
    }
}
