//! Requests and replies between the servers of two nodes.
//!
//! [`PeerRequest`] and [`PeerReply`] are the wire format. Senders use the typed requests in [`rpc`].

mod codec;
mod level_11;
pub mod rpc;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::{DiskId, NodeId, ShardId, Tail};
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder, StalledMove, TotalProgress,
};
use shardloom_sharding::protocol::node::LaggingNode;
use shardloom_sharding::requests::attempts::ClockReading;

use crate::admission::KeyLimit;
use crate::call::{Call, CallReply};
use crate::credentials::ClientCall;
use crate::digest::Digest;
use crate::live::{LiveReply, LiveRequest, ObjectName};
use crate::load::{LoadSummary, ShardReport, SummaryRequest};
use crate::messages::{
    BlockedMessages, DeliveryCall, ListedMessage, MessageAlert, MessageCall, MessagesRequest, SentStatus,
    SentStatusRequest,
};
use crate::objects::{
    ObjectCommand, ObjectEdit, ObjectRowsRequest, ObjectsRequest, RestoreCall, SizesRequest,
};
use crate::operation::ForwardedOperation;
use crate::placement::{ComparisonReport, ComparisonRequest};
use crate::reshard::{ReshardReply, ReshardRequest};
use crate::secret_keys::SecretKey;
use crate::shard_file::StateRow;
use crate::sql::{DatabasePart, ReadDatabase, SqlCall};
use crate::timers::{ListedTimer, TimerAlert, TimerCall, TimersRequest};
pub use crate::transfer::{ReadShard, RestoreRows, ShardPart, TransferError};
use crate::workload::WorkloadLimits;

/// The payload of a variant that is no longer sent. Variants are encoded by position, so its place must stay
/// occupied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retired {}

/// A request from one server to another. The variants without a comment are the operations of 0.2.0, which
/// [`PeerRequest::decode`] never returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    RetiredCall(Retired),
    /// Fetches a component, if the receiver has it.
    Component(Digest),
    /// Asks the receiver to fetch, compile and instantiate a component, and to report the result.
    TryOut(ComponentTrial),
    /// Waits until the receiver has applied the control log up to `index`.
    AwaitApplied {
        index: u64,
        /// The maximum time to wait.
        wait_ms: u32,
    },
    /// Fetches the load of the receiver's shards.
    Loads,
    /// Asks the leader to run the weigher now.
    Weigh,
    /// Lists the shards that the receiver serves.
    Serving,
    /// Fetches the next part of a shard's current state from its owner.
    ReadShard(ReadShard),
    RetiredRestoreShard(Retired),
    /// Fetches the tails of the receiver's logs of these shards.
    LogEnds(Vec<ShardId>),
    /// Runs a shard function on these keys.
    SampleShards {
        /// The shard function, which has passed its trial.
        function: Digest,
        keys: Vec<String>,
        shard_count: u32,
    },
    /// Fetches the size of the named workload's state on each shard that the receiver serves.
    StateSizes(String),
    /// Lists the shard functions that have recently failed on the receiver.
    FunctionAlarms,
    RetiredEraseState(Retired),
    /// Asks the leader to preview a plan.
    Plan(PreviewRequest),
    /// Asks the leader to execute a plan.
    Order(RebalanceOrder),
    /// Fetches per-version call statistics of a workload on the shards that the receiver serves.
    VersionCounts(String),
    /// Lists the problems that the receiver sees and that do not resolve by themselves.
    Healing,
    /// Removes the state that a workload stored before its deletion, on the shards that the receiver serves.
    DeleteState {
        /// The workload's name.
        name: String,
        /// The control-log index of the deletion.
        deleted: u64,
    },
    /// Writes rows of a backup to a shard, on its owner.
    RestoreRows(RestoreRows),
    /// Reads the receiver's wall clock.
    WallClock,
    /// Lists a workload's objects on the shards that the receiver serves.
    Objects(ObjectsRequest),
    /// Reads an object's rows on the shard's owner.
    ObjectRows(ObjectRowsRequest),
    EditObject(Box<ObjectEdit>),
    /// Informs the leader that this node cannot run the deployed workloads yet.
    Compiling(NodeId),
    Timer(Box<TimerCall>),
    /// Lists a workload's timers on the shards that the receiver serves.
    Timers(TimersRequest),
    /// Lists the timer problems that need an operator, on the shards that the receiver serves.
    TimerAlerts,
    Deliver(Box<DeliveryCall>),
    RetiredSend(Retired),
    Message(Box<MessageCall>),
    /// Lists the messages for a workload on the shards that the receiver serves.
    Messages(MessagesRequest),
    /// Fetches the status of a client's message from the shard's owner.
    SentStatus(SentStatusRequest),
    /// Lists the message problems that need an operator, on the shards that the receiver serves.
    MessageAlerts,
    /// Stores these encryption keys for secrets.
    StoreKeys(Vec<SecretKey>),
    /// Fetches these encryption keys, if the receiver has them.
    Keys(Vec<u64>),
    /// Reports the sender's usage of key limits.
    KeyUsage(Vec<KeyUsage>),
    ClientCall(Box<ClientCall>),
    ClientSend(Box<ClientCall>),
    /// Lists the receiver's outgoing messages that cannot be delivered.
    BlockedMessages,
    Erase(Call),
    Replace(Box<ObjectEdit>),
    /// Finds each workload's fullest shard among those that the receiver serves.
    FullestShards,
    /// Relays a call to a node that the sender cannot reach. Gets a call's reply.
    Relay(Box<RelayRequest>),
    /// A request about queries, feeds or sockets.
    Live(Box<LiveRequest>),
    /// Counts the calls of this group that are in flight on the receiver.
    CallsInFlight(KeyGroup),
    /// Reads the receiver's monotonic clock.
    Clock,
    /// Drops the failure lines and recent calls of these erased objects.
    ForgetObjects(Vec<ObjectName>),
    /// Runs a new shard function on the keys that these shards store.
    CompareFunction(Box<ComparisonRequest>),
    /// Like `Loads`, with reads and writes apart and with up to this many workloads per shard.
    LoadReports {
        workloads_max: u32,
    },
    /// Fetches the busiest workloads, shards and keys of the receiver.
    LoadSummary(SummaryRequest),
    /// Like `ObjectRows`, in descending order.
    ObjectRowsReverse(ObjectRowsRequest),
    /// Lists the deployed workloads that the receiver cannot run.
    MissingComponents,
    /// Asks the leader for the progress of all moves.
    MoveProgress,
    /// Lists the shards whose state is damaged on the receiver's disk.
    DamagedShards,
    Sql(Box<SqlCall>),
    /// Fetches the next part of an object's database from the shard's owner.
    ReadDatabase(ReadDatabase),
    RestoreObject(Box<RestoreCall>),
    /// Waits until the node has applied this control log entry, and has committed the writes that it accepted
    /// before. The reply lists the shards for which that holds.
    SettleWrites(u64),
    /// Fetches a random number that identifies a shard's contents at a log position.
    ContentTag {
        shard: ShardId,
        tail: Tail,
    },
    /// Opens a tunnel that carries one HTTP request to the admin API.
    AdminApi,
    AdminCall(Call),
    ObjectCommand(Box<(Call, ObjectCommand)>),
    /// Like `Objects`, with a size for each.
    ObjectSizes(SizesRequest),
    /// Lists the workloads whose history was recently cut short by a limit.
    HistoryLosses,
    /// Flushes the resident objects of a workload, or of all, and makes their calls wait for `close_ms`. A
    /// later request with the same ID replaces that time.
    Flush {
        id: u128,
        workload: Option<String>,
        close_ms: u32,
    },
    /// Like `VersionCounts`, with the counts of each method.
    MethodCounts(String),
    /// Runs an operation on the shard's owner. Gets a call's reply.
    Operation(Box<ForwardedOperation>),
    /// Runs a step of a reshard on the shards that the receiver serves.
    Reshard(Box<ReshardRequest>),
    /// Asks whether the receiver can write this many bytes without filling its disk.
    HasSpace(u64),
}

/// The reply to the corresponding [`PeerRequest`]. String errors are human-readable reasons.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PeerReply {
    Call(CallReply),
    /// The component's bytes, or `None` if the node does not have it.
    Component(Option<Bytes>),
    /// Whether the component is ready to run.
    TriedOut(Result<(), String>),
    /// The last applied control log index.
    Applied(u64),
    Loads(Vec<ShardLoad>),
    /// A summary of the new weights.
    Weighed(Result<WeightsSummary, String>),
    /// The node is not the leader. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// The request could not be decoded or served.
    Rejected(String),
    /// The shards that the node serves under a live lease.
    Serving(Vec<ShardId>),
    ReadShard(Result<ShardPart, TransferError>),
    RetiredRestoreShard(Retired),
    LogEnds(Result<LogEnds, TransferError>),
    /// Each key's shard, or `None` where the function failed. An error if the function could not be run.
    SampledShards(Result<Vec<Option<u32>>, String>),
    /// Bytes of keys and values on each shard that the node serves.
    StateSizes(Vec<(ShardId, u64)>),
    FunctionAlarms(Vec<FunctionAlarm>),
    RetiredErasedState(Retired),
    Plan(Result<Box<PlanPreview>, PlanRejection>),
    /// The plan that is being executed.
    Order(Result<AcceptedPlan, PlanRejection>),
    /// Statistics for each version that has had calls.
    VersionCounts(Vec<VersionCount>),
    Healing(HealingReport),
    /// The progress of the removal, or the reason why it stopped.
    DeletedState(Result<DeletionProgress, String>),
    /// Whether all rows were written.
    RestoredRows(Result<(), TransferError>),
    /// Unix time in milliseconds.
    WallClock(u64),
    Objects(Result<NodePage<String>, String>),
    /// The rows, with their keys within the object.
    ObjectRows(Result<Vec<StateRow>, TransferError>),
    Timers(Result<NodePage<ListedTimer>, String>),
    /// The workloads whose timers need attention.
    TimerAlerts(Vec<TimerAlert>),
    Messages(Result<NodePage<ListedMessage>, String>),
    SentStatus(Result<SentStatus, TransferError>),
    /// The workloads whose messages need attention.
    MessageAlerts(Vec<MessageAlert>),
    /// Whether the keys are stored on disk.
    StoredKeys(Result<(), String>),
    /// The requested keys that the node has.
    Keys(Vec<SecretKey>),
    /// An acknowledgement without content.
    Ack,
    BlockedMessages(Vec<BlockedMessages>),
    FullestShards(Vec<FullestShard>),
    Live(LiveReply),
    CallsInFlight(u32),
    Clock(ClockReading),
    ComparedFunction(Result<ComparisonReport, String>),
    LoadReports(Vec<ShardReport>),
    LoadSummary(LoadSummary),
    MissingComponents(MissingComponents),
    /// `None` if there are no moves, or the node is not the leader.
    MoveProgress(Option<TotalProgress>),
    /// The replying node and its shards.
    DamagedShards((NodeId, Vec<ShardId>)),
    ReadDatabase(Result<DatabasePart, TransferError>),
    ContentTag(Option<u64>),
    ObjectSizes(Result<NodePage<(String, u64)>, String>),
    HistoryLosses(Vec<String>),
    MethodCounts(Vec<(VersionCount, Vec<MethodCount>)>),
    Resharded(ReshardReply),
    HasSpace(bool),
}

/// The deployed workloads that one node cannot run, because it has not compiled one of their components.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingComponents {
    /// Whether the node has just started, and may not know all workloads yet.
    pub is_starting: bool,
    /// The number of workloads whose components are still being fetched or compiled for the first time.
    pub compiling: u32,
    /// The number of workloads with a component that failed to load.
    pub failed: u32,
    /// The first few of the failed workloads.
    pub failed_workloads: Vec<String>,
    /// The error of the first failed workload, truncated if long.
    pub error: String,
}

impl MissingComponents {
    /// Returns the number of workloads that the node cannot run.
    pub fn count(&self) -> u32 {
        self.compiling.saturating_add(self.failed)
    }
}

/// One node's part of a list of objects, timers or messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePage<T> {
    /// The first matching rows, in order.
    pub rows: Vec<T>,
    /// The shards that the node serves.
    pub shards: Vec<ShardId>,
}

/// The shard on which a workload stores the most, among one node's shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullestShard {
    pub workload: String,
    pub shard: ShardId,
    /// The size of the workload's state on the shard.
    pub bytes: u64,
    /// The workload's quota on the shard.
    pub bytes_max: u64,
}

/// A call to be relayed to a third node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayRequest {
    /// The shard's owner.
    pub to: NodeId,
    /// Whether it is sent separately from small calls.
    pub is_large: bool,
    /// The time until the caller's deadline.
    pub time_left_ms: u32,
    /// The encoded request for the owner.
    pub request: Bytes,
}

/// One node's usage of a key limit by one group of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsage {
    pub workload: String,
    pub limit: KeyLimit,
    /// The common prefix of the keys.
    pub group: String,
    /// Calls accepted since the last report for a rate limit, or calls in flight for a concurrency limit.
    pub calls: u32,
}

/// The keys that share one count of a key limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyGroup {
    /// The workload's name.
    pub workload: String,
    /// One of its `--key-limit`s.
    pub limit: KeyLimit,
    /// The common prefix of the keys.
    pub prefix: String,
}

/// A node's progress in removing deleted state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionProgress {
    /// The number of rows removed.
    pub rows: u64,
    /// Shards on which the removal is complete.
    pub shards: Vec<ShardId>,
}

/// The problems that one node sees and that do not resolve by themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingReport {
    /// On the leader: moves that were abandoned repeatedly.
    pub failing_moves: Vec<StalledMove>,
    /// On an owner: nodes whose replicas keep lagging.
    pub laggards: Vec<LaggingNode>,
}

/// Call statistics of one version of a workload on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionCount {
    pub version: u64,
    /// The activation of the workload since which calls are counted.
    pub activation: u64,
    /// The number of calls, including failed ones.
    pub calls: u64,
    /// The number of failed calls.
    pub errors: u64,
    /// The latency histogram: a count for each bucket.
    pub latencies: Vec<u64>,
}

/// The calls of one method of a version on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MethodCount {
    pub method: String,
    /// The number of calls, including failed ones.
    pub calls: u64,
    pub errors: u64,
}

/// One node's record of a shard function that failed for some keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionAlarm {
    pub workload: String,
    /// The number of calls that failed because of it.
    pub calls: u64,
    /// The last key for which it failed, truncated if long.
    pub key: String,
    /// The reason for that failure.
    pub reason: String,
    /// The time since that failure.
    pub seconds_ago: u32,
}

/// The tails of the shard logs on one disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnds {
    pub disk: DiskId,
    /// The last entry of each requested log.
    pub tails: Vec<(ShardId, Tail)>,
}

/// A component to try out before it is deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentTrial {
    pub component: Digest,
    /// The role that the component must implement.
    pub role: ComponentRole,
    /// The workload's name. Empty for a weigher.
    pub workload: String,
    /// The configuration that an instance would read.
    pub config: BTreeMap<String, String>,
    /// The limits that would apply to an instance.
    pub limits: WorkloadLimits,
}

/// The role of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ComponentRole {
    /// Handles calls.
    Handler,
    /// Maps keys to shards.
    ShardFunction,
    /// Computes shard weights.
    Weigher,
    /// Maps keys to pools. Needs format level 12.
    PoolFunction,
}

/// A shard's load across all workloads, smoothed over several seconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct ShardLoad {
    pub shard: ShardId,
    pub calls_per_second: f64,
    /// CPU time in milliseconds per second.
    pub busy_ms_per_second: f64,
    /// The number of calls currently queued.
    pub queue_depth: u32,
    /// Bytes of keys and values that all workloads store on the shard.
    pub state_bytes: u64,
}

/// A summary of shard weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightsSummary {
    /// The lightest shard's weight.
    pub min: u32,
    /// The heaviest shard's weight.
    pub max: u32,
    /// The sum of all weights.
    pub sum: u64,
}
