//! Sockets while nodes die.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, check};
use shardloom_harness::live::load::room_of;
use shardloom_harness::live::socket::Socket;
use shardloom_harness::live::{LiveLoad, WORKLOAD};
use shardloom_harness::wait::Hopeless;
use shardloom_harness::{Options, until};

use crate::upgrading::wait_for_newest_level;

/// How long things may take on a machine that does much else.
const SOON: Duration = Duration::from_secs(120);

fn next(socket: &mut Socket) -> Result<String> {
    until("a message", SOON, || {
        socket.read().map_err(|error| Hopeless(error.to_string()))?.context("none has come")
    })
}

/// A socket through this node that has joined and hears who leaves, and its name.
fn join(cluster: &Cluster, node: usize, room: &str) -> Result<(Socket, String)> {
    let mut socket = Socket::open(cluster.node(node).addresses.http, room, "left")?;
    next(&mut socket)?;
    socket.say("join")?;
    let name = next(&mut socket)?;
    Ok((socket, name))
}

#[test]
fn a_socket_outlives_the_owner_and_its_end_is_told_once_when_its_own_node_dies() {
    check(Options::of(3).map(|options| Options { shards: 8, ..options }), |cluster| {
        wait_for_newest_level(cluster)?;
        LiveLoad::deploy(cluster)?;
        let room = room_of(cluster, 0, "room")?;
        let (mut lasting, first) = join(cluster, 1, &room)?;
        let (_doomed, second) = join(cluster, 2, &room)?;

        cluster.kill(0)?;
        lasting.say("hello")?;
        let reply = next(&mut lasting)?;
        ensure!(reply == "1", "the reply is {reply}");
        cluster.restart(0)?;
        cluster.wait_for_members(3, SOON)?;
        cluster.wait_until_settled(SOON)?;

        cluster.kill(2)?;
        let left = next(&mut lasting)?;
        ensure!(left == second, "{left} has left, and not {second}");
        cluster.restart(2)?;
        cluster.wait_for_members(3, SOON)?;
        lasting.close()?;
        cluster.wait("each end to be told once", SOON, |cluster| {
            let notes = cluster.call(1, WORKLOAD, &room, "notes", b"")?.good()?.text();
            ensure!(
                notes == format!("joined {first}\njoined {second}\nleft {second}\nleft {first}\n"),
                "{notes}"
            );
            Ok(())
        })
    });
}
