//! The clients of a room. They note what they see, and judge nothing.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::WORKLOAD;
use super::feed::{Feed, Refused};
use super::history::{Fate, Follower, Heard, Talk, Write};
use super::socket::Socket;
use crate::http::{Http, call_path};
use crate::random::Random;
use crate::shared::attempt::{Attempt, End};

/// How long a node is given for a call or a question.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a client rests after a call, or a connection that has ended.
const REST: Duration = Duration::from_millis(100);
/// How often a call with an idempotency key is sent.
const ATTEMPTS_MAX: usize = 3;
/// How many calls in a hundred fail after they have published.
const FAILING_PERCENT: usize = 20;
/// After how many events in a hundred a follower asks.
const ASKING_PERCENT: usize = 5;
/// How long a feed may be silent: a node sends an id every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(35);
/// Milliseconds for which a restless client stays, and a restless follower is away: some miss more events than are kept.
const STAY_MS_MAX: usize = 2_000;
const AWAY_MS: [u64; 6] = [0, 0, 200, 500, 1_000, 4_000];
/// How many messages a talker sends at once, how often, and how many may lack their replies before it does.
const BURST_MAX: usize = 3;
const BURST_EVERY: Duration = Duration::from_millis(500);
const UNANSWERED_MAX: usize = 6;

/// Whether a client ends its connections by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    Steady,
    Restless,
}

/// A writer, a follower or a talker.
pub(super) struct Client<'a> {
    pub(super) nodes: &'a [SocketAddr],
    pub(super) room: &'a str,
    /// Its first node. A break takes it to any.
    pub(super) node: SocketAddr,
    /// No other client of the room has it.
    pub(super) name: String,
    pub(super) random: Random,
    pub(super) begun: Instant,
    pub(super) done: &'a AtomicBool,
}

impl Client<'_> {
    /// Adds to the room through all nodes, and makes calls that fail.
    pub(super) fn write(mut self) -> Vec<Write> {
        let (http, mut writes) = (Http::with_connections(1), Vec::new());
        while !self.is_done() {
            let body = format!("{}-{}", self.name, writes.len());
            let fails = self.random.percent(FAILING_PERCENT);
            let fate = self.call(&http, if fails { "fail" } else { "add" }, &body);
            writes.push(Write { body, fate: if fails { Fate::Failed } else { fate } });
            thread::sleep(REST);
        }
        writes
    }

    /// Half of the calls are sent again, under an idempotency key: a reply that is replayed publishes nothing.
    fn call(&mut self, http: &Http, method: &str, body: &str) -> Fate {
        let (key, idempotency) = (self.room, format!("{}-{body}", self.room));
        let idempotency = self.random.percent(50).then_some(idempotency.as_str());
        let body = body.as_bytes();
        let attempt = Attempt { workload: WORKLOAD, key, method, body, idempotency, patience: PATIENCE };
        let mut fate = Fate::Failed;
        for _ in 0..if idempotency.is_some() { ATTEMPTS_MAX } else { 1 } {
            match attempt.send(http, &format!("http://{}", self.random.pick(self.nodes))) {
                End::Answered(reply) => return self.fate_by(&reply.text()),
                End::NotExecuted(_) => {}
                End::Unknown(_) => fate = Fate::Unknown,
            }
        }
        fate
    }

    /// A reply is a count, or an error.
    fn fate_by(&self, reply: &str) -> Fate {
        reply.parse().map_or(Fate::Failed, |count| Fate::Counted(count, self.begun.elapsed()))
    }

    /// Follows the room, and comes back after each break. `place` shows the count that it has got to.
    pub(super) fn follow(mut self, habit: Habit, place: &AtomicU64) -> Follower {
        let mut follower = Follower { is_restless: habit == Habit::Restless, ..Follower::default() };
        let mut id = None;
        while !self.is_done() {
            let rest = match self.listen(habit, &mut id, &mut follower, place) {
                Ok(()) if self.is_done() => break,
                Ok(()) => Duration::from_millis(*self.random.pick(&AWAY_MS)),
                Err(error) => {
                    if let Some(Refused(words)) = error.downcast_ref() {
                        follower.heard.push((self.begun.elapsed(), Heard::Strange(words.clone())));
                    }
                    REST
                }
            };
            thread::sleep(rest);
            self.node = *self.random.pick(self.nodes);
        }
        follower
    }

    /// Reads one feed, until it breaks or the follower leaves.
    fn listen(
        &mut self,
        habit: Habit,
        id: &mut Option<String>,
        follower: &mut Follower,
        place: &AtomicU64,
    ) -> Result<()> {
        let mut feed = Feed::open(self.node, self.room, id.as_deref())?;
        let (leaves, mut last, mut returns) = (self.leaves(habit), Instant::now(), id.is_some());
        while self.stays(leaves) && last.elapsed() < SILENCE_MAX {
            let Some(block) = feed.read()? else { continue };
            last = Instant::now();
            if block.id.is_some() {
                follower.returns += u64::from(std::mem::take(&mut returns));
                *id = block.id;
            }
            if block.event.is_empty() {
                continue;
            }
            let heard = Heard::decode(&block.event, &block.data);
            place.fetch_max(heard.place().unwrap_or_default(), Ordering::Relaxed);
            follower.heard.push((self.begun.elapsed(), heard));
            if self.random.percent(ASKING_PERCENT) {
                // With a silent node to ask, a steady follower would be late by its own doing.
                let node = if habit == Habit::Steady { self.node } else { *self.random.pick(self.nodes) };
                let count = ask(node, self.room, "get").ok().and_then(|count| count.parse().ok());
                follower.heard.extend(count.map(|count| (self.begun.elapsed(), Heard::Answer(count))));
            }
        }
        Ok(())
    }

    /// Opens one socket after another.
    pub(super) fn talk(mut self, habit: Habit) -> Vec<Talk> {
        let mut talks = Vec::new();
        while !self.is_done() {
            if let Ok(mut socket) = Socket::open(self.node, self.room, "added") {
                let mut talk = Talk::default();
                talk.is_broken = self.converse(habit, &mut socket, talks.len(), &mut talk).is_err();
                if !talk.is_broken && self.random.percent(50) && socket.close().is_ok() {
                    let end = Instant::now() + PATIENCE;
                    while Instant::now() < end && socket.read().is_ok() {}
                }
                talk.ended = self.begun.elapsed();
                talks.push(talk);
            }
            thread::sleep(REST);
            self.node = *self.random.pick(self.nodes);
        }
        talks
    }

    /// Joins and sends numbered messages, until the socket breaks or the talker leaves.
    fn converse(&mut self, habit: Habit, socket: &mut Socket, number: usize, talk: &mut Talk) -> Result<()> {
        let (leaves, mut burst) = (self.leaves(habit), Instant::now());
        // Each message has one reply, and the first is that to `join`.
        let mut replies: usize = 0;
        socket.say("join")?;
        while self.stays(leaves) {
            if Instant::now() >= burst && talk.messages.len() < replies + UNANSWERED_MAX {
                burst = Instant::now() + BURST_EVERY;
                for _ in 0..=self.random.below(BURST_MAX) {
                    let body = format!("{}-{number}-{}", self.name, talk.messages.len());
                    talk.messages.push(Write { body: body.clone(), fate: Fate::Unknown });
                    socket.say(&body)?;
                }
            }
            let Some(text) = socket.read()? else { continue };
            let is_event = text.starts_with(|first: char| first.is_ascii_digit()) && text.contains(' ');
            let heard = if talk.heard.is_empty() {
                Heard::decode("state", &text)
            } else if is_event {
                Heard::decode("added", &text)
            } else if replies == 0 {
                (replies, talk.name) = (1, text.starts_with("socket ").then_some(text));
                continue;
            } else if let Some(message) = talk.messages.get_mut(replies - 1) {
                (replies, message.fate) = (replies + 1, self.fate_by(&text));
                continue;
            } else {
                Heard::Strange(format!("the reply {text} to no message"))
            };
            talk.heard.push((self.begun.elapsed(), heard));
        }
        Ok(())
    }

    /// When it ends a connection that it opens now.
    fn leaves(&mut self, habit: Habit) -> Option<Instant> {
        let stay = Duration::from_millis(self.random.below(STAY_MS_MAX) as u64);
        (habit == Habit::Restless).then(|| Instant::now() + stay)
    }

    fn stays(&self, leaves: Option<Instant>) -> bool {
        !self.is_done() && leaves.is_none_or(|leaves| Instant::now() < leaves)
    }

    fn is_done(&self) -> bool {
        self.done.load(Ordering::Relaxed)
    }
}

/// Puts a question to a room.
pub(super) fn ask(node: SocketAddr, room: &str, method: &str) -> Result<String> {
    let url = format!("http://{node}{}", call_path(WORKLOAD, room, method));
    Ok(Http::new().ask("GET", url).within(PATIENCE).send()?.good()?.text())
}
