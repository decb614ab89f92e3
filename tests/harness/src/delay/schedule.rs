//! The sequence of holds, and the probe calls made during each.
//!
//! Probes go through a forwarding node to keys of another node, the owner. The link between these two is
//! held. Both still reach the leader, so the owner keeps its shards and can commit.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};

use super::client::{LONG_TIMEOUT, ProbeClient};
use super::evidence::{Evidence, PacketHold};
use super::links::Links;
use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::history::register::RegisterCall;

/// Shorter than the peers' idle timeout of 4 s, so that the receiver still accepts the late packets.
const HOLD: Duration = Duration::from_secs(3);
/// In [`Phase::Retry`], the time until the packets that keep the owner's connection open are delivered.
/// [`HOLD`] follows.
const KEEP_ALIVE_AFTER: Duration = Duration::from_millis(2_500);
/// The timeouts of the probes that are meant to expire during a hold.
const SHORT_TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(400), Duration::from_millis(800)];
/// The minimum time between two calls of one probe. It keeps a key's timers within one page of 1,000.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How long late attempts get to take effect before the results are read.
const SETTLE: Duration = Duration::from_millis(1_500);

/// The direction in which packets are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// To the owner. Attempts arrive after their deadlines.
    Requests,
    /// From the owner. Calls start in time and commit, but their answer is `unknown`.
    Replies,
    /// Both directions at once.
    Both,
    /// Both directions for longer than the idle timeout, but a few early packets keep the owner's end of the
    /// connection open. The forwarding node retries through a third node. The first attempts arrive after the
    /// answers but before the deadlines.
    Retry,
}

/// The nodes and keys of one phase.
struct ProbeTargets {
    forwarder: usize,
    owner: usize,
    start_key: String,
    put_key: String,
    cas_key: String,
}

/// Delays the links between `nodes` in every phase, and returns the results of the probes. `nodes` must list
/// at least two followers, one of which owns a shard. `name` must be unique in the cluster.
pub fn inject(cluster: &Cluster, links: &Links, nodes: &[usize], name: &str, seed: u64) -> Result<Evidence> {
    ensure!(nodes.len() >= 2, "a link needs two nodes, but got {nodes:?}");
    let client = ProbeClient::new(cluster, name)?;
    let mut nodes = nodes.to_vec();
    let first = seed as usize % nodes.len();
    nodes.rotate_left(first);
    let mut used = Vec::new();
    for phase in [Phase::Requests, Phase::Replies, Phase::Both, Phase::Retry] {
        let targets =
            cluster.wait("keys on a follower", READY_TIMEOUT, |_| select(cluster, &client, &nodes))?;
        run_phase(&client, links, phase, &targets)?;
        thread::sleep(SETTLE);
        used.push(targets);
    }
    for ProbeTargets { owner, start_key, put_key, cas_key, .. } in &used {
        client.read_starts(*owner, start_key)?;
        client.read_register(*owner, put_key)?;
        client.read_register(*owner, cas_key)?;
    }
    Ok(std::mem::take(&mut *client.evidence()))
}

/// Picks the first node that owns shards as the owner, and the next one as the forwarding node.
fn select(cluster: &Cluster, client: &ProbeClient, nodes: &[usize]) -> Result<ProbeTargets> {
    for (index, &owner) in nodes.iter().enumerate() {
        let (forwarder, id) = (nodes[(index + 1) % nodes.len()], cluster.id_of(owner)?);
        if let Some(start_key) = client.start_key(forwarder, &id)
            && let Some(put_key) = client.register_key(forwarder, &id)
            && let Some(cas_key) = client.register_key(forwarder, &id)
        {
            return Ok(ProbeTargets { forwarder, owner, start_key, put_key, cas_key });
        }
    }
    bail!("none of the nodes {nodes:?} owns a shard")
}

fn run_phase(client: &ProbeClient, links: &Links, phase: Phase, targets: &ProbeTargets) -> Result<()> {
    let &ProbeTargets { forwarder, owner, ref start_key, ref put_key, ref cas_key } = targets;
    client.store_start(forwarder, start_key, LONG_TIMEOUT);
    client.call(owner, cas_key, RegisterCall::Put(client.unique()), LONG_TIMEOUT)?;

    if phase != Phase::Requests {
        links.hold(owner, forwarder);
    }
    if phase != Phase::Replies {
        links.hold(forwarder, owner);
    }
    let start_time = client.now();
    let mut probe_until = start_time + HOLD;
    if phase == Phase::Retry {
        // Ensures that some packets are queued ahead of the probes.
        client.store_start(forwarder, start_key, SHORT_TIMEOUTS[0]);
        probe_until += KEEP_ALIVE_AFTER;
    }
    let probes_began = Instant::now();
    thread::scope(|scope| {
        let registers = [
            scope.spawn(|| {
                // If this call is rejected, a late attempt would succeed on the empty register.
                client.call(forwarder, cas_key, RegisterCall::Cas(None, client.unique()), LONG_TIMEOUT)?;
                client.call(owner, cas_key, RegisterCall::Delete, LONG_TIMEOUT)
            }),
            scope.spawn(|| {
                // A late attempt of the first write would overwrite the second.
                client.call(forwarder, put_key, RegisterCall::Put(client.unique()), SHORT_TIMEOUTS[1])?;
                client.call(owner, put_key, RegisterCall::Get, LONG_TIMEOUT)?;
                client.call(owner, put_key, RegisterCall::Put(client.unique()), LONG_TIMEOUT)
            }),
        ];
        for timeout in SHORT_TIMEOUTS.into_iter().chain([LONG_TIMEOUT]) {
            scope.spawn(move || {
                while client.now() < probe_until {
                    client.store_start(forwarder, start_key, timeout);
                    thread::sleep(PROBE_INTERVAL);
                }
            });
        }
        if phase == Phase::Retry {
            thread::sleep((start_time + KEEP_ALIVE_AFTER).saturating_sub(client.now()));
            links.release_older(forwarder, owner, probes_began);
        }
        thread::sleep(HOLD);
        if phase != Phase::Replies {
            let end_time = client.now();
            let packets = links.release(forwarder, owner);
            client.evidence().holds.push(PacketHold { from: start_time, until: end_time, packets });
        }
        links.release(owner, forwarder);
        registers
            .into_iter()
            .try_for_each(|probe| probe.join().map_err(|_| anyhow!("a probe panicked"))?.map(drop))
    })
}
