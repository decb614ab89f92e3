//! Revokes expired tokens. The leader does this by cluster time, so no node relies on its own clock. No node
//! accepts a token once its revocation is in effect.

use std::time::Duration;

use shardloom::access::{ClusterAction, Identity, check_access};
use shardloom_control::ControlCommand;
use shardloom_control::operations::EndToken;
use tokio::time::{MissedTickBehavior, interval};

use crate::server::NodeServer;

/// Interval between the leader's checks. A token can outlive its expiry by about this long.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Revokes expired tokens until the server stops.
pub(crate) async fn revoke(server: &NodeServer) {
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = server.cluster.view();
        let Some(now) = server.router.time.now().filter(|_| view.leader == Some(view.this_node)) else {
            continue;
        };
        let is_expired = |expires_at: Option<u64>| expires_at.is_some_and(|expires_at| expires_at <= now);
        for (name, token) in view.access.iter().filter(|(_, token)| is_expired(token.limits.ends_at_unix_ms))
        {
            let authorization =
                check_access(&Identity::Node(view.this_node), ClusterAction::ExpireToken, &view.access)
                    .expect("nodes may revoke expired tokens");
            let end = EndToken { name: name.to_owned(), since: token.since };
            match server
                .cluster
                .write_and_await_all_nodes(&authorization, ControlCommand::EndToken(end))
                .await
            {
                Ok(_) => tracing::info!(name, "revoked an expired token"),
                // The current leader retries on the next tick.
                Err(problem) => tracing::warn!(
                    name,
                    why = problem.detail,
                    "failed to revoke an expired token; will retry"
                ),
            }
        }
    }
}
