//! Runs one room per node, each with a writer, subscribers and WebSocket clients.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::clients::{ConnectionPattern, RoomClient, query};
use super::history::RoomHistory;
use super::{LiveStats, WORKLOAD, checker};
use crate::clients::join_client;
use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::random::Random;
use crate::until;

/// The subscribers and WebSocket clients of a room. The first of each connects to the room's owner, the
/// second to the next node, and so on.
const SUBSCRIBERS: [ConnectionPattern; 4] = [
    ConnectionPattern::Steady,
    ConnectionPattern::Steady,
    ConnectionPattern::Steady,
    ConnectionPattern::Churning,
];
const SOCKET_CLIENTS: [ConnectionPattern; 3] =
    [ConnectionPattern::Steady, ConnectionPattern::Steady, ConnectionPattern::Churning];
/// The deadline for a healthy cluster to report a closed socket (`docs/guides/websockets.md`), and to deliver
/// the newest event.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The first random stream for these clients. Other loads use streams from 0.
const FIRST_STREAM: usize = 2_000;

/// A load on feeds and WebSockets.
pub struct LiveLoad {
    nodes: Vec<SocketAddr>,
    /// The key of each node's room.
    rooms: Vec<String>,
    seed: u64,
    started: Instant,
    /// When the last fault ended.
    healed: OnceLock<Duration>,
}

/// Flags that tell the clients to stop.
#[derive(Default)]
struct StopFlags {
    writing: AtomicBool,
    /// The run has already failed, and the cluster may no longer respond.
    is_aborted: AtomicBool,
}

impl LiveLoad {
    /// Deploys the workload. The deploy is rejected while the cluster is at an older format level.
    pub fn deploy(cluster: &Cluster) -> Result<()> {
        cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])
    }

    /// Finds a room on each node, without starting the load. `name` separates its rooms from those of other
    /// loads.
    pub fn new(cluster: &Cluster, name: &str, seed: u64) -> Result<Self> {
        let nodes = (0..cluster.size()).map(|node| cluster.node(node).addresses.http).collect();
        let rooms = (0..cluster.size()).map(|node| find_room(cluster, node, name)).collect::<Result<_>>()?;
        Ok(Self { nodes, rooms, seed, started: Instant::now(), healed: OnceLock::new() })
    }

    /// Records that the last fault has ended.
    pub fn mark_healed(&self) {
        self.healed.get_or_init(|| self.started.elapsed());
    }

    /// Runs the load during `action`, which must leave the cluster healthy. Then checks the clients'
    /// observations against the guarantees of feeds and WebSockets.
    pub fn run_during<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<(T, LiveStats)> {
        let stop = &StopFlags::default();
        thread::scope(|scope| {
            let rooms: Vec<_> =
                (0..self.rooms.len()).map(|room| scope.spawn(move || self.run_room(room, stop))).collect();
            let result = action();
            self.mark_healed();
            stop.is_aborted.store(result.is_err(), Ordering::SeqCst);
            stop.writing.store(true, Ordering::SeqCst);
            let (result, mut stats) = (result?, LiveStats::default());
            for (room, key) in rooms.into_iter().zip(&self.rooms) {
                stats.merge(join_client(room)?.with_context(|| format!("the room {key}"))?);
            }
            Ok((result, stats))
        })
    }

    fn run_room(&self, room: usize, stop: &StopFlags) -> Result<LiveStats> {
        let (stop_subscribers, cursors) = (AtomicBool::new(false), SUBSCRIBERS.map(|_| AtomicU64::new(0)));
        let (mut history, mut settle_result) = (RoomHistory::default(), Ok(()));
        thread::scope(|scope| {
            let writer = scope.spawn(|| self.client(room, "call", 0, &stop.writing).write());
            let mut subscribers = Vec::new();
            for (number, (pattern, cursor)) in SUBSCRIBERS.into_iter().zip(&cursors).enumerate() {
                let client = self.client(room, "follower", number, &stop_subscribers);
                subscribers.push(scope.spawn(move || client.subscribe(pattern, cursor)));
            }
            let mut socket_clients = Vec::new();
            for (number, pattern) in SOCKET_CLIENTS.into_iter().enumerate() {
                let client = self.client(room, "talker", number, &stop.writing);
                socket_clients.push(scope.spawn(move || client.run_sockets(pattern)));
            }
            let (writes, sessions) =
                (join_client(writer), socket_clients.into_iter().map(join_client).collect::<Vec<_>>());
            if !stop.is_aborted.load(Ordering::SeqCst) {
                settle_result = self.settle(room, &cursors);
            }
            stop_subscribers.store(true, Ordering::Relaxed);
            history.writes = writes?;
            history.sessions =
                sessions.into_iter().collect::<Result<Vec<_>>>()?.into_iter().flatten().collect();
            history.subscribers = subscribers.into_iter().map(join_client).collect::<Result<_>>()?;
            anyhow::Ok(())
        })?;
        ensure!(!stop.is_aborted.load(Ordering::SeqCst), "the load was aborted");
        (history.count, history.notes) = until("the final state", READY_TIMEOUT, || self.state(room))?;
        // Check the history first, because an inconsistency is more informative than a timeout.
        checker::verify(&history)?;
        settle_result?;
        LiveStats::from_history(&history, self.healed.get().copied().unwrap_or_default())
    }

    /// Waits until every closed socket has been reported and every subscriber has the newest event.
    fn settle(&self, room: usize, cursors: &[AtomicU64]) -> Result<()> {
        until(
            "every disconnect to be reported, and every subscriber to have the newest event",
            DELIVERY_TIMEOUT,
            || {
                let (count, notes) = self.state(room)?;
                checker::check_all_left(&notes)?;
                let cursors: Vec<u64> = cursors.iter().map(|cursor| cursor.load(Ordering::Relaxed)).collect();
                checker::check_caught_up(&cursors, count)
            },
        )
    }

    fn state(&self, room: usize) -> Result<(u64, Vec<String>)> {
        let run_query = |method| query(self.nodes[room], &self.rooms[room], method);
        Ok((run_query("get")?.parse()?, run_query("notes")?.lines().map(str::to_owned).collect()))
    }

    fn client<'a>(&'a self, room: usize, role: &str, number: usize, stop: &'a AtomicBool) -> RoomClient<'a> {
        let stream =
            FIRST_STREAM + (room * 256 + usize::from(role.as_bytes()[0])) * SUBSCRIBERS.len() + number;
        RoomClient {
            nodes: &self.nodes,
            room: &self.rooms[room],
            node: self.nodes[(room + number) % self.nodes.len()],
            name: format!("{role}{number}"),
            random: Random::new(self.seed, stream as u64),
            started: self.started,
            done: stop,
        }
    }
}

/// Finds a key that starts with `name` and is owned by `node`.
pub fn find_room(cluster: &Cluster, node: usize, name: &str) -> Result<String> {
    let (id, mut number) = (cluster.id_of(node)?, 0);
    until("a room owned by the node", READY_TIMEOUT, || {
        number += 1;
        let key = format!("{name}-{node}-{number}");
        let reply = cluster.call(node, WORKLOAD, &key, "get", b"")?.ensure_ok()?;
        ensure!(reply.header("shardloom-node") == id, "{key} is not on node {node}");
        Ok(key)
    })
}
