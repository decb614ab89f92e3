//! A chat room for each key. Clients connect with a WebSocket, and every message that they receive is JSON.

use serde::{Deserialize, Serialize};
use shardloom_guest::{Context, Failure, Item, Payload, Socket, durable};

/// The number of lines that a room stores.
const HISTORY_LINES_MAX: usize = 50;
/// The longest name or text, which keeps the history small.
const TEXT_BYTES_MAX: usize = 1_000;

const LINES: Item<Vec<Line>> = Item::new("lines");

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Line {
    name: String,
    text: String,
}

/// A message to the clients, such as `{"online":2}`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Update {
    History(Vec<Line>),
    Said(Line),
    Online(usize),
}

struct Room;

#[durable]
impl Room {
    /// Returns the socket's first message.
    fn on_connect(cx: &mut Context<Self>, socket: &Socket) -> Result<Payload, Failure> {
        socket.set_data(&socket.param("name").unwrap_or("anonymous".into()))?;
        broadcast(cx, &Update::Online(cx.sockets().list().len()))?;
        Payload::json(&Update::History(Self::history(cx)?))
    }

    fn on_message(cx: &mut Context<Self>, socket: &Socket, text: String) -> Result<(), Failure> {
        Self::say(cx, socket.data()?.unwrap_or_default(), text)
    }

    fn on_close(cx: &mut Context<Self>) -> Result<(), Failure> {
        broadcast(cx, &Update::Online(cx.sockets().list().len()))
    }

    /// Stores a line and sends it to every socket, in one transaction.
    #[call]
    fn say(cx: &mut Context<Self>, name: String, text: String) -> Result<(), Failure> {
        if name.len().max(text.len()) > TEXT_BYTES_MAX {
            return Err(Failure::invalid(format!("a name or text can have at most {TEXT_BYTES_MAX} bytes")));
        }
        let (mut lines, line) = (Self::history(cx)?, Line { name, text });
        lines.push(line.clone());
        lines.drain(..lines.len().saturating_sub(HISTORY_LINES_MAX));
        LINES.set(cx.state, &lines)?;
        broadcast(cx, &Update::Said(line))
    }

    #[query]
    fn history(cx: &Context<Self>) -> Result<Vec<Line>, Failure> {
        Ok(LINES.get(cx.state)?.unwrap_or_default())
    }
}

fn broadcast(cx: &Context<Room>, update: &Update) -> Result<(), Failure> {
    Ok(cx.sockets().broadcast(Payload::json(update)?)?)
}

#[cfg(test)]
mod tests {
    use shardloom_guest::testing::{TestSocket, World};

    use super::*;

    fn updates(socket: &TestSocket) -> Vec<Update> {
        socket.received().iter().map(|message| message.parse().unwrap()).collect()
    }

    #[test]
    fn sockets_receive_history_lines_and_presence() {
        let world = World::<Room>::new();
        let line = Line { name: "Ada".into(), text: "hi".into() };
        let ada = world.connect("lobby", "name=Ada").unwrap();
        ada.send("hi").unwrap();
        assert_eq!(updates(&ada), [Update::History(vec![]), Update::Online(1), Update::Said(line.clone())]);

        let bob = world.connect("lobby", "name=Bob").unwrap();
        ada.close();
        assert_eq!(updates(&bob), [Update::History(vec![line]), Update::Online(2), Update::Online(1)]);
    }

    #[test]
    fn history_keeps_the_latest_lines() {
        let room = World::<Room>::new().object("lobby");
        for number in 0..=HISTORY_LINES_MAX {
            room.say("Ada".into(), number.to_string()).unwrap();
        }
        let lines = room.history().unwrap();
        assert_eq!((lines.len(), &*lines[0].text), (HISTORY_LINES_MAX, "1"));
    }
}
