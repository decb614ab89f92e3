//! A warm instance of a workload, which runs one call at a time.

mod gateway;
mod streamed;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use shardloom_objects::StateView;
use shardloom_objects::limits::WriteLimits;
use shardloom_objects::queries::InvocationKind;
use shardloom_objects::transaction::Transaction;
use shardloom_protocol::digest::Digest;
use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Store};

use crate::async_handler::checkpoint::Checkpoint;
use crate::async_handler::{AsyncHandlerExports, AsyncHandlerPre, HandleResult};
use crate::background;
use crate::bindings::shard_handler as wit;
use crate::buckets::Buckets;
use crate::call::{CallError, CallOutput, Failure, GuestOutcome, Reply, ReplyLimits, Request};
use crate::call_trace::{CallTrace, SpanSink};
use crate::clock::Clock;
use crate::cpu_time::TimeLimiter;
use crate::event_host::EventHost;
use crate::gateway::ObjectGateway;
use crate::guest::{Guest, InstanceInfo};
use crate::http::{HttpExports, HttpPre};
use crate::imports::link;
use crate::limiter::{CallLimits, StoreLimiter};
use crate::limits::Limits;
use crate::logs::{ErrorTail, InstanceLog, SharedLog};
use crate::missing_imports;
use crate::outgoing::OutgoingHttp;
use crate::recipients::Recipients;
use crate::slots::{InstanceSlot, instances_max};
use crate::sql::{Database, SqlEngine};
use crate::stop::{GuestTrap, LimitHit, StopReason, TimeoutKind};
use crate::ticker::Ticker;
use crate::transaction_slot::{TransactionSlot, into_output};
use crate::world::World;

/// Extra bytes that a guest may pass to the host at once, beyond a reply or a batch of writes, to cover
/// lengths and pointers.
const HOSTCALL_SLACK_BYTES: u64 = 64 << 10;

/// The timeout for a guest's start code, including time spent waiting. Start code has nothing useful to wait
/// for.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A workload's component that is compiled, checked and linked. Cheap to clone.
#[derive(Clone)]
pub struct PreparedHandler {
    digest: Digest,
    pre: HandlerPre,
    engine: Engine,
    ticker: Arc<Ticker>,
    stack_bytes: u64,
    /// SQLite, if the component imports `sql`.
    pub(crate) sql: Option<SqlEngine>,
}

#[derive(Clone)]
enum HandlerPre {
    Shard(wit::ShardHandlerKeyvaluePre<Guest>),
    AsyncShard(AsyncHandlerPre),
    Http(HttpPre),
}

enum HandlerExports {
    Shard(wit::ShardHandlerKeyvalue),
    AsyncShard(AsyncHandlerExports),
    Http(HttpExports),
}

/// The environment that an instance runs in.
#[derive(Clone)]
pub struct InstanceContext {
    pub info: InstanceInfo,
    /// The values that the guest reads through `wasi:config`.
    pub config: Arc<BTreeMap<String, String>>,
    pub log: SharedLog,
    /// The sender of outgoing HTTP requests. If `None`, all requests are denied.
    pub outgoing: Option<Arc<dyn OutgoingHttp>>,
    /// The clock for timer due times.
    pub clock: Clock,
    /// The workloads that the guest may send messages to.
    pub recipients: Recipients,
    /// The destination of queries and ephemeral events. If `None`, queries fail and events are dropped.
    pub gateway: Option<Arc<dyn ObjectGateway>>,
    pub spans: SpanSink,
    /// Whether the guest traps when it uses state. Such guests share half of the guest memory.
    pub is_stateless: bool,
}

/// The reason why instantiation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InstantiateError {
    /// The component's initial resources exceed a limit.
    #[error("the guest exceeded a limit during startup: {0}")]
    Limit(LimitHit),
    /// The start code trapped.
    #[error("the guest trapped during startup: {}", .0.reason)]
    Trap(GuestTrap),
    /// The start code ran too long.
    #[error("the guest timed out during startup: {0}")]
    Timeout(TimeoutKind),
    /// The host ran out of instances, tables, handles or memory.
    #[error("cannot instantiate the component: {0}")]
    Host(String),
}

/// One warm instance of a handler, for one shard.
pub struct HandlerInstance {
    _slot: InstanceSlot,
    store: Store<Guest>,
    exports: HandlerExports,
    ticker: Arc<Ticker>,
    reply_limits: ReplyLimits,
    write_limits: WriteLimits,
    /// The memory above which the instance needs recycling.
    recycle_bytes: u64,
    stack_bytes: u64,
    dead: bool,
}

impl PreparedHandler {
    /// Links a component. Fails if its types do not match the world.
    pub(crate) fn new(
        digest: Digest,
        world: World,
        engine: &Engine,
        component: &Component,
        ticker: Arc<Ticker>,
        stack_bytes: u64,
    ) -> wasmtime::Result<PreparedHandler> {
        let mut linker = Linker::new(engine);
        let component_type = component.component_type();
        link(&mut linker, component_type.imports(engine).map(|(name, _)| name))?;
        missing_imports::link(world, &mut linker, component, engine)?;
        let instance_pre = linker.instantiate_pre(component)?;
        let pre = match world {
            World::HttpHandler => HandlerPre::Http(HttpPre::new(instance_pre)?),
            _ => match AsyncHandlerPre::new(&instance_pre)? {
                Some(pre) => HandlerPre::AsyncShard(pre),
                None => HandlerPre::Shard(wit::ShardHandlerKeyvaluePre::new(instance_pre)?),
            },
        };
        Ok(PreparedHandler { digest, pre, engine: engine.clone(), ticker, stack_bytes, sql: None })
    }

    /// Returns whether this is an HTTP component.
    pub fn is_http(&self) -> bool {
        matches!(self.pre, HandlerPre::Http(_))
    }

    /// Returns whether this is a shard handler that exports `async-handler`.
    pub fn is_async(&self) -> bool {
        matches!(self.pre, HandlerPre::AsyncShard(_))
    }

    pub fn digest(&self) -> &Digest {
        &self.digest
    }
}

impl HandlerInstance {
    /// Creates an instance and runs its start code within `limits`.
    ///
    /// # Cancel safety
    /// Dropping the future drops the instance.
    pub async fn instantiate(
        handler: &PreparedHandler,
        limits: &Limits,
        context: InstanceContext,
    ) -> Result<HandlerInstance, InstantiateError> {
        crate::memory::make_room(context.is_stateless).await;
        let slot = InstanceSlot::try_acquire().ok_or_else(|| {
            InstantiateError::Host(format!(
                "this process has reached its limit of {} instances",
                instances_max()
            ))
        })?;
        let InstanceContext { info, config, log, outgoing, clock, recipients, gateway, spans, is_stateless } =
            context;
        let mut time_limiter = TimeLimiter::new(Duration::from_millis(limits.deadline_ms.into()));
        time_limiter.workload = Some(Arc::clone(&info.workload));
        let guest = Guest {
            info,
            config,
            log: InstanceLog::new(log),
            limiter: if is_stateless { StoreLimiter::stateless(limits) } else { StoreLimiter::new(limits) },
            time_limiter,
            transaction: TransactionSlot::new(is_stateless),
            buckets: Buckets::new(limits),
            database: handler.sql.clone().map(Database::new),
            key: String::new(),
            purpose: InvocationKind::Call,
            gateway,
            clock,
            recipients,
            saw_transient_error: false,
            has_discarded: false,
            gateway_request: None,
            event_host: None,
            spans,
            trace: CallTrace::default(),
            wasi: None,
            limits: limits.clone(),
            outgoing,
        };
        let mut store = Store::new(&handler.engine, guest);
        store.limiter(|guest| &mut guest.limiter);
        store.epoch_deadline_callback(|mut store| {
            let guest = store.data_mut();
            guest.transaction.tick(&mut guest.time_limiter, 0)
        });
        let reply_limits = ReplyLimits::new(limits);
        let reply_bytes = limits.reply_bytes + u64::from(limits.reply_header_bytes);
        let hostcall_bytes =
            reply_bytes.max(limits.batch_bytes).max(limits.event_bytes.into()) + HOSTCALL_SLACK_BYTES;
        CallLimits {
            hostcall_bytes: usize::try_from(hostcall_bytes).unwrap_or(usize::MAX),
            handles: limits.handles as usize,
        }
        .apply(&mut store);

        let _ticking = handler.ticker.keep_ticking();
        let clock = store.data_mut().time_limiter.start(None);
        store.set_epoch_deadline(1);
        let instantiation = async {
            match &handler.pre {
                HandlerPre::Shard(pre) => pre.instantiate_async(&mut store).await.map(HandlerExports::Shard),
                HandlerPre::AsyncShard(pre) => {
                    pre.instantiate(&mut store).await.map(HandlerExports::AsyncShard)
                }
                HandlerPre::Http(pre) => pre.instantiate(&mut store).await.map(HandlerExports::Http),
            }
        };
        let Ok(instantiation) = tokio::time::timeout(START_TIMEOUT, clock.measure(instantiation)).await
        else {
            return Err(InstantiateError::Timeout(TimeoutKind::Deadline));
        };
        let initial_bytes = store.data().limiter.memory_bytes();
        match instantiation {
            Ok(exports) => Ok(HandlerInstance {
                _slot: slot,
                recycle_bytes: initial_bytes + limits.memory_bytes.saturating_sub(initial_bytes) / 4 * 3,
                store,
                exports,
                ticker: Arc::clone(&handler.ticker),
                reply_limits,
                write_limits: limits.write_limits(),
                stack_bytes: handler.stack_bytes,
                dead: false,
            }),
            Err(error) => Err(match store.data().stop_reason(&error, handler.stack_bytes) {
                StopReason::Timeout(kind) => InstantiateError::Timeout(kind),
                StopReason::Limit(hit) => InstantiateError::Limit(hit),
                StopReason::Trap(trap) => InstantiateError::Trap(trap),
                StopReason::Host(text) => InstantiateError::Host(text),
            }),
        }
    }

    /// Runs one call against `state`. The guest runs on its own fiber and yields the thread on every tick.
    ///
    /// Returns the result together with the writes to commit.
    ///
    /// # Cancel safety
    /// Dropping the future unwinds the guest and leaves the instance dead.
    pub async fn call(
        &mut self,
        request: Request,
        deadline: Instant,
        state: Arc<dyn StateView>,
    ) -> CallOutput {
        self.call_until(request, Some(deadline), state).await
    }

    async fn call_until(
        &mut self,
        mut request: Request,
        deadline: Option<Instant>,
        state: Arc<dyn StateView>,
    ) -> CallOutput {
        let transaction = match self.begin_transaction(&mut request, state) {
            Ok(transaction) => transaction,
            Err(error) => return CallOutput { result: Err(error), writes: Vec::new() },
        };
        let guest = self.store.data_mut();
        guest.start_call(&request, transaction);
        guest.trace = CallTrace::from_headers(&request.headers);
        let result = self.run(request, deadline).await;
        // Release the state regardless of the result.
        let guest = self.store.data_mut();
        if let Some(database) = &mut guest.database {
            database.release();
        }
        into_output(result, guest.transaction.end())
    }

    fn begin_transaction(
        &self,
        request: &mut Request,
        state: Arc<dyn StateView>,
    ) -> Result<Transaction, CallError> {
        if self.dead {
            return Err(CallError::Dead);
        }
        let mut transaction = Transaction::new(state, self.write_limits);
        if let Some(socket) = request.new_socket.take() {
            let registration = transaction.connect_socket(&request.key, *socket);
            let registration = registration.map_err(|error| CallError::Host(error.to_string()))?;
            registration.map_err(|error| Failure::Failed(format!("cannot accept the socket: {error}")))?;
        }
        Ok(transaction)
    }

    /// Like [`call`](Self::call), but takes ownership of the instance until the call returns. A CPU-bound
    /// call is moved to low-priority threads.
    ///
    /// # Cancel safety
    /// Dropping the future unwinds the guest and drops the instance.
    pub async fn call_owned(
        mut self,
        request: Request,
        deadline: Instant,
        state: Arc<dyn StateView>,
    ) -> (HandlerInstance, CallOutput) {
        let clock = self.store.data().time_limiter.clock();
        let call = Box::pin(async move {
            let output = self.call_until(request, Some(deadline), state).await;
            (self, output)
        });
        background::run(clock, call).await
    }

    /// Lets the instance's calls commit in parts, and call other objects.
    pub fn set_event_host(&mut self, host: Arc<dyn EventHost>) {
        self.store.data_mut().event_host = Some(host);
    }

    /// Returns whether a send or query in the last call failed with a transient error, such as a workload
    /// that is not deployed. If the guest then rejected the call, a retry may still succeed.
    pub fn saw_transient_error(&self) -> bool {
        self.store.data().saw_transient_error
    }

    /// Returns whether the last call used `transaction.discard`, so that the guest's memory may reflect
    /// changes that were never stored.
    pub fn has_discarded(&self) -> bool {
        self.store.data().has_discarded
    }

    /// Accepts the last call's changes to the instance's memory. With `needs_checkpoint`, the next call
    /// starts with a copy of the memory, so that it can be [rolled back](Self::roll_back_memory).
    pub fn commit_memory(&mut self, needs_checkpoint: bool) {
        if let Some(checkpoint) = self.checkpoint() {
            checkpoint.commit(needs_checkpoint);
        }
    }

    /// Undoes the last call's changes to the instance's memory. Returns false if that is not possible.
    pub fn roll_back_memory(&mut self) -> bool {
        !self.dead && self.checkpoint().is_some_and(Checkpoint::roll_back)
    }

    fn checkpoint(&mut self) -> Option<&mut Checkpoint> {
        match &mut self.exports {
            HandlerExports::AsyncShard(exports) => exports.checkpoint.as_deref_mut(),
            HandlerExports::Shard(_) | HandlerExports::Http(_) => None,
        }
    }

    async fn run(&mut self, request: Request, deadline: Option<Instant>) -> Result<Reply, CallError> {
        let ticker = Arc::clone(&self.ticker);
        let _ticking = ticker.keep_ticking();
        // The instance is only usable again if the call runs to completion.
        self.dead = true;
        let guest = self.store.data_mut();
        guest.limiter.clear_hit();
        let clock = guest.time_limiter.start(deadline);
        self.store.set_epoch_deadline(1);
        let reply_limits = self.reply_limits;
        let (store, exports) = (&mut self.store, &mut self.exports);
        let invocation = async {
            match exports {
                HandlerExports::Shard(exports) => {
                    let handler = exports.shardloom_shard_handler();
                    let result = handler.call_handle(store, &request.into()).await?;
                    Ok(GuestOutcome { result: check_result(result, reply_limits), usable: true })
                }
                HandlerExports::AsyncShard(exports) => {
                    let (result, usable) = Box::pin(exports.call(store, request.into())).await?;
                    Ok(GuestOutcome { result: check_result(result, reply_limits), usable })
                }
                // Boxed so that the future of a shard handler call does not reserve space for it.
                HandlerExports::Http(exports) => Box::pin(exports.call(store, request, reply_limits)).await,
            }
        };
        // Ticks do not enforce the deadline while the guest waits for a timer or a response.
        let timed_result = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), clock.measure(pin!(invocation))).await,
            None => Ok(clock.measure(pin!(invocation)).await),
        };
        let (outcome, usable) = match timed_result {
            Err(_) => (Err(CallError::Timeout(TimeoutKind::Deadline)), false),
            Ok(Ok(GuestOutcome { result, usable })) => (result, usable),
            Ok(Err(error)) => {
                let guest = self.store.data();
                (Err(guest.stop_reason(&error, self.stack_bytes).into()), false)
            }
        };
        if !matches!(self.exports, HandlerExports::Http(_))
            && let Some(wasi) = &mut self.store.data_mut().wasi
        {
            wasi.cancel_requests();
        }
        self.dead =
            !(usable && matches!(outcome, Ok(_) | Err(CallError::Failure(_) | CallError::NoResponse(_))));
        outcome
    }

    /// Reports that the last call's writes are logged or dropped, so that other calls may use their memory.
    pub fn release_buffers(&self) {
        self.store.data().transaction.release_buffers();
    }

    /// Returns whether the instance is permanently unusable, after a trap, a timeout, an exceeded limit or a
    /// cancelled call.
    pub fn is_dead(&self) -> bool {
        self.dead
    }

    /// Reassigns the instance to another shard or epoch, starting with the next call. The workload and
    /// version must stay the same.
    pub fn reassign(&mut self, info: InstanceInfo, log: SharedLog) {
        let guest = self.store.data_mut();
        guest.info = info;
        guest.log.set_log(log);
    }

    /// Returns a handle to the instance's recent error output. It stays valid after the instance is moved or
    /// dropped.
    pub fn error_tail(&self) -> ErrorTail {
        ErrorTail(self.store.data().log.clone())
    }

    /// Returns whether the instance has used most of its memory limit, and should be dropped between calls.
    /// Garbage-collected languages rarely release memory, so a later call would otherwise hit the limit and
    /// fail because of what earlier calls left behind.
    pub fn needs_recycling(&self) -> bool {
        self.memory_bytes() > self.recycle_bytes
    }

    /// Returns the current size of the instance's linear memory, including that of its SQLite.
    pub fn memory_bytes(&self) -> u64 {
        let guest = self.store.data();
        guest.limiter.memory_bytes() + guest.database.as_ref().map_or(0, Database::memory_bytes)
    }
}

/// Converts a shard handler's result, and checks its reply against the limits.
fn check_result(result: HandleResult, limits: ReplyLimits) -> Result<Reply, CallError> {
    match result {
        Ok(reply) => limits.check(reply.into()).map_err(CallError::Limit),
        Err(failure) => Err(CallError::Failure(failure.into())),
    }
}

impl fmt::Debug for PreparedHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedHandler").field("digest", &self.digest).finish_non_exhaustive()
    }
}

impl fmt::Debug for HandlerInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let info = &self.store.data().info;
        f.debug_struct("HandlerInstance")
            .field("place", info)
            .field("dead", &self.dead)
            .finish_non_exhaustive()
    }
}
