//! Sockets whose ends their object wants to be told, while its shard changes its owner and what nodes say is late or lost.
//! Each end is told once, and no message of a socket is carried out after that. [`shardloom_objects::sockets`] decides.

use shardloom_objects::messages::{Arrived, WAITING, decode};
use shardloom_objects::rows::WATCHED;
use shardloom_objects::timers::{SOCKETS, TimerName};
use shardloom_objects::{Write, sockets};
use shardloom_protocol::live::{SocketId, SocketTurn};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use crate::shard_log::{ShardLog, list_of, row_of};

const KEY: &str = "lobby";
/// The row with the socket of each message that was carried out.
const JOINED: &str = "joined";
/// Things that happen in a run.
const STEPS: usize = 150;
const SOCKETS_MAX: u64 = 6;

/// What is on its way to the owner.
enum Packet {
    Message(SocketTurn),
    Notice(SocketId),
}

/// A socket at its node.
#[derive(Clone, Copy, Default)]
struct Socket {
    is_closed: bool,
    is_watched: bool,
    /// Whether a message waits for its reply.
    is_busy: bool,
}

struct Run {
    rules: Without,
    log: ShardLog,
    sockets: [Socket; SOCKETS_MAX as usize],
    network: Vec<Packet>,
}

/// Runs one seed.
///
/// # Errors
/// One of these promises is broken.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let mut run = Run { rules, log: ShardLog::new(), sockets: Default::default(), network: Vec::new() };
    for _ in 0..STEPS {
        let at = random.range(0, SOCKETS_MAX - 1) as usize;
        match random.range(0, 19) {
            0..=5 => run.send(at),
            // Also with a message of unknown outcome, and without a notice if its node dies.
            6 => run.close(at, random.permille(700)),
            7..=12 if !run.network.is_empty() => {
                let packet = run.network.swap_remove(random.bits() as usize % run.network.len());
                run.deliver(packet, &mut random)?;
            }
            13 | 14 => run.look()?,
            15..=17 => run.log.commit_one(),
            _ => run.log.change_owner(&mut random),
        }
    }
    (0..run.sockets.len()).for_each(|at| run.close(at, true));
    while let Some(packet) = run.network.pop() {
        run.deliver(packet, &mut random)?;
    }
    run.look()?;
    for socket in (0..SOCKETS_MAX).map(|number| SocketId(number.into())) {
        let has_asked = list_of(run.log.rows(), JOINED).contains(&(socket.0 as u64));
        match run.ends_told(socket)? {
            told if told == usize::from(has_asked) => {}
            told => return Err(Violation(format!("the end of socket {} is told {told} times", socket.0))),
        }
    }
    Ok(())
}

impl Run {
    fn send(&mut self, at: usize) {
        let Socket { is_closed: false, is_watched, is_busy: is_busy @ false } = &mut self.sockets[at] else {
            return;
        };
        *is_busy = true;
        let turn = SocketTurn { socket: SocketId(at as u128), node: NodeId(1), is_watched: *is_watched };
        self.network.push(Packet::Message(turn));
    }

    fn close(&mut self, at: usize, is_noticed: bool) {
        if !std::mem::replace(&mut self.sockets[at].is_closed, true) && is_noticed {
            self.network.push(Packet::Notice(SocketId(at as u128)));
        }
    }

    fn deliver(&mut self, packet: Packet, random: &mut Random) -> Result<(), Violation> {
        let turn = match packet {
            Packet::Notice(socket) => return self.end(&[socket], None),
            Packet::Message(turn) => turn,
        };
        let (at, rows) = (turn.socket.0 as usize, self.log.rows());
        if !sockets::is_open(rows, KEY, turn)? {
            return Ok(());
        }
        if self.ends_told(turn.socket)? > 0 {
            return Err(Violation(format!("a message of socket {at} is carried out after its end")));
        }
        let mut batch = sockets::watched(self.rules, rows, (KEY, turn), ("left", 0))?;
        batch.push(row_of(rows, JOINED, at as u64));
        self.log.write(batch);
        // Else no reply comes, and the socket sends nothing more.
        if random.permille(800) {
            self.log.commit_all();
            self.sockets[at] = Socket { is_watched: true, is_busy: false, ..self.sockets[at] };
        }
        Ok(())
    }

    /// The key's timer fires, if it has one.
    fn look(&mut self) -> Result<(), Violation> {
        let rows = self.log.rows();
        if (TimerName { key: KEY, name: SOCKETS }).read(rows)?.is_none() {
            return Ok(());
        }
        let all = sockets::all(rows, KEY)?.into_iter().map(|(socket, _)| socket);
        let found: Vec<SocketId> = all.filter(|socket| self.sockets[socket.0 as usize].is_closed).collect();
        self.end(&found, Some(sockets::looked(rows, KEY, &found, 0)?))
    }

    fn end(&mut self, ended: &[SocketId], alarm: Option<Write>) -> Result<(), Violation> {
        let mut batch = sockets::ended(self.log.rows(), KEY, ended, 0)?.writes;
        if !self.rules.holds(Rule::EndWithItsRow) {
            self.log.write(batch.extract_if(.., |write| !write.key.starts_with(&WATCHED)).collect());
        }
        batch.extend(alarm);
        self.log.write(batch);
        Ok(())
    }

    fn ends_told(&self, socket: SocketId) -> Result<usize, Violation> {
        let messages = self.log.rows().0.iter().filter(|(row, _)| row[0] == WAITING);
        let messages = messages.map(|(_, message)| decode(message)).collect::<Result<Vec<Arrived>, _>>()?;
        Ok(messages.iter().filter(|message| message.sender() == Some(sockets::sender(socket))).count())
    }
}
