//! Typed peer requests. Each type here declares its reply, so that a sender never matches on [`PeerReply`].
//!
//! Requests that carry a call are not listed. They all get a [`PeerReply::Call`], and the call router sends
//! them itself because it also needs the owner's clock.

use bytes::Bytes;
use shardloom_sharding::ids::{NodeId, ShardId, Tail};
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder, TotalProgress,
};
use shardloom_sharding::requests::attempts::ClockReading;

use super::{
    ComponentTrial, DeletionProgress, FullestShard, FunctionAlarm, HealingReport, KeyGroup, NodePage,
    PeerReply, PeerRequest, ShardLoad, ShardPart, TransferError, VersionCount, WeightsSummary,
};
use crate::digest::Digest;
use crate::live::{
    FeedBacklog, FeedNotification, FeedSubscription, LiveReply, LiveRequest, ObjectName, SocketId,
};
use crate::messages::{self, ListedMessage, MessageAlert, MessagesRequest, SentStatusRequest};
use crate::objects::{ObjectRowsRequest, ObjectsRequest, SizesRequest};
use crate::placement::{ComparisonReport, ComparisonRequest};
use crate::reshard::{ReshardReply, ReshardRequest};
use crate::secret_keys::SecretKey;
use crate::shard_file::StateRow;
use crate::timers::{ListedTimer, TimerAlert, TimersRequest};
use crate::{load, sql};

/// A peer request with a known reply type.
pub trait Rpc {
    type Reply;

    fn into_request(self) -> PeerRequest;

    /// Extracts this request's reply. Any other reply, such as [`PeerReply::Rejected`], is the error.
    fn extract_reply(reply: PeerReply) -> Result<Self::Reply, Box<PeerReply>>;
}

/// Implements [`Rpc`], given the conversion of the request and the patterns of its replies.
macro_rules! impl_rpc {
    ($name:ident -> $reply:ty, $fields:pat => $request:expr, $($pattern:pat => $value:expr),+) => {
        impl Rpc for $name {
            type Reply = $reply;

            fn into_request(self) -> PeerRequest {
                let $fields = self;
                $request
            }

            fn extract_reply(reply: PeerReply) -> Result<$reply, Box<PeerReply>> {
                match reply {
                    $($pattern => Ok($value),)+
                    other => Err(Box::new(other)),
                }
            }
        }
    };
}

/// For each row `request variant => reply variant`, defines an [`Rpc`] with the name and fields of the
/// request variant.
macro_rules! rpcs {
    ($($name:ident $(($payload:ty))? $({ $($fields:tt)* })? => $variant:ident $(($reply:ty))?;)*) => {
        $(rpcs!(@request $name [$(($payload))? $({ $($fields)* })?] $variant $($reply)?);)*
    };
    (@request $name:ident [] $($reply:tt)*) => {
        #[doc = concat!("See [`PeerRequest::", stringify!($name), "`].")]
        pub struct $name;
        rpcs!(@reply $name, $name => PeerRequest::$name, $($reply)*);
    };
    (@request $name:ident [($payload:ty)] $($reply:tt)*) => {
        #[doc = concat!("See [`PeerRequest::", stringify!($name), "`].")]
        pub struct $name(pub $payload);
        rpcs!(@reply $name, $name(payload) => PeerRequest::$name(payload), $($reply)*);
    };
    (@request $name:ident [{ $($field:ident: $type:ty),+ }] $($reply:tt)*) => {
        #[doc = concat!("See [`PeerRequest::", stringify!($name), "`].")]
        pub struct $name { $(pub $field: $type),+ }
        rpcs!(@reply $name, $name { $($field),+ } => PeerRequest::$name { $($field),+ }, $($reply)*);
    };
    (@reply $name:ident, $fields:pat => $request:expr, Ack) => {
        impl_rpc!($name -> (), $fields => $request, PeerReply::Ack => ());
    };
    (@reply $name:ident, $fields:pat => $request:expr, $variant:ident $reply:ty) => {
        impl_rpc!($name -> $reply, $fields => $request, PeerReply::$variant(value) => value);
    };
}

rpcs! {
    // Cluster
    AwaitApplied { index: u64, wait_ms: u32 } => Applied(u64);
    Compiling(NodeId) => Applied(u64);
    WallClock => WallClock(u64);
    Clock => Clock(ClockReading);
    Plan(PreviewRequest) => Plan(Result<Box<PlanPreview>, PlanRejection>);
    Order(RebalanceOrder) => Order(Result<AcceptedPlan, PlanRejection>);
    LogEnds(Vec<ShardId>) => LogEnds(Result<super::LogEnds, TransferError>);

    // Deploys and secrets
    Component(Digest) => Component(Option<Bytes>);
    TryOut(ComponentTrial) => TriedOut(Result<(), String>);
    SampleShards { function: Digest, keys: Vec<String>, shard_count: u32 }
        => SampledShards(Result<Vec<Option<u32>>, String>);
    CompareFunction(Box<ComparisonRequest>) => ComparedFunction(Result<ComparisonReport, String>);
    StoreKeys(Vec<SecretKey>) => StoredKeys(Result<(), String>);
    Keys(Vec<u64>) => Keys(Vec<SecretKey>);

    // Key limits
    KeyUsage(Vec<super::KeyUsage>) => Ack;
    CallsInFlight(KeyGroup) => CallsInFlight(u32);

    // Status
    Serving => Serving(Vec<ShardId>);
    Flush { id: u128, workload: Option<String>, close_ms: u32 } => Ack;
    SettleWrites(u64) => Serving(Vec<ShardId>);
    ContentTag { shard: ShardId, tail: Tail } => ContentTag(Option<u64>);
    Loads => Loads(Vec<ShardLoad>);
    LoadReports { workloads_max: u32 } => LoadReports(Vec<load::ShardReport>);
    LoadSummary(load::SummaryRequest) => LoadSummary(load::LoadSummary);
    MissingComponents => MissingComponents(super::MissingComponents);
    MoveProgress => MoveProgress(Option<TotalProgress>);
    DamagedShards => DamagedShards((NodeId, Vec<ShardId>));
    Healing => Healing(HealingReport);
    FunctionAlarms => FunctionAlarms(Vec<FunctionAlarm>);
    FullestShards => FullestShards(Vec<FullestShard>);
    VersionCounts(String) => VersionCounts(Vec<VersionCount>);
    MethodCounts(String) => MethodCounts(Vec<(VersionCount, Vec<super::MethodCount>)>);
    TimerAlerts => TimerAlerts(Vec<TimerAlert>);
    MessageAlerts => MessageAlerts(Vec<MessageAlert>);
    BlockedMessages => BlockedMessages(Vec<messages::BlockedMessages>);

    // Workload state and backups
    StateSizes(String) => StateSizes(Vec<(ShardId, u64)>);
    DeleteState { name: String, deleted: u64 } => DeletedState(Result<DeletionProgress, String>);
    ReadShard(super::ReadShard) => ReadShard(Result<ShardPart, TransferError>);
    RestoreRows(super::RestoreRows) => RestoredRows(Result<(), TransferError>);
    Reshard(Box<ReshardRequest>) => Resharded(ReshardReply);
    HasSpace(u64) => HasSpace(bool);

    // Objects, timers and messages
    Objects(ObjectsRequest) => Objects(Result<NodePage<String>, String>);
    ObjectRows(ObjectRowsRequest) => ObjectRows(Result<Vec<StateRow>, TransferError>);
    ObjectRowsReverse(ObjectRowsRequest) => ObjectRows(Result<Vec<StateRow>, TransferError>);
    ReadDatabase(sql::ReadDatabase) => ReadDatabase(Result<sql::DatabasePart, TransferError>);
    ObjectSizes(SizesRequest) => ObjectSizes(Result<NodePage<(String, u64)>, String>);
    HistoryLosses => HistoryLosses(Vec<String>);
    ForgetObjects(Vec<ObjectName>) => Ack;
    Timers(TimersRequest) => Timers(Result<NodePage<ListedTimer>, String>);
    Messages(MessagesRequest) => Messages(Result<NodePage<ListedMessage>, String>);
    SentStatus(SentStatusRequest) => SentStatus(Result<messages::SentStatus, TransferError>);
}

/// See [`PeerRequest::Weigh`].
pub struct Weigh;

/// The reason why a node produced no weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WeighError {
    /// The node is not the leader. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// Contains a human-readable reason.
    Failed(String),
}

impl_rpc!(
    Weigh -> Result<WeightsSummary, WeighError>,
    Weigh => PeerRequest::Weigh,
    PeerReply::Weighed(result) => result.map_err(WeighError::Failed),
    PeerReply::NotLeader(leader) => Err(WeighError::NotLeader(leader))
);

/// See [`LiveRequest::Follow`].
pub struct Follow(pub NodeId, pub Vec<FeedSubscription>);

impl_rpc!(
    Follow -> Vec<Option<FeedBacklog>>,
    Follow(node, cursors) => PeerRequest::Live(Box::new(LiveRequest::Follow(node, cursors))),
    PeerReply::Live(LiveReply::Follow(backlogs)) => backlogs
);

/// See [`LiveRequest::News`].
pub struct FeedNotifications(pub Vec<(ObjectName, FeedNotification)>);

impl_rpc!(
    FeedNotifications -> (),
    FeedNotifications(notifications) => PeerRequest::Live(Box::new(LiveRequest::News(notifications))),
    PeerReply::Ack => ()
);

/// See [`LiveRequest::Sockets`].
pub struct Sockets(pub Vec<SocketId>);

impl_rpc!(
    Sockets -> Vec<SocketId>,
    Sockets(sockets) => PeerRequest::Live(Box::new(LiveRequest::Sockets(sockets))),
    PeerReply::Live(LiveReply::Sockets(closed)) => closed
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_request_with_reply() {
        let request = AwaitApplied { index: 7, wait_ms: 9 }.into_request();
        assert_eq!(request, PeerRequest::AwaitApplied { index: 7, wait_ms: 9 });
        assert_eq!(AwaitApplied::extract_reply(PeerReply::Applied(8)), Ok(8));
        for other in [PeerReply::WallClock(8), PeerReply::Rejected("removed".into())] {
            assert_eq!(AwaitApplied::extract_reply(other.clone()), Err(Box::new(other)));
        }
    }
}
