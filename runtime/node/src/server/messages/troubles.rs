//! What `status` says of messages: those that were given up, and those that have nowhere to go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use shardloom_objects::messages::GIVEN_UP;
use shardloom_protocol::messages::MessageTrouble;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::NodeId;
use tokio::time::Instant;

use crate::server::calls::undelivered::MESSAGES_SINCE;
use crate::server::fabric::Class;
use crate::server::node_server::NodeServer;
use crate::server::timers::troubles::count_rows;
use crate::server::view::View;

/// How long a node may take to tell; `status` does without it then.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// What all live nodes tell, in sentences.
pub async fn survey(server: &NodeServer, view: &View) -> Vec<String> {
    if view.formats < MESSAGES_SINCE {
        return Vec::new();
    }
    let told = join_all(view.live_nodes().map(|node| ask(server, view, node))).await;
    let (mut given_up, mut missing) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
    for trouble in told.into_iter().flatten() {
        if trouble.is_missing {
            missing.insert(trouble.workload.clone());
        }
        *given_up.entry(trouble.workload).or_default() += trouble.given_up;
    }
    let given_up = given_up.into_iter().filter(|(_, count)| *count > 0).map(|(workload, count)| {
        format!(
            "{count} message(s) for {workload} were refused, or have failed ten times, and were given up: \
             `shardloom messages {workload} --given-up` says why, and has them carried out again or removed"
        )
    });
    let missing = missing.iter().map(|workload| {
        format!("messages wait for {workload}, which is not deployed: they are delivered once it is")
    });
    given_up.chain(missing).collect()
}

async fn ask(server: &NodeServer, view: &View, node: NodeId) -> Vec<MessageTrouble> {
    if node == view.this_node {
        return own(server).await;
    }
    let Ok(request) = PeerRequest::MessageTroubles.encode() else { return Vec::new() };
    let deadline = Instant::now() + ANSWER_WAIT_MAX;
    let reply = server.fabric.request(node, Class::Control, request, deadline).await;
    match reply.map(|bytes| PeerReply::decode(&bytes)) {
        Ok(Ok(PeerReply::MessageTroubles(troubles))) => troubles,
        other => {
            tracing::debug!(%node, ?other, "a node did not tell how messages fare");
            Vec::new()
        }
    }
}

/// What this node sees on the shards that it serves.
pub async fn own(server: &NodeServer) -> Vec<MessageTrouble> {
    let view = server.fabric.view();
    let given_up = count_rows(server, &server.router.undelivered.given_up, GIVEN_UP);
    let missing = server.router.undelivered.missing();
    let missing = missing.into_iter().filter(|workload| !view.workloads.contains_key(workload));
    let missing = missing.map(|workload| MessageTrouble { workload, given_up: 0, is_missing: true });
    let given_up = given_up.into_iter().map(|(workload, given_up)| MessageTrouble {
        workload,
        given_up,
        is_missing: false,
    });
    given_up.chain(missing).collect()
}
