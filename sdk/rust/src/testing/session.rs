//! Runs a class's requests as a node would, and tracks its sockets and events.

use std::collections::BTreeMap;

use super::notification::{Told, ToldKind};
use super::pipe::text;
use super::{Shard, request};
use crate::call::Request;
use crate::class::{HOOK_HEADER, INTERRUPT_HEADER, MethodKind};
use crate::sender::HEADER;
use crate::socket::{FRAME_HEADER, PARAMS_HEADER};
use crate::{Failure, Payload, Reply};

/// The close codes of a client's clean close, and of a hook that returned a failure.
const NORMAL_CLOSURE: u16 = 1000;
const POLICY_VIOLATION: u16 = 1008;

/// The request headers of a client.
pub(super) type Headers = Vec<(String, String)>;

/// The state that a world shares with its objects and sockets.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) shard: Shard,
    /// All sockets that have connected, by ID.
    connections: BTreeMap<String, Connection>,
    /// The events that the test has not read yet.
    events: Vec<Told>,
}

/// The client's side of a socket.
#[derive(Debug)]
pub(super) struct Connection {
    key: String,
    headers: Headers,
    pub(super) unread: Vec<Payload>,
    /// The close code and reason.
    pub(super) closure: Option<(u16, String)>,
}

impl Session {
    pub(super) fn new(shard: Shard) -> Session {
        Session { shard, connections: BTreeMap::new(), events: Vec::new() }
    }

    /// Runs a client's call or query.
    pub(super) fn invoke(&mut self, kind: MethodKind, request: Request) -> Result<Reply, Failure> {
        match kind {
            MethodKind::Query => return self.shard.run_query(request),
            MethodKind::Interrupt => {
                drop(self.shard.run_query(with_header(request.clone(), INTERRUPT_HEADER, "check"))?)
            }
            MethodKind::Call | MethodKind::Internal => {}
        }
        self.shard.host.command("begin", &[&request.key, &request.method]);
        let result = self.shard.run_call(request);
        self.settle();
        result
    }

    /// Opens a socket, and returns its ID.
    pub(super) fn connect(&mut self, key: &str, headers: &Headers, params: &str) -> Result<String, Failure> {
        let opening = Request { headers: headers.clone(), ..request(key, "", &[], b"") };
        let opening = if params.is_empty() { opening } else { with_header(opening, PARAMS_HEADER, params) };
        self.shard.run_query(with_header(opening.clone(), HOOK_HEADER, "authorize"))?;
        let id = text(&self.shard.host.command("begin-connect", &[key, ""])[0]);
        let connection =
            Connection { key: opening.key, headers: opening.headers, unread: Vec::new(), closure: None };
        let reply = self.shard.run_call(connection.hook_request(&id, "connect", Vec::new()))?;
        self.connections
            .insert(id.clone(), Connection { unread: Vec::from_iter(to_payload(reply)), ..connection });
        self.settle();
        Ok(id)
    }

    /// Runs the message hook. A failure closes the socket.
    pub(super) fn send(&mut self, id: &str, message: Payload) -> Result<(), Failure> {
        let (frame, connection) = (message.frame(), self.connection(id));
        if let Some((code, reason)) = &connection.closure {
            panic!("cannot send a message: the socket was closed with code {code} {reason:?}");
        }
        let request = connection.hook_request(id, "message", message.into_bytes());
        self.shard.host.command("begin", &[&request.key, ""]);
        let result = self.shard.run_call(with_header(request, FRAME_HEADER, frame.name()));
        match &result {
            Ok(reply) => self.connection(id).unread.extend(to_payload(reply.clone())),
            Err(failure) => self.close_with(id, POLICY_VIOLATION, failure.text()),
        }
        self.settle();
        result.map(drop)
    }

    /// Closes a socket from the client's side.
    pub(super) fn close(&mut self, id: &str) {
        self.close_with(id, NORMAL_CLOSURE, "");
        self.settle();
    }

    /// Returns the client's side of a socket.
    pub(super) fn connection(&mut self, id: &str) -> &mut Connection {
        self.connections.get_mut(id).expect("only `connect` returns IDs, and sockets are never removed")
    }

    /// Takes the data of an object's unread events with this kind and topic.
    pub(super) fn take_events(&mut self, key: &str, kind: ToldKind, topic: &str) -> Vec<String> {
        self.events.extend(self.shard.told());
        let matching = self
            .events
            .extract_if(.., |event| (&*event.key, event.kind, &*event.topic) == (key, kind, topic));
        matching.map(|event| event.data).collect()
    }

    /// Delivers the committed messages, and runs the close hooks of the sockets that the object has closed.
    pub(super) fn settle(&mut self) {
        // A close hook can send to the other sockets, or close them.
        while let Some((id, closure)) = self.receive_until_close() {
            let (code, reason) = closure.split_once(' ').unwrap_or((&closure, ""));
            self.close_with(&id, code.parse().expect("the test host sends a numeric close code"), reason);
        }
    }

    /// Reads the frames of the open sockets. Stops at the first close frame, and returns its socket and data.
    fn receive_until_close(&mut self) -> Option<(String, String)> {
        for (id, connection) in self.connections.iter_mut().filter(|(_, socket)| socket.closure.is_none()) {
            for frame in self.shard.host.command("frames", &[id]).chunks(2) {
                connection.unread.push(match &*text(&frame[0]) {
                    "text" => Payload::Text(text(&frame[1])),
                    "binary" => Payload::Binary(frame[1].clone().unwrap_or_default()),
                    _ => return Some((id.clone(), text(&frame[1]))),
                });
            }
        }
        None
    }

    fn close_with(&mut self, id: &str, code: u16, reason: &str) {
        let connection = self.connection(id);
        connection.closure.get_or_insert((code, reason.to_owned()));
        let mut request = connection.hook_request(id, "close", Vec::new());
        // The close hook is a message, which has only the node's own headers.
        request.headers.retain(|(name, _)| name.starts_with("shardloom-") && name != PARAMS_HEADER);
        let Some(body) = self.shard.host.command("begin-close", &[&request.key, id]).pop().flatten() else {
            return;
        };
        if let Err(failure) = self.shard.run_call(Request { body, ..request }) {
            panic!("on_close failed, so a cluster would dead-letter it: {failure}");
        }
    }
}

impl Connection {
    fn hook_request(&self, id: &str, hook: &str, body: Vec<u8>) -> Request {
        let request =
            Request { key: self.key.clone(), method: String::new(), headers: self.headers.clone(), body };
        with_header(with_header(request, HOOK_HEADER, hook), HEADER, &format!("socket {id}"))
    }
}

fn with_header(mut request: Request, name: &str, value: &str) -> Request {
    request.headers.push((name.to_owned(), value.to_owned()));
    request
}

/// Converts a hook's reply to the message that the client receives.
fn to_payload(reply: Reply) -> Option<Payload> {
    let (_, frame) = reply.headers.iter().find(|(name, _)| name == FRAME_HEADER)?;
    Some(if frame == "text" { Payload::Text(text(&Some(reply.body))) } else { Payload::Binary(reply.body) })
}
