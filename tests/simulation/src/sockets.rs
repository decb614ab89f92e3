//! Simulates sockets whose object has asked to be notified when they close, while its shard changes owners
//! and messages between nodes are delayed or lost. Each close must be reported exactly once, and no message
//! from the socket may be processed after that. The logic under test is [`shardloom_objects::sockets`].

use shardloom_objects::messages::{InboxMessage, PENDING, decode};
use shardloom_objects::rows::WATCHED;
use shardloom_objects::timers::{SOCKETS, TimerName};
use shardloom_objects::{Write, sockets};
use shardloom_protocol::live::{SocketContext, SocketId};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::{ShardLog, append_number, read_list};

const KEY: &str = "lobby";
/// The row that records the socket of each processed message.
const JOINED: &str = "joined";
/// The number of steps in a run.
const STEPS: usize = 150;
const SOCKETS_MAX: u64 = 6;

/// A message in flight to the owner.
enum SocketPacket {
    Message(SocketContext),
    Closed(SocketId),
}

/// A socket's state on its node.
#[derive(Clone, Copy, Default)]
struct Socket {
    is_closed: bool,
    is_watched: bool,
    /// Whether a message is waiting for its reply.
    is_busy: bool,
}

struct SocketSimulation {
    rules: RuleSet,
    log: ShardLog,
    sockets: [Socket; SOCKETS_MAX as usize],
    network: Vec<SocketPacket>,
}

/// Runs one seed.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let mut sim =
        SocketSimulation { rules, log: ShardLog::new(), sockets: Default::default(), network: Vec::new() };
    for _ in 0..STEPS {
        let index = random.range(0, SOCKETS_MAX - 1) as usize;
        match random.range(0, 19) {
            0..=5 => sim.send(index),
            // A socket may close while a message's outcome is unknown. If its node dies, the owner is not
            // notified.
            6 => sim.close(index, random.permille(700)),
            7..=12 if !sim.network.is_empty() => {
                let packet = sim.network.swap_remove(random.bits() as usize % sim.network.len());
                sim.deliver(packet, &mut random)?;
            }
            13 | 14 => sim.poll_sockets()?,
            15..=17 => sim.log.commit_one(),
            _ => sim.log.change_owner(&mut random),
        }
    }
    (0..sim.sockets.len()).for_each(|index| sim.close(index, true));
    while let Some(packet) = sim.network.pop() {
        sim.deliver(packet, &mut random)?;
    }
    sim.poll_sockets()?;
    for socket in (0..SOCKETS_MAX).map(|number| SocketId(number.into())) {
        let has_joined = read_list(sim.log.rows(), JOINED).contains(&(socket.0 as u64));
        match sim.count_close_reports(socket)? {
            count if count == usize::from(has_joined) => {}
            count => return Err(Violation(format!("the end of socket {} is told {count} times", socket.0))),
        }
    }
    Ok(())
}

impl SocketSimulation {
    fn send(&mut self, index: usize) {
        let Socket { is_closed: false, is_watched, is_busy: is_busy @ false } = &mut self.sockets[index]
        else {
            return;
        };
        *is_busy = true;
        let message =
            SocketContext { socket: SocketId(index as u128), node: NodeId(1), is_watched: *is_watched };
        self.network.push(SocketPacket::Message(message));
    }

    fn close(&mut self, index: usize, notify_owner: bool) {
        if !std::mem::replace(&mut self.sockets[index].is_closed, true) && notify_owner {
            self.network.push(SocketPacket::Closed(SocketId(index as u128)));
        }
    }

    fn deliver(&mut self, packet: SocketPacket, random: &mut Random) -> Result<(), Violation> {
        let message = match packet {
            SocketPacket::Closed(socket) => return self.report_closed(&[socket], None),
            SocketPacket::Message(message) => message,
        };
        let (index, rows) = (message.socket.0 as usize, self.log.rows());
        if !sockets::is_open(rows, KEY, message)? {
            return Ok(());
        }
        if self.count_close_reports(message.socket)? > 0 {
            return Err(Violation(format!("a message of socket {index} ran after the socket closed")));
        }
        let mut batch = sockets::watch(self.rules, rows, KEY, message, "left", 0)?;
        batch.push(append_number(rows, JOINED, index as u64));
        self.log.write(batch);
        // Otherwise no reply arrives, and the socket sends nothing more.
        if random.permille(800) {
            self.log.commit_all();
            self.sockets[index] = Socket { is_watched: true, is_busy: false, ..self.sockets[index] };
        }
        Ok(())
    }

    /// Fires the key's timer, if it has one.
    fn poll_sockets(&mut self) -> Result<(), Violation> {
        let rows = self.log.rows();
        if (TimerName { key: KEY, name: SOCKETS }).read(rows)?.is_none() {
            return Ok(());
        }
        let watched_sockets = sockets::list_watched(rows, KEY)?.into_iter().map(|(socket, _)| socket);
        let closed_sockets: Vec<SocketId> =
            watched_sockets.filter(|socket| self.sockets[socket.0 as usize].is_closed).collect();
        self.report_closed(&closed_sockets, Some(sockets::reschedule_poll(rows, KEY, &closed_sockets, 0)?))
    }

    fn report_closed(&mut self, closed_sockets: &[SocketId], alarm: Option<Write>) -> Result<(), Violation> {
        let mut batch = sockets::notify_closed(self.log.rows(), KEY, closed_sockets, &[], 0)?.writes;
        if !self.rules.is_enabled(Rule::EndWithItsRow) {
            self.log.write(batch.extract_if(.., |write| !write.key.starts_with(&WATCHED)).collect());
        }
        batch.extend(alarm);
        self.log.write(batch);
        Ok(())
    }

    fn count_close_reports(&self, socket: SocketId) -> Result<usize, Violation> {
        let messages = self.log.rows().0.iter().filter(|(row, _)| row[0] == PENDING);
        let messages =
            messages.map(|(_, message)| decode(message)).collect::<Result<Vec<InboxMessage>, _>>()?;
        Ok(messages.iter().filter(|message| message.sender() == Some(sockets::sender(socket))).count())
    }
}
