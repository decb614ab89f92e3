//! Checks random calls on sockets with hooks against a model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use shardloom_protocol::live::{CloseFrame, FeedEvent};
use shardloom_sharding::ids::NodeId;

use super::*;
use crate::sockets::{FrameFilter, NewSocket, SocketOutput};

const KEY: &str = "b7";

#[derive(Clone, Copy, Debug)]
enum Action {
    Send(u128),
    BroadcastExcept(u128),
    Close(u128),
    Attach(u128),
    Discard,
}

/// The expected state of a socket that has connected.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    received: Vec<String>,
    attachment: String,
    is_closed: bool,
}

fn action() -> impl Strategy<Value = Action> {
    (0..5, 0..6_u128).prop_map(|(kind, id)| match kind {
        0 => Action::Send(id),
        1 => Action::BroadcastExcept(id),
        2 => Action::Close(id),
        3 => Action::Attach(id),
        _ => Action::Discard,
    })
}

proptest! {
    /// Call number N is the connect hook of socket N if its first flag is set, and commits if its second is.
    #[test]
    fn sockets_receive_exactly_the_committed_frames(
        calls in prop::collection::vec((any::<bool>(), any::<bool>(), prop::collection::vec(action(), 0..6)), 0..12),
        scope in prop::sample::select(vec![StateScope::Object, StateScope::Shard]),
    ) {
        let mut host = TestHost::new(scope, WriteLimits::default());
        let (mut committed, mut feed) = (BTreeMap::<u128, Model>::new(), Vec::new());
        for (number, (connects, commits, actions)) in (0..).zip(calls) {
            let (mut call, mut initial) = (host.start_call(KEY).unwrap(), committed.clone());
            let transaction = &mut call.transaction;
            if connects {
                let socket = NewSocket { id: SocketId(number), node: NodeId(1), method: String::new(), caller: None };
                transaction.connect_socket(KEY, socket).unwrap().unwrap();
                initial.insert(number, Model::default());
            }
            let mut model = initial.clone();
            for (index, action) in actions.into_iter().enumerate() {
                let (text, name) = (format!("{number}.{index}"), |id| SocketId(id).to_string());
                let frame = FeedEvent::text("", text.clone());
                match action {
                    Action::Send(id) => transaction.send_frame(KEY, &name(id), frame),
                    Action::BroadcastExcept(id) => transaction.broadcast_frame(KEY, &[name(id)], frame),
                    Action::Close(id) => {
                        let frame = CloseFrame { code: 4000, reason: text.clone() };
                        transaction.close_socket(KEY, &name(id), frame).unwrap()
                    }
                    Action::Attach(id) => transaction.attach_to_socket(KEY, &name(id), frame.data).unwrap(),
                    Action::Discard => {
                        model = initial.clone();
                        transaction.discard().unwrap()
                    }
                }
                .unwrap();
                for (id, socket) in model.iter_mut().filter(|(_, socket)| !socket.is_closed) {
                    match action {
                        Action::Send(to) if to == *id => socket.received.push(text.clone()),
                        Action::BroadcastExcept(other) if other != *id => socket.received.push(text.clone()),
                        Action::Close(to) if to == *id => {
                            socket.received.push(format!("close {text}"));
                            socket.is_closed = true;
                        }
                        Action::Attach(to) if to == *id => socket.attachment.clone_from(&text),
                        _ => {}
                    }
                }
                let mut listed: Vec<(SocketId, Bytes)> = Vec::new();
                loop {
                    let last = listed.last().map(|(id, _)| id.to_string());
                    let page = transaction.sockets(KEY, last.as_deref(), 2).unwrap();
                    if page.is_empty() {
                        break;
                    }
                    listed.extend(page);
                }
                let open = model.iter().filter(|(_, socket)| !socket.is_closed);
                let open = open.map(|(id, socket)| (SocketId(*id), Bytes::from(socket.attachment.clone())));
                prop_assert_eq!(listed, open.collect::<Vec<_>>());
            }
            let outcome = if commits { RunOutcome::Done } else { RunOutcome::Rejected };
            feed.extend(host.finish_call(call, outcome, "test").unwrap());
            if commits {
                committed = model;
            }
        }
        for id in 0..12 {
            let (mut filter, text) = (FrameFilter::new(SocketId(id)), |data: &[u8]| str::from_utf8(data).unwrap().to_owned());
            let received = feed.iter().filter_map(|entry| match filter.apply(entry)? {
                SocketOutput::Connected => None,
                SocketOutput::Frame(frame) => Some(text(&frame.data)),
                SocketOutput::Close(frame) => Some(format!("close {}", frame.reason)),
            });
            let expected = committed.remove(&id).unwrap_or_default().received;
            prop_assert_eq!(received.collect::<Vec<_>>(), expected);
        }
        prop_assert!(host.start_call("other").unwrap().transaction.sockets("other", None, 9).unwrap().is_empty());
    }
}
