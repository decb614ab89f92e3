//! Runs untrusted WebAssembly: admits components, compiles them in a separate process, instantiates and calls
//! them, and enforces their limits.
//!
//! This crate is the only one that depends on wasmtime. It must stay unaware of shard ownership, the control
//! state and how a request arrived. It receives bytes, an [`InstanceInfo`], a deadline and a view of the
//! shard's state, and returns either a reply with the call's writes or an error. It never writes state
//! itself.
//!
//! A guest can only harm its own requests. It is compiled in a child process with separate limits. Its calls
//! run on fibers that yield on every clock tick. Its memory, tables, stack, output and log are all limited.
//!
//! Modules, in reading order:
//! - Limits: [`options`] (per host) and [`limits`] (per workload).
//! - Uploaded components: [`world`], [`rejection`], `outline`, `declared` and [`site`].
//! - Admission: [`host`], built on `artifacts` (disk storage), `compile`, `resident_memory`, `compile_child`,
//!   `memory_image`, `engine` and `loader`.
//! - Workloads: [`handler`], [`call`] and [`stop`], plus `http`, `streams`, [`fields`], `wasi` and
//!   [`outgoing`] for HTTP components, and `gateway_request` and `objects` for gateways. These are built on
//!   `guest`, `imports`, `limiter`, `memory`, `cpu_time`, `slots`, `ticker`, `scheduler`, `background`,
//!   [`logs`] and `bindings`.
//! - State access, under the rules of [`shardloom_objects`]: `transaction_slot`, and the import adapters
//!   `plain_store`, `buckets`, `keyvalue`, `timers` (with `clock`), `messages` (with `recipients`), `expiry`,
//!   `erasure`, `ranges`, `sockets`, `discard`, and `queries` and `feed` (with `gateway`).
//! - Each object's database: [`sql`], and `sql_import` for guests.
//! - Cryptography for guests: `crypto`, built on [`shardloom_crypto`].
//! - Locales and time zones for guests: `intl`, built on [`shardloom_intl`].
//! - Plug-ins: [`shard_function`] and [`weigher`], built on `pure`.

pub mod call;
mod declared;
mod discard;
pub mod fields;
mod gateway;
pub mod handler;
pub mod host;
pub mod key_function;
pub mod limits;
pub mod logs;
pub mod options;
pub mod outgoing;
pub mod rejection;
pub mod site;
pub mod sql;
pub mod stop;
pub mod weigher;
pub mod world;

mod artifacts;
mod async_handler;
mod background;
mod bindings;
mod buckets;
mod buffer_budget;
mod call_trace;
mod clock;
mod compile;
mod compile_child;
mod compile_once;
mod cpu_time;
mod crypto;
mod engine;
mod erasure;
mod event_host;
mod expiry;
mod feed;
mod function_cache;
mod gateway_request;
mod guest;
mod http;
mod imports;
mod intl;
mod keyvalue;
mod limiter;
mod loader;
mod memory;
mod memory_image;
mod messages;
mod missing_imports;
mod objects;
mod outline;
mod partial_commits;
mod placement;
mod plain_store;
mod preempted;
mod pure;
mod queries;
mod ranges;
mod recipients;
mod resident_memory;
mod scheduler;
mod slots;
mod sockets;
mod spans;
mod sql_import;
mod stateless;
mod streams;
mod text;
mod ticker;
mod timers;
mod transaction_slot;
mod wasi;

pub use call::{CallError, CallOutput, Failure, HttpTarget, Reply, Request};
pub use call_trace::{GuestSpan, SpanSink};
pub use clock::Clock;
pub use compile::CompileError;
pub use compile_child::compile_child_main;
pub use compile_once::retain_compilations;
pub use cpu_time::meter_cpu;
pub use declared::{
    DeclarationError, DeclaredSettings, SCOPE_SECTION, declared_methods, declared_migrations, recorded_scope,
};
pub use event_host::EventHost;
pub use gateway::{GuestQuery, GuestQueryError, ObjectGateway};
pub use gateway_request::{
    BodySink, GatewayRequest, ObjectCall, ObjectCallFailure, ObjectInvoker, Responder,
};
pub use guest::InstanceInfo;
pub use handler::{HandlerInstance, InstanceContext, InstantiateError, PreparedHandler};
pub use host::{AdmitError, AdmittedComponent, Host, HostError, LoadError};
pub use key_function::{FunctionError, LoadedLayout, PoolFunction, ShardFunction};
pub use limits::{Limits, LimitsError};
pub use logs::{ErrorTail, GuestLine, LogLevel, LogSink, SharedLog};
pub use memory::{
    INSTANCE_BYTES_MIN, IdleInstances, guest_memory_bytes, has_spare_guest_memory, register_idle_instances,
    restore_memory_headroom, set_memory_limit,
};
pub use options::{CompileLimits, Compiler, HostOptions};
pub use outgoing::{
    BODY_BUFFER_BYTES_MAX, OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts,
    RequestSlot,
};
pub use outline::{ImportStatus, Inspection, inspect};
pub use placement::{Placement, PlacementSource};
pub use preempted::is_cpu_saturated;
pub use recipients::{RecipientError, Recipients};
pub use rejection::ComponentRejection;
pub use scheduler::parallelism;
pub use shardloom_objects::queries::InvocationKind;
pub use shardloom_objects::scan::{SCAN_BYTES_MAX, SCAN_ROWS_MAX};
pub use shardloom_objects::{StateError, StateView, Write};
pub use shardloom_protocol::digest::Digest;
pub use slots::instances_max;
pub use stop::{GuestTrap, LimitHit, TimeoutKind};
pub use streams::{BodyError, BodyPart, BodyStreams, IncomingBody, ResponseStreamError};
pub use weigher::{ShardLoad, Weigher, WeigherError, WorkloadLoad};
pub use world::{World, imports_messages, imports_queries, level_12_import, missing_imports, outgoing_http};

pub use self::http::BUFFERED_REQUEST_BYTES_MAX;
