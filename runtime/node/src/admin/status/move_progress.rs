//! Fetches the total progress of shard moves, which only the leader knows.

use std::time::Duration;

use shardloom::view::View;
use shardloom_api::moves::MoveProgress;
use shardloom_protocol::peer::rpc;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Timeout for the leader's reply. `status` omits the progress if it does not arrive in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns `None` if no shard is moving, or the leader cannot be asked.
pub async fn fetch(server: &NodeServer, view: &View) -> Option<MoveProgress> {
    let leader = view.leader.filter(|_| view.moves.in_flight > 0 || view.moves.waiting > 0)?;
    let progress = if leader == view.this_node {
        server.cluster.total_progress()?
    } else {
        let deadline = Instant::now() + REPLY_TIMEOUT;
        server.cluster.rpc(leader, TrafficClass::Control, rpc::MoveProgress, deadline).await.ok()??
    };
    Some(MoveProgress {
        bytes_copied: progress.bytes_copied,
        bytes_left: progress.bytes_left,
        shards_left: progress.shards_left,
        bytes_per_second: progress.bytes_per_second,
        seconds_left: progress.time_left().map(|time_left| time_left.as_secs()),
    })
}
