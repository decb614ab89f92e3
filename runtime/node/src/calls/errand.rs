//! What is done in a call's turn.

use std::sync::Arc;

use shardloom_api::place::CallCause;
use shardloom_control::Level;
use shardloom_objects::timers::{MESSAGES, is_hosts};
use shardloom_protocol::call::{Call, GuestRequest};
use shardloom_protocol::live::{LiveRequest, Question, SocketEnds, SocketTurn};
use shardloom_protocol::messages::{Delivery, DeliveryCall, MessageCall, MessageTurn};
use shardloom_protocol::objects::{Mend, RowChanges};
use shardloom_protocol::peer::PeerRequest;
use shardloom_protocol::shown::{Shown, ShownCall};
use shardloom_protocol::timers::{TimerAct, TimerCall, TimerTurn};

use crate::access::{Identity, OWNERS_DECIDE_SINCE, Way};

/// What a call is for.
#[derive(Clone, Debug, Default)]
pub enum Errand {
    /// The guest gets the request.
    #[default]
    Call,
    /// Rows of its object change, as somebody has asked by hand.
    Mend(Arc<RowChanges>),
    /// Its object keeps these rows and no others, as somebody has asked by hand.
    Replace(Arc<RowChanges>),
    /// Its object is erased, as somebody has asked by hand.
    Erase,
    /// Something becomes of a timer of its key.
    Timer(Arc<TimerTurn>),
    /// Something becomes of a message for its key.
    Message(Arc<MessageTurn>),
    /// Messages arrive for keys of its shard.
    Deliver(Arc<Delivery>),
    /// The request is kept as a message for its key, and the guest gets it later.
    Send,
    /// The guest gets the request, and may write nothing. It waits for no call.
    Question(Arc<Question>),
    /// The guest gets the request, which is a message of a socket.
    Socket(Arc<SocketTurn>),
    /// Sockets of its key have ended.
    SocketEnds(Arc<SocketEnds>),
}

impl Errand {
    /// By which way a component comes to run for it.
    pub fn way(&self, request: &GuestRequest) -> Way {
        match self {
            Errand::Call if request.is_preflight() => Way::Preflight,
            Errand::Question(question) if **question == Question::Admin => Way::ByHand,
            Errand::Question(_) if self.is_nodes_question() => Way::Delivered,
            Errand::Call | Errand::Send | Errand::Question(_) | Errand::Socket(_) => Way::Client,
            Errand::Timer(turn) if turn.act == TimerAct::Fire => Way::Stored,
            Errand::SocketEnds(_) => Way::Stored,
            Errand::Timer(_) | Errand::Message(_) | Errand::Mend(_) | Errand::Replace(_) | Errand::Erase => {
                Way::ByHand
            }
            Errand::Deliver(_) => Way::Delivered,
        }
    }

    /// What it comes of, as people are told; none for what only arrives, and for the host's own timers.
    pub fn cause(&self) -> Option<CallCause> {
        match self {
            Errand::Call | Errand::Question(_) | Errand::Socket(_) => Some(CallCause::Client),
            Errand::Mend(_) | Errand::Replace(_) | Errand::Erase => Some(CallCause::Change),
            Errand::Timer(turn) if turn.name == MESSAGES => Some(CallCause::Message),
            Errand::Timer(turn) => (!is_hosts(&turn.name)).then_some(CallCause::Timer),
            Errand::Message(_) => Some(CallCause::Message),
            Errand::Deliver(_) | Errand::Send | Errand::SocketEnds(_) => None,
        }
    }

    /// Whether it waits for no other call of the key, and needs no guest.
    pub fn arrives(&self) -> bool {
        matches!(self, Errand::Deliver(_) | Errand::Send)
    }

    /// Whether it is a question that a node asks: for a handler, or for an admin.
    pub fn is_nodes_question(&self) -> bool {
        matches!(self, Errand::Question(question) if matches!(**question, Question::Object(_) | Question::Admin))
    }

    /// Whether a client has it done, so that it counts towards the bounds on calls for its key.
    pub fn is_counted(&self) -> bool {
        match self {
            Errand::Call | Errand::Send | Errand::Socket(_) => true,
            Errand::Question(question) => {
                matches!(**question, Question::Client | Question::Follower { is_again: false, .. })
            }
            _ => false,
        }
    }

    /// The request to the shard's owner.
    pub fn request(&self, call: Call, by: &Identity, formats: Level) -> PeerRequest {
        let shown = |call| match by {
            Identity::Client(shown) => ShownCall { call, shown: shown.clone() },
            Identity::Vouched(_) | Identity::Node(_) => ShownCall { call, shown: Shown::Nothing },
        };
        let live = |request| PeerRequest::Live(Box::new(request));
        match self {
            Errand::Call | Errand::Send if formats >= OWNERS_DECIDE_SINCE => {
                let shown = Box::new(shown(call));
                if matches!(self, Errand::Send) {
                    PeerRequest::ShownSend(shown)
                } else {
                    PeerRequest::ShownCall(shown)
                }
            }
            Errand::Call => PeerRequest::Call(call),
            Errand::Mend(changes) => PeerRequest::Mend(Box::new(Mend { call, changes: changes.to_vec() })),
            Errand::Replace(rows) => PeerRequest::Replace(Box::new(Mend { call, changes: rows.to_vec() })),
            Errand::Erase => PeerRequest::Erase(call),
            Errand::Timer(turn) => {
                PeerRequest::Timer(Box::new(TimerCall { call, turn: TimerTurn::clone(turn) }))
            }
            Errand::Message(turn) => PeerRequest::Message(Box::new(MessageCall { call, turn: **turn })),
            Errand::Deliver(delivery) => {
                PeerRequest::Deliver(Box::new(DeliveryCall { call, delivery: Delivery::clone(delivery) }))
            }
            Errand::Send => PeerRequest::Send(call),
            Errand::Question(question) => live(LiveRequest::Question(shown(call), Question::clone(question))),
            Errand::Socket(turn) => live(LiveRequest::Socket(shown(call), **turn)),
            Errand::SocketEnds(ends) => live(LiveRequest::SocketEnds(call, SocketEnds::clone(ends))),
        }
    }
}
