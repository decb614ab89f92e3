//! Handles requests from other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom::access::{AccessError, Identity};
use shardloom::calls::outcome::to_wire;
use shardloom::calls::router::{relays, streams};
use shardloom_api::calendar::now_unix_ms;
use shardloom_host as host;
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::operation::{ForwardedOperation, Operation, Trigger};
use shardloom_protocol::peer::rpc::WeighError;
use shardloom_protocol::peer::{PeerReply, PeerRequest, TransferError};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Tunnel;
use tokio::time::Instant;

use crate::admin::backup::{self, database_export, restore};
use crate::admin::components::missing;
use crate::admin::deploy::{comparison, sample_keys};
use crate::admin::objects::sizes;
use crate::admin::state::{deletion, usage};
use crate::admin::status::{serving, state_limit};
use crate::admin::{fence, reshard, weigh};
use crate::objects::{flush, history, inspect, live, messages, timers};
use crate::routes::peer_api;
use crate::server::NodeServer;

/// Maximum time that a peer may ask this node to wait for the control log.
const AWAIT_APPLIED_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeServer {
    /// Handles one request from a peer that the transport has authenticated.
    ///
    /// # Cancel safety
    /// A call that has started runs to completion even if the future is dropped. Everything else is
    /// cancelled.
    pub async fn handle_peer(&self, from: NodeId, bytes: Bytes) -> Bytes {
        let request = PeerRequest::decode(&bytes);
        let has_limit = request.as_ref().is_ok_and(|request| request.limit().is_some());
        let reply = match request {
            Ok(PeerRequest::Operation(forwarded)) => self.serve_operation(from, *forwarded).await,
            // A removed node reads the clock before it forwards a call.
            Ok(request) if request != PeerRequest::Clock && self.cluster.is_removed(from) => removed(from),
            Ok(PeerRequest::Relay(relay)) => {
                return Box::pin(relays::relay(&self.router.relays, &self.cluster, *relay)).await;
            }
            Ok(request) => Box::pin(self.serve_peer(from, request)).await,
            Err(error) => {
                tracing::warn!(%from, %error, "failed to decode peer request");
                PeerReply::Rejected(error.to_string())
            }
        };
        reply.encode_with_clock(has_limit.then(|| self.router.start_guard.now())).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to encode reply to peer");
            Bytes::new()
        })
    }

    /// Serves a byte stream that a peer has opened, for the admin API or for a call with streamed bodies.
    pub async fn handle_tunnel(self: Arc<Self>, peer: NodeId, mut tunnel: Tunnel) {
        let idle_max = Duration::from_millis(self.timings.body_idle_ms);
        let Some(request) = streams::read_request(&mut tunnel, idle_max).await else { return };
        if request == PeerRequest::AdminApi {
            Box::pin(peer_api::serve(self, tunnel, idle_max)).await;
        } else if let PeerRequest::Relay(relay) = request {
            // The owner would trust this node with the request.
            if !self.cluster.is_removed(peer) {
                streams::relay_stream(&self.router.relays, &self.cluster, *relay, tunnel).await;
            }
        } else if let PeerRequest::Operation(forwarded) = request
            && let ForwardedOperation { call, credentials, operation: Operation::Call } = *forwarded
        {
            let identity = self.client_identity(peer, credentials);
            streams::handle_stream(&self.router, call, identity, tunnel, idle_max).await;
        }
    }

    /// Returns the identity of a forwarded call's client. A removed node's claims are not trusted.
    fn client_identity(&self, peer: NodeId, credentials: Credentials) -> Identity {
        let is_trusted = credentials == Credentials::Nothing || !self.cluster.is_removed(peer);
        if is_trusted { Identity::Client(credentials) } else { Identity::ViaRemovedNode }
    }

    async fn serve_operation(&self, peer: NodeId, forwarded: ForwardedOperation) -> PeerReply {
        let ForwardedOperation { call, credentials, operation } = forwarded;
        let identity = match &operation {
            // Anyone may make calls, and one that a node forwards in its last seconds should be answered.
            Operation::Call | Operation::Send => self.client_identity(peer, credentials),
            // The node serves its clients until it learns of its removal. A query has no effect.
            Operation::Query(_) if self.cluster.is_removed(peer) => {
                return PeerReply::Call(to_wire(Err(AccessError::NodeRemoved.into())));
            }
            _ if self.cluster.is_removed(peer) => return removed(peer),
            _ if operation.traits().trigger == Trigger::Client => Identity::Client(credentials),
            _ => Identity::Node(peer),
        };
        PeerReply::Call(self.router.handle_forwarded(call, operation, identity, None).await)
    }

    /// Dispatches any request but an operation. Large futures are boxed, so that the others stay small.
    async fn serve_peer(&self, peer: NodeId, request: PeerRequest) -> PeerReply {
        match request {
            PeerRequest::Component(component) => {
                PeerReply::Component(Box::pin(self.component(component)).await)
            }
            PeerRequest::TryOut(trial) => {
                let result = Box::pin(self.guests.try_instantiate(&trial)).await;
                PeerReply::TriedOut(result.map_err(|error| error.to_string()))
            }
            PeerRequest::AwaitApplied { index, wait_ms } => {
                let wait = Duration::from_millis(wait_ms.into()).min(AWAIT_APPLIED_TIMEOUT);
                let view = self.cluster.view_when(|view| view.applied >= index, Instant::now() + wait).await;
                PeerReply::Applied(view.applied)
            }
            PeerRequest::SettleWrites(index) => {
                PeerReply::Serving(Box::pin(fence::settle_local(self, index)).await)
            }
            PeerRequest::Flush { id, workload, close_ms } => {
                Box::pin(flush::close_local(self, id, workload, Duration::from_millis(close_ms.into())))
                    .await;
                PeerReply::Ack
            }
            PeerRequest::ContentTag { shard, tail } => {
                PeerReply::ContentTag(self.content_tags.get(shard, tail))
            }
            PeerRequest::Serving => PeerReply::Serving(serving::local_shards(self)),
            PeerRequest::Loads => PeerReply::Loads(self.load_reporter(&self.cluster.view()).loads()),
            PeerRequest::LoadReports { workloads_max } => PeerReply::LoadReports(
                self.load_reporter(&self.cluster.view()).reports(workloads_max as usize),
            ),
            PeerRequest::LoadSummary(request) => {
                PeerReply::LoadSummary(self.load_reporter(&self.cluster.view()).summary(&request))
            }
            PeerRequest::Weigh => match Box::pin(weigh::run_local(self)).await {
                Ok(summary) => PeerReply::Weighed(Ok(summary)),
                Err(WeighError::Failed(reason)) => PeerReply::Weighed(Err(reason)),
                Err(WeighError::NotLeader(leader)) => PeerReply::NotLeader(leader),
            },
            PeerRequest::ReadShard(params) => {
                PeerReply::ReadShard(Box::pin(backup::read_local(self, params)).await)
            }
            PeerRequest::LogEnds(shards) => {
                let log_ends = self.cluster.log_ends(shards).await;
                PeerReply::LogEnds(log_ends.map_err(TransferError::Failed))
            }
            PeerRequest::SampleShards { function, keys, shard_count } => {
                let sampled_shards = sample_keys::sample_local(&self.guests, &function, keys, shard_count);
                PeerReply::SampledShards(Box::pin(sampled_shards).await)
            }
            PeerRequest::CompareFunction(request) => {
                PeerReply::ComparedFunction(Box::pin(comparison::compare_local(self, &request)).await)
            }
            PeerRequest::VersionCounts(name) => {
                PeerReply::VersionCounts(self.router.version_counts.read(&name))
            }
            PeerRequest::MethodCounts(name) => {
                PeerReply::MethodCounts(self.router.version_counts.read_with_methods(&name))
            }
            PeerRequest::StateSizes(name) => {
                PeerReply::StateSizes(Box::pin(usage::local_sizes(self, &name)).await)
            }
            PeerRequest::FunctionAlarms => {
                PeerReply::FunctionAlarms(self.router.failed_functions.alarms(&self.cluster.view()))
            }
            PeerRequest::RestoreRows(rows) => {
                PeerReply::RestoredRows(Box::pin(restore::write_rows_local(self, rows)).await)
            }
            PeerRequest::HasSpace(bytes) => PeerReply::HasSpace(self.cluster.has_space_for(bytes).await),
            PeerRequest::Reshard(request) => PeerReply::Resharded(reshard::serve(self, *request).await),
            PeerRequest::ReadDatabase(request) => {
                PeerReply::ReadDatabase(Box::pin(database_export::read_local(self, request)).await)
            }
            PeerRequest::ForgetObjects(objects) => {
                objects.iter().for_each(|object| self.router.records.forget(&object.workload, &object.key));
                PeerReply::Ack
            }
            PeerRequest::Live(request) => Box::pin(live::peers::serve(self, *request)).await,
            PeerRequest::FullestShards => PeerReply::FullestShards(state_limit::local_fullest(self)),
            PeerRequest::AdminApi => PeerReply::Rejected("this request needs a tunnel".into()),
            PeerRequest::ObjectSizes(request) => {
                PeerReply::ObjectSizes(Box::pin(sizes::local_page(self, &request)).await)
            }
            PeerRequest::HistoryLosses => PeerReply::HistoryLosses(history::local_losses(self)),
            PeerRequest::Messages(params) => {
                PeerReply::Messages(Box::pin(messages::listing::local_messages(self, &params)).await)
            }
            PeerRequest::SentStatus(params) => {
                PeerReply::SentStatus(Box::pin(messages::sent::local_status(self, &params)).await)
            }
            PeerRequest::MessageAlerts => {
                PeerReply::MessageAlerts(Box::pin(messages::warnings::local_alerts(self)).await)
            }
            PeerRequest::BlockedMessages => {
                PeerReply::BlockedMessages(messages::warnings::local_blocked(self))
            }
            PeerRequest::StoreKeys(keys) => {
                PeerReply::StoredKeys(Box::pin(self.guests.secrets().store(keys)).await)
            }
            PeerRequest::Keys(ids) => PeerReply::Keys(self.guests.secrets().keys().get_many(&ids)),
            PeerRequest::KeyUsage(usage) => {
                self.admission.limiter.apply_report(peer, usage, Instant::now().into_std());
                PeerReply::Ack
            }
            PeerRequest::CallsInFlight(group) => {
                PeerReply::CallsInFlight(self.admission.limiter.in_flight(group))
            }
            PeerRequest::Timers(params) => {
                PeerReply::Timers(Box::pin(timers::listing::local_timers(self, &params)).await)
            }
            PeerRequest::TimerAlerts => {
                PeerReply::TimerAlerts(Box::pin(timers::warnings::local_alerts(self)).await)
            }
            PeerRequest::Objects(params) => {
                PeerReply::Objects(Box::pin(inspect::local_objects(self, &params)).await)
            }
            PeerRequest::ObjectRows(params) => PeerReply::ObjectRows(
                Box::pin(inspect::local_rows(self, &params, inspect::RowOrder::Ascending)).await,
            ),
            PeerRequest::ObjectRowsReverse(params) => PeerReply::ObjectRows(
                Box::pin(inspect::local_rows(self, &params, inspect::RowOrder::Descending)).await,
            ),
            PeerRequest::Compiling(node) => {
                self.cluster.report_compiling(node);
                PeerReply::Applied(self.cluster.view().applied)
            }
            PeerRequest::MissingComponents => {
                PeerReply::MissingComponents(missing::local_report(self, &self.cluster.view()))
            }
            PeerRequest::MoveProgress => PeerReply::MoveProgress(self.cluster.total_progress()),
            PeerRequest::WallClock => PeerReply::WallClock(now_unix_ms()),
            PeerRequest::Clock => PeerReply::Clock(self.router.start_guard.now()),
            PeerRequest::DamagedShards => PeerReply::DamagedShards(self.cluster.damaged_shards()),
            PeerRequest::Healing => PeerReply::Healing(self.cluster.healing().await),
            PeerRequest::Plan(params) => {
                PeerReply::Plan(Box::pin(self.cluster.plan(params)).await.map(Box::new))
            }
            PeerRequest::Order(order) => PeerReply::Order(self.cluster.execute_plan(order).await),
            PeerRequest::DeleteState { name, deleted } => {
                PeerReply::DeletedState(Box::pin(deletion::remove_local(self, &name, deleted)).await)
            }
            _ => PeerReply::Rejected("unexpected request".into()),
        }
    }

    async fn component(&self, component: Digest) -> Option<Bytes> {
        match self.guests.host().component(&component).await {
            Ok(bytes) => Some(Bytes::from(bytes)),
            Err(host::LoadError::Unknown(_)) => None,
            Err(error) => {
                tracing::warn!(%component, %error, "failed to load a component requested by a peer");
                None
            }
        }
    }
}

fn removed(node: NodeId) -> PeerReply {
    PeerReply::Rejected(format!("node {node} was removed from the cluster"))
}
