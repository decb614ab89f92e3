//! The host-side state of a handler instance, and the imports that need only that state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use shardloom_objects::StateError;
use shardloom_objects::queries::InvocationKind;
use shardloom_objects::transaction::Transaction;
use shardloom_protocol::environment::Names;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use wasmtime_wasi::{WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtxView, WasiHttpView};
use wit::shardloom::shard::shard_info;
use wit::wasi::config::store as config;
use wit::wasi::logging::logging;

use crate::bindings::placement::shardloom::shard::placement;
use crate::bindings::shard_handler as wit;
use crate::buckets::Buckets;
use crate::call::Request;
use crate::call_trace::{CallTrace, SpanSink};
use crate::clock::Clock;
use crate::cpu_time::TimeLimiter;
use crate::event_host::EventHost;
use crate::gateway::ObjectGateway;
use crate::gateway_request::GatewayRequest;
use crate::limiter::StoreLimiter;
use crate::limits::Limits;
use crate::logs::{InstanceLog, LogLevel};
use crate::outgoing::{HttpHooks, OutgoingHttp};
use crate::placement::{Placement, PlacementSource};
use crate::recipients::Recipients;
use crate::sql::Database;
use crate::stop::StopReason;
use crate::transaction_slot::TransactionSlot;
use crate::wasi::WasiState;

/// The shard, node and workload that an instance runs for. The guest reads this through `shard-info` and
/// `placement`.
#[derive(Debug, Clone)]
pub struct InstanceInfo {
    /// The shard that the instance serves, numbered within its pool.
    pub shard: ShardId,
    /// The number of shards that the workload uses in that pool.
    pub shard_count: u32,
    /// The epoch under which the node owns the shard.
    pub epoch: Epoch,
    pub node: NodeId,
    /// The workload's full name. The guest sees it without its environment.
    pub workload: Arc<str>,
    pub version: u64,
    pub placement: PlacementSource,
}

/// The data in a workload's wasmtime store.
pub(crate) struct Guest {
    pub(crate) info: InstanceInfo,
    pub(crate) config: Arc<BTreeMap<String, String>>,
    pub(crate) log: InstanceLog,
    pub(crate) limiter: StoreLimiter,
    pub(crate) time_limiter: TimeLimiter,
    /// The transaction of the current call.
    pub(crate) transaction: TransactionSlot,
    pub(crate) buckets: Buckets,
    /// The SQL state, if the component imports `sql`.
    pub(crate) database: Option<Database>,
    /// The key of the current call. The guest can access this key's timers.
    pub(crate) key: String,
    /// Whether the current call is a query.
    pub(crate) purpose: InvocationKind,
    /// The destination of queries and ephemeral events.
    pub(crate) gateway: Option<Arc<dyn ObjectGateway>>,
    /// The clock for timer due times.
    pub(crate) clock: Clock,
    /// The workloads that the guest may send messages to.
    pub(crate) recipients: Recipients,
    /// Whether a send or query in the current call failed with a transient error.
    pub(crate) saw_transient_error: bool,
    /// Whether the current call has discarded its changes.
    pub(crate) has_discarded: bool,
    /// Set while a gateway serves a request.
    pub(crate) gateway_request: Option<GatewayRequest>,
    /// Set if the instance belongs to a Durable Object.
    pub(crate) event_host: Option<Arc<dyn EventHost>>,
    pub(crate) spans: SpanSink,
    pub(crate) trace: CallTrace,
    /// The WASI state, created on first use. Most guests never use it.
    pub(crate) wasi: Option<Box<WasiState>>,
    pub(crate) limits: Limits,
    /// The sender of outgoing HTTP requests.
    pub(crate) outgoing: Option<Arc<dyn OutgoingHttp>>,
}

impl Guest {
    pub(crate) fn names(&self) -> Names<'_> {
        Names::new(&self.info.workload, &self.recipients.links)
    }

    /// Returns the full name of a workload that the guest has named, or the reason for the refusal. Every
    /// import that takes a workload must use this, because the node knows only full names.
    pub(crate) fn resolve(&self, name: String) -> Result<String, String> {
        let full_name = self.names().resolve(&name).map_err(|error| error.to_string())?;
        let translated = (full_name != name).then(|| full_name.into_owned());
        Ok(translated.unwrap_or(name))
    }

    /// Resets the per-call state and opens the call's transaction.
    pub(crate) fn start_call(&mut self, request: &Request, transaction: Transaction) {
        self.transaction.open(transaction);
        self.buckets.start_call();
        self.log.start_call();
        self.key.clear();
        self.key.push_str(&request.key);
        self.purpose = request.purpose;
        (self.saw_transient_error, self.has_discarded) = (false, false);
        if let Some(wasi) = &mut self.wasi {
            wasi.start_call();
        }
    }

    /// Ends the call's use of its SQL database, if it has one.
    pub(crate) fn detach_database(&mut self) {
        if let Some(database) = &mut self.database {
            database.detach();
        }
    }

    /// Returns the WASI state, creating it if necessary.
    pub(crate) fn wasi(&mut self) -> &mut WasiState {
        let Guest { wasi, config, log, limits, outgoing, clock, transaction, .. } = self;
        let hooks = || HttpHooks::new(outgoing.clone(), transaction.is_stateless());
        let create = || WasiState::new(config, log, limits, clock.clone(), hooks());
        wasi.get_or_insert_with(|| Box::new(create()))
    }

    /// Classifies the error that stopped this guest. A limit that was hit before the error takes precedence.
    pub(crate) fn stop_reason(&self, error: &wasmtime::Error, stack_bytes: u64) -> StopReason {
        if let Some(kind) = self.time_limiter.expired() {
            return StopReason::Timeout(kind);
        }
        if let Some(error) = error.downcast_ref::<StateError>() {
            return StopReason::Host(format!("the shard's state cannot be read: {error}"));
        }
        match (StopReason::from_error(error, stack_bytes), self.limiter.hit()) {
            // If a guest traps after a denied allocation, report the memory limit as the cause.
            (StopReason::Trap(_) | StopReason::Host(_), Some(hit)) => StopReason::Limit(hit),
            (reason, _) => reason,
        }
    }
}

impl WasiView for Guest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.wasi().ctx()
    }
}

impl WasiHttpView for Guest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        let invocation_kind = self.purpose;
        self.wasi().http(invocation_kind)
    }
}

impl shard_info::Host for Guest {
    fn current(&mut self) -> shard_info::Place {
        let info = &self.info;
        shard_info::Place {
            shard: info.shard.0,
            shard_count: info.shard_count,
            epoch: info.epoch.0,
            node: info.node.to_string(),
            workload: self.names().own_name().to_owned(),
            version: info.version,
        }
    }
}

impl placement::Host for Guest {
    fn current(&mut self) -> placement::Location {
        let Placement { pool, zone, labels } = self.info.placement.current();
        placement::Location { pool, zone, labels: labels.into_iter().collect() }
    }
}

impl logging::Host for Guest {
    fn log(&mut self, level: logging::Level, context: String, message: String) {
        let level = match level {
            logging::Level::Trace => LogLevel::Trace,
            logging::Level::Debug => LogLevel::Debug,
            logging::Level::Info => LogLevel::Info,
            logging::Level::Warn => LogLevel::Warn,
            logging::Level::Error => LogLevel::Error,
            logging::Level::Critical => LogLevel::Critical,
        };
        self.log.write(Instant::now(), level, &context, &message);
    }
}

impl config::Host for Guest {
    fn get(&mut self, key: String) -> Result<Option<String>, config::Error> {
        Ok(self.config.get(&key).cloned())
    }

    fn get_all(&mut self) -> Result<Vec<(String, String)>, config::Error> {
        Ok(self.config.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}
