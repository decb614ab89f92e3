//! WebSockets in a crowded room, and during node failures.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::live::load::find_room;
use shardloom_harness::live::socket::Socket;
use shardloom_harness::live::{LiveLoad, WORKLOAD};
use shardloom_harness::wait::FatalError;
use shardloom_harness::{ClusterOptions, until};

/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn next_message(socket: &mut Socket) -> Result<String> {
    until("a message", WAIT_TIMEOUT, || {
        socket.read().map_err(|error| FatalError(error.to_string()))?.context("no message has arrived")
    })
}

/// Opens a socket through `node` that joins the room and subscribes to `left` events. Returns the socket and
/// its name.
fn join(cluster: &Cluster, node: usize, room: &str) -> Result<(Socket, String)> {
    let mut socket = Socket::open(cluster.node(node).addresses.http, room, "left")?;
    next_message(&mut socket)?;
    socket.send("join")?;
    let name = next_message(&mut socket)?;
    Ok((socket, name))
}

#[test]
fn socket_survives_failover_and_closes_once() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        LiveLoad::deploy(cluster)?;
        let room = find_room(cluster, 0, "room")?;
        let (mut survivor, first) = join(cluster, 1, &room)?;
        let (_doomed, second) = join(cluster, 2, &room)?;

        cluster.kill(0)?;
        survivor.send("hello")?;
        let reply = next_message(&mut survivor)?;
        ensure!(reply == "1", "the reply is {reply}");
        cluster.restart(0)?;
        cluster.wait_for_members(3, WAIT_TIMEOUT)?;
        cluster.wait_until_settled(WAIT_TIMEOUT)?;

        cluster.kill(2)?;
        let departed_socket = next_message(&mut survivor)?;
        ensure!(departed_socket == second, "{departed_socket} left, expected {second}");
        cluster.restart(2)?;
        cluster.wait_for_members(3, WAIT_TIMEOUT)?;
        survivor.close()?;
        cluster.wait("each disconnect to be reported once", WAIT_TIMEOUT, |cluster| {
            let notes = cluster.call(1, WORKLOAD, &room, "notes", b"")?.ensure_ok()?.text();
            ensure!(
                notes == format!("joined {first}\njoined {second}\nleft {second}\nleft {first}\n"),
                "{notes}"
            );
            Ok(())
        })
    });
}

/// Every socket sends a message at once, and the owner shuts down while the next round is in flight.
/// `SHARDLOOM_SOCKETS` sets the size of the crowd.
#[test]
fn crowd_survives_owner_shutdown() {
    let count: usize = std::env::var("SHARDLOOM_SOCKETS").map_or(300, |count| count.parse().unwrap());
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        LiveLoad::deploy(cluster)?;
        let room = find_room(cluster, 0, "hall")?;
        let open = |index: usize| {
            // The feed becomes crowded on node 1, whose subscribers then move to the pool.
            let node = if index.is_multiple_of(10) { 2 } else { 1 };
            let mut socket = Socket::open(cluster.node(node).addresses.http, &room, "*")?;
            next_message(&mut socket).map(|_| socket)
        };
        let mut sockets = (0..count).map(open).collect::<Result<Vec<Socket>>>()?;
        for round in 0..2 {
            sockets.iter_mut().try_for_each(|socket| socket.send("hello"))?;
            if round == 1 {
                cluster.terminate(0)?;
            }
            for socket in &mut sockets {
                // A socket gets every event, and the reply to its own message at some point.
                let (mut next, mut replies) = (round * count + 1, 0);
                while next <= (round + 1) * count || replies == 0 {
                    let message = next_message(socket)?;
                    match message.strip_suffix(" hello") {
                        Some(number) if number == next.to_string() => next += 1,
                        _ if replies == 0 && message.parse::<usize>().is_ok() => replies += 1,
                        _ => bail!("received {message:?} instead of event {next}"),
                    }
                }
            }
        }
        Ok(())
    });
}
