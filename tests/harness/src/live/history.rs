//! What the clients of one room have seen. Times count from the start of the load.

use std::time::Duration;

/// One room's history.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The calls of its writer.
    pub(super) writes: Vec<Write>,
    pub(super) followers: Vec<Follower>,
    pub(super) talks: Vec<Talk>,
    /// The room's count and its notes, when all clients have ended.
    pub(super) count: u64,
    pub(super) notes: Vec<String>,
}

/// A call or a message that adds 1, and publishes its body.
#[derive(Debug)]
pub(super) struct Write {
    /// No other write has it.
    pub(super) body: String,
    pub(super) fate: Fate,
}

/// What its sender knows of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The reply has named this count, at this time.
    Counted(u64, Duration),
    /// It has failed, or was not carried out.
    Failed,
    Unknown,
}

/// A client of feeds, over all its connections.
#[derive(Debug, Default)]
pub(super) struct Follower {
    pub(super) heard: Vec<(Duration, Heard)>,
    /// Whether it leaves by itself now and then.
    pub(super) is_restless: bool,
    /// Feeds that it has opened with an id, and that have named a place.
    pub(super) returns: u64,
}

/// One socket.
#[derive(Debug, Default)]
pub(super) struct Talk {
    /// Who the reply to `join` has said it is.
    pub(super) name: Option<String>,
    /// In the order in which they were sent.
    pub(super) messages: Vec<Write>,
    pub(super) heard: Vec<(Duration, Heard)>,
    pub(super) ended: Duration,
    /// Whether it has ended against the will of its client.
    pub(super) is_broken: bool,
}

/// What has come to a follower or a socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    State(u64),
    /// The count and the body of an event.
    Added(u64, String),
    /// An event `joined` or `left`, as its line in the notes.
    Noted(String),
    /// The count by a question, asked behind all that came before.
    Answer(u64),
    /// What no room says, in words.
    Strange(String),
}

impl Heard {
    pub(super) fn decode(event: &str, data: &str) -> Self {
        let known = match (event, data.split_once(' ')) {
            ("state", _) => data.parse().ok().map(Heard::State),
            ("added", Some((count, body))) => {
                count.parse().ok().map(|count| Heard::Added(count, body.into()))
            }
            ("joined" | "left", _) => Some(Heard::Noted(format!("{event} {data}"))),
            _ => None,
        };
        known.unwrap_or_else(|| Heard::Strange(format!("{event} {data}")))
    }

    /// The count up to which its client knows the room by it.
    pub(super) fn place(&self) -> Option<u64> {
        match self {
            Heard::State(count) | Heard::Added(count, _) => Some(*count),
            Heard::Noted(_) | Heard::Answer(_) | Heard::Strange(_) => None,
        }
    }
}

impl History {
    /// Calls and messages.
    pub(super) fn all_writes(&self) -> impl Iterator<Item = &Write> {
        self.writes.iter().chain(self.talks.iter().flat_map(|talk| &talk.messages))
    }

    /// What each follower and each socket has heard, and who that is.
    pub(super) fn listeners(&self) -> impl Iterator<Item = (String, &[(Duration, Heard)])> {
        let followers = self.followers.iter().enumerate();
        let followers = followers.map(|(number, one)| (format!("follower {number}"), &one.heard[..]));
        followers.chain(self.talks.iter().map(|talk| (format!("{:?}", talk.name), &talk.heard[..])))
    }
}
