//! A test host in a temporary directory, and helpers to load guests by name.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use shardloom_harness::{artefacts, compile_cache};
use shardloom_host::Clock;
use shardloom_host::Recipients;
use shardloom_host::{
    CallError, Compiler, Digest, HandlerInstance, Host, HostOptions, InstanceContext, InstanceInfo,
    InstantiateError, Limits, LogSink, OutgoingHttp, Placement, PlacementSource, PreparedHandler, Reply,
    Request, SharedLog, SpanSink,
};
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use tempfile::TempDir;

/// A host and the context for its instances.
pub(crate) struct Fixture {
    pub(crate) host: Host,
    /// The lines that guests logged, each with the number of lines dropped before it.
    pub(crate) lines: Arc<Mutex<Vec<(String, u64)>>>,
    pub(crate) directory: TempDir,
    /// The sender of the guests' outgoing HTTP requests.
    pub(crate) outgoing: Option<Arc<dyn OutgoingHttp>>,
    /// The clock for the guests' timers.
    pub(crate) clock: Clock,
    /// The workloads that the guests may send messages to.
    pub(crate) recipients: Recipients,
    pub(crate) spans: SpanSink,
    /// Whether guests that are loaded by name use the compile cache.
    pub(crate) shares_code: bool,
}

/// Reads a guest's component.
pub(crate) fn guest(name: &str) -> Vec<u8> {
    std::fs::read(artefacts::guest(name).unwrap()).unwrap()
}

pub(crate) fn compiler() -> Compiler {
    Compiler { executable: env!("CARGO_BIN_EXE_shardloom-host-compile").into(), arguments: Vec::new() }
}

/// Returns a deadline that only a hung call reaches.
pub(crate) fn far_deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

/// Returns the default limits, but with enough run time for the slowest machine.
pub(crate) fn relaxed_limits() -> Limits {
    Limits { deadline_ms: 60_000, ..Limits::default() }
}

pub(crate) fn request(key: &str, method: &str, body: &str) -> Request {
    Request {
        key: key.to_owned(),
        method: method.to_owned(),
        headers: Vec::new(),
        body: body.as_bytes().to_vec(),
        trailers: Vec::new(),
        purpose: Default::default(),
        new_socket: None,
        http: None,
    }
}

pub(crate) fn text(reply: Result<Reply, CallError>) -> String {
    String::from_utf8(reply.unwrap().body).unwrap()
}

impl Fixture {
    pub(crate) fn new() -> Fixture {
        Fixture::with_options(|_| {})
    }

    /// Creates a host that compiles every guest itself, for tests of compilation and of stored code.
    pub(crate) fn uncached() -> Fixture {
        Fixture { shares_code: false, ..Fixture::new() }
    }

    pub(crate) fn with_options(change: impl FnOnce(&mut HostOptions)) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let mut options = HostOptions::new(directory.path().join("components"), compiler());
        change(&mut options);
        Fixture {
            host: Host::new(options).unwrap(),
            lines: Arc::default(),
            directory,
            outgoing: None,
            clock: Clock::default(),
            recipients: Recipients::default(),
            spans: SpanSink::default(),
            shares_code: true,
        }
    }

    pub(crate) async fn load_component(&self, name: &str) -> Digest {
        let component = guest(name);
        let admit = Box::pin(async { self.host.admit(&component).await.unwrap().digest });
        if !self.shares_code {
            return admit.await;
        }
        compile_cache::with_component(&component, &self.directory.path().join("components"), &[], admit).await
    }

    pub(crate) async fn handler(&self, name: &str) -> PreparedHandler {
        self.host.handler(&self.load_component(name).await).await.unwrap()
    }

    pub(crate) async fn instantiate(
        &self,
        handler: &PreparedHandler,
        limits: &Limits,
    ) -> Result<HandlerInstance, InstantiateError> {
        HandlerInstance::instantiate(handler, limits, self.context(limits)).await
    }

    /// Returns the context for an instance, which logs to `self.lines`.
    pub(crate) fn context(&self, limits: &Limits) -> InstanceContext {
        let info = InstanceInfo {
            shard: ShardId(3),
            shard_count: 16,
            epoch: Epoch(7),
            node: NodeId(0xab),
            workload: "tested".into(),
            version: 2,
            placement: PlacementSource::new(|| Placement {
                pool: Some("eu".to_owned()),
                zone: "fra-1".to_owned(),
                labels: BTreeMap::from([("region".into(), "eu".into()), ("disk".into(), "nvme".into())]),
            }),
        };
        let config = BTreeMap::from([("colour".to_owned(), "blue".to_owned())]);
        let lines = Arc::clone(&self.lines);
        let sink = LogSink::new(move |line| {
            let mut lines = lines.lock().unwrap();
            lines.push((format!("{:?} {} {}", line.level, line.context, line.message), line.dropped));
        });
        let log = SharedLog::new(sink, limits);
        InstanceContext {
            is_stateless: false,
            info,
            config: Arc::new(config),
            log,
            outgoing: self.outgoing.clone(),
            clock: self.clock.clone(),
            recipients: self.recipients.clone(),
            gateway: None,
            spans: self.spans.clone(),
        }
    }

    /// Creates an instance with [`relaxed_limits`].
    pub(crate) async fn instance(&self, name: &str) -> HandlerInstance {
        self.instance_with_limits(name, relaxed_limits()).await
    }

    pub(crate) async fn instance_with_limits(&self, name: &str, limits: Limits) -> HandlerInstance {
        self.instantiate(&self.handler(name).await, &limits).await.unwrap()
    }
}
