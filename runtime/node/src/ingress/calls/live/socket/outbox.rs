//! The inputs of a socket's writer, other than its subscription.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::calls::CallReply;
use super::own_waker::OwnWaker;
use super::reader::ReadEnd;

/// Interval between pings. Proxies close idle connections after a minute or less.
const PING_INTERVAL: Duration = Duration::from_secs(20);

pub(super) enum Output {
    /// The answer to a client's ping, with its payload.
    Pong(Bytes),
    Ping,
    Reply(CallReply),
    /// The client has disconnected, or it has closed the socket and all of its messages have run.
    End(ReadEnd),
}

pub(super) struct Outbox {
    pub(super) replies: mpsc::Receiver<CallReply>,
    pings: mpsc::Receiver<Bytes>,
    read_end: oneshot::Receiver<ReadEnd>,
    /// A client takes the answer to its close frame as proof that its messages ran, so the answer waits for
    /// them.
    close_answer: Option<ReadEnd>,
    ping_ticks: Interval,
    waker: OwnWaker,
}

impl Outbox {
    pub(super) fn new(
        replies: mpsc::Receiver<CallReply>,
        pings: mpsc::Receiver<Bytes>,
        read_end: oneshot::Receiver<ReadEnd>,
    ) -> Outbox {
        let mut ping_ticks = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
        ping_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Outbox { replies, pings, read_end, close_answer: None, ping_ticks, waker: OwnWaker::default() }
    }

    /// Returns the next output. A pong comes first, even if the task has used up its budget, because a
    /// message's effects must not overtake the pong of an earlier ping. Cancel safe.
    pub(super) fn next(&mut self) -> impl Future<Output = Output> {
        let Outbox { replies, pings, read_end, close_answer, ping_ticks, waker } = self;
        unconstrained(poll_fn(|context| {
            waker.poll(context, |context| {
                if let Poll::Ready(Some(payload)) = pings.poll_recv(context) {
                    return Poll::Ready(Output::Pong(payload));
                }
                if ping_ticks.poll_tick(context).is_ready() {
                    return Poll::Ready(Output::Ping);
                }
                if close_answer.is_none() {
                    match Pin::new(&mut *read_end).poll(context) {
                        Poll::Ready(Ok(close @ (ReadEnd::Closed(_) | ReadEnd::Rejected(_)))) => {
                            *close_answer = Some(close)
                        }
                        Poll::Ready(_) => return Poll::Ready(Output::End(ReadEnd::Disconnected)),
                        Poll::Pending => {}
                    }
                }
                replies.poll_recv(context).map(|reply| match reply {
                    Some(reply) => Output::Reply(reply),
                    None => Output::End(close_answer.take().unwrap_or(ReadEnd::Disconnected)),
                })
            })
        }))
    }
}
