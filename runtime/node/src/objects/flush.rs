//! Flushes resident objects before their instances are dropped on purpose.
//!
//! | cause | the instance is selected by | the change waits in |
//! |---|---|---|
//! | move, drain, handover | its closed shard | [`flush_holds`](shardloom_cluster::shards::flush_holds) |
//! | fence, undeploy | its closed workload | [`before`] |
//! | stop | its closed node | [`before_stop`] |
//! | deploy, rollback, new secret | its activation | the object's next call |
//! | eviction, recycling, an operator's edit | its mark | the object's next call |
//!
//! In each case, [`run`] queues the same [call](shardloom::calls::task::residents::flush_call).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use shardloom::calls::task::residents::PendingObject;
use shardloom::calls::task::residents::flush_call::FLUSH_TIMEOUT;
use shardloom_protocol::peer::rpc;
use shardloom_transport::TrafficClass;
use tokio::time::{sleep, timeout};

use crate::server::NodeServer;

/// The shortest interval between two scans of the instances, and between two checks of the holds.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most flushes in flight on a node, so that they leave space in the queues for other calls.
const FLUSHES_MAX: usize = 256;
/// The time that a node waits for a workload's objects: one running call, and then its flush.
const WORKLOAD_TIMEOUT: Duration = FLUSH_TIMEOUT.saturating_mul(2);
/// The time after which calls continue if the coordinator of a change has failed. It covers the slowest
/// node's flush, and an election before the change commits.
const CLOSE_MS_MAX: u32 = 30_000;
/// The time allowed for a request to another node, beyond its work.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The ID and the duration of a stopping node's closure, which outlasts the process.
const STOP_CLOSURE: (u128, Duration) = (0, Duration::from_secs(24 * 60 * 60));

/// Flushes the instances that are about to be dropped, until the future is dropped.
pub async fn run(server: Arc<NodeServer>) {
    let holds = server.cluster.flush_holds();
    let mut view_changes = server.cluster.changed();
    let mut flushes = FuturesUnordered::new();
    let mut in_flight = HashSet::new();
    loop {
        if let Some(slots) = server.router.started_slots() {
            let view = server.cluster.view();
            for PendingObject { workload, key, state } in slots.due_for_flush(&view) {
                let object = (workload, key);
                if in_flight.len() < FLUSHES_MAX
                    && !in_flight.contains(&object)
                    && let Some(workload) = view.workloads.get(&object.0)
                    && let Some(outcome) = slots.queue_flush(state.shard, workload, &object.1, false)
                {
                    in_flight.insert(object.clone());
                    flushes.push(async move { (outcome.await, object).1 });
                }
            }
        }
        sleep(POLL_INTERVAL).await;
        // A flush that did not run leaves its instance for the next scan.
        let mut finished = (&mut flushes).ready_chunks(FLUSHES_MAX);
        tokio::select! {
            biased;
            Some(objects) = finished.next() => objects.iter().for_each(|object| _ = in_flight.remove(object)),
            () = holds.flush_requested() => {}
            Ok(()) = view_changes.changed() => {}
        }
    }
}

/// Flushes the objects of a workload, or of all, on every node. Their calls then wait until `change` is done.
pub async fn before<T>(server: &NodeServer, workload: Option<String>, change: impl Future<Output = T>) -> T {
    let view = server.cluster.view();
    let covered =
        view.workloads.values().filter(|any| workload.as_ref().is_none_or(|name| *name == any.name));
    if !covered.flat_map(|workload| &workload.retained).any(|version| version.spec.resident) {
        return change.await;
    }
    let id = server.router.new_id();
    close_everywhere(server, id, &workload, CLOSE_MS_MAX).await;
    let result = change.await;
    close_everywhere(server, id, &workload, 0).await;
    result
}

/// Errors are ignored, because an unreachable node loses its shards as in a crash.
async fn close_everywhere(server: &NodeServer, id: u128, workload: &Option<String>, close_ms: u32) {
    let nodes = server.cluster.view().live_nodes().collect();
    let request = rpc::Flush { id, workload: workload.clone(), close_ms };
    let local = || close_local(server, id, workload.clone(), Duration::from_millis(close_ms.into()));
    let wait = if close_ms > 0 { WORKLOAD_TIMEOUT + PEER_TIMEOUT } else { PEER_TIMEOUT };
    server.cluster.fan_out(nodes, TrafficClass::Control, request, wait, local).await;
}

/// Closes a workload, or all, on this node, and waits for the flush. A duration of zero opens it again.
pub async fn close_local(server: &NodeServer, id: u128, workload: Option<String>, duration: Duration) {
    server.cluster.flush_holds().close(id, workload.clone(), duration);
    if !duration.is_zero() {
        wait_for_flush(server, workload.as_deref(), WORKLOAD_TIMEOUT).await;
    }
}

/// Flushes all objects that this node has not handed over. They serve no further calls.
pub async fn before_stop(server: &NodeServer, wait_max: Duration) {
    server.cluster.flush_holds().close(STOP_CLOSURE.0, None, STOP_CLOSURE.1);
    wait_for_flush(server, None, wait_max).await;
}

async fn wait_for_flush(server: &NodeServer, workload: Option<&str>, wait_max: Duration) {
    let flushed = async {
        while server.cluster.flush_holds().is_held(workload) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(wait_max, flushed).await.is_err() {
        tracing::warn!(workload, ?wait_max, "some objects did not run their pending timeouts in time");
    }
}
