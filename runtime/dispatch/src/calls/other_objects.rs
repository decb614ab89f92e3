//! Connects a guest to the objects that it queries, and to the subscribers of its ephemeral events.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use shardloom_control::level::LARGE_MESSAGES;
use shardloom_host::{GuestQuery, GuestQueryError, ObjectGateway};
use shardloom_objects::feed;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::live::{EphemeralEvent, FeedEvent, FeedNotification, FrameRecipients, ObjectName};
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::protocol::rules::AllRules;
use tokio::sync::oneshot;

use super::follow_up::queries::QueryQueue;
use super::follow_up::subscriptions::{CommitBarrier, Subscriptions};
use crate::cluster::ClusterClient;
use crate::cluster::workload_state::WorkloadState;

/// The outlet for the queries and ephemeral events of one workload version.
pub struct GuestEgress {
    pub cluster: Arc<ClusterClient>,
    pub queries: Arc<QueryQueue>,
    pub subscriptions: Arc<Subscriptions>,
    /// The version's grants.
    pub grants: Vec<Grant>,
}

impl ObjectGateway for GuestEgress {
    fn supports_large_messages(&self) -> bool {
        self.cluster.view().format_level >= LARGE_MESSAGES
    }

    fn query(&self, query: GuestQuery) -> BoxFuture<'static, Result<Vec<u8>, GuestQueryError>> {
        let (from, to) = (&query.from.workload, &query.to.workload);
        if from != to && !self.grants.iter().any(|grant| grant.allows_queries(to)) {
            let message = format!(
                "{from} is not allowed to query {to:?}: check the name, or deploy it with --grant ask:{to}"
            );
            return std::future::ready(Err(GuestQueryError::NotAllowed(message))).boxed();
        }
        let (sender, (reply, reply_receiver)) = (self.queries.sender.clone(), oneshot::channel());
        async move {
            let _ = sender.send((query, reply)).await;
            reply_receiver
                .await
                .unwrap_or_else(|_| Err(GuestQueryError::Failed("the node is shutting down".into())))
        }
        .boxed()
    }

    fn send_ephemeral(
        &self,
        shard: ShardId,
        epoch: Epoch,
        object: ObjectName,
        event: FeedEvent,
        sockets: Option<FrameRecipients>,
    ) {
        if self.subscriptions.subscribed_nodes(&object).is_empty() {
            return;
        }
        let Some(state) = self.cluster.state(shard, epoch) else { return };
        let rows = WorkloadState::new(Arc::clone(&state), object.workload.as_str().into());
        let Ok(Some(feed_head)) = feed::head(&rows, &object.key) else { return };
        let gate_position = feed::ephemeral_event_gate(AllRules, state.last_write_position());
        let commit =
            CommitBarrier { shard_epoch: (shard, epoch), upto: gate_position, committed: state.committed() };
        let event = EphemeralEvent { after: feed_head, event };
        let notification = match sockets {
            Some(sockets) => FeedNotification::EphemeralFrame(sockets, event),
            None => FeedNotification::Hint(event),
        };
        self.subscriptions.notify(object, notification, commit);
    }
}
