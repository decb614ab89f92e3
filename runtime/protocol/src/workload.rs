//! The specification of a deployed workload, shared by the API, the control log, backups and the CLI.
//!
//! To add a setting, add a field to [`WorkloadSpec`], a line to both [`WorkloadSpec::settings`] and
//! `apply_entry`, its format level to `control/src/level.rs`, and its flag to `cli/src/deploy_options.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::admission::{AuthMode, HostName, KeyLimit};
use crate::digest::Digest;
use crate::grant::Grant;
use crate::key_from::KeyFrom;
use crate::layout::PoolLayout;
use crate::origin::Origin;

/// The longest that a workload's calls may wait, which is enough for a slow answer of a language model. The
/// object is blocked for that time.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(15 * 60);

/// The component and deploy options of a workload version.
// The field comments appear in `/v1/openapi.json`, and the field order is that of the JSON. With `remote`,
// serde derives inherent functions for the form with named fields. The trait impls are in `written_spec`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default)]
pub struct WorkloadSpec {
    /// The SHA-256 digest of the component that handles calls.
    #[schemars(with = "String")]
    pub component: Digest,
    /// The SHA-256 digest of a component that maps keys to shards.
    #[schemars(with = "Option<String>")]
    pub shard_function: Option<Digest>,
    /// Configuration values that the component can read. The `reader` role sees only their names.
    pub config: BTreeMap<String, String>,
    /// Limits that differ from the defaults, by name.
    #[schemars(with = "BTreeMap<String, Option<u64>>")]
    pub limits: WorkloadLimits,
    /// Request handling options for an HTTP component.
    #[schemars(with = "Option<Http>")]
    pub http: Option<HttpSpec>,
    /// Permissions to access external servers or other workloads, such as `http:api.example.com`.
    #[schemars(with = "Vec<String>")]
    pub grants: Vec<Grant>,
    /// The state that a call can access: the whole shard's (`shard`) or only its key's (`object`). A deploy
    /// that omits it keeps the current scope. For a new workload, it is the one that the build has recorded,
    /// or `object`.
    #[schemars(with = "String")]
    pub state_scope: StateScope,
    /// Read-only methods, for a workload with object scope. Calls to them run concurrently, even for the same
    /// key.
    pub read_only: BTreeSet<String>,
    /// The authentication required of callers: `open` (none), `local` (none on a node's own machine), `token`
    /// (a cluster token), `named-token` (one that names the workload) or `jwt:ISSUER`. For a new workload,
    /// the default is `local`, and for a new gateway `open`.
    #[schemars(with = "String")]
    pub callers: AuthMode,
    /// Rate or concurrency limits by key prefix, such as `tenant-a/=100/s`.
    #[schemars(with = "Vec<String>")]
    pub key_limits: Vec<KeyLimit>,
    /// The timeout for calls that do not specify one, in milliseconds. Above a minute, it also sets how long
    /// any call, timer or message may wait.
    pub timeout_ms: Option<u32>,
    /// Hostnames for an HTTP component. Requests for these hosts are routed to it regardless of their path.
    #[schemars(with = "Vec<String>")]
    pub hosts: BTreeSet<HostName>,
    /// Methods or HTTP paths that clients cannot call. Timers and messages from workloads can still call
    /// them.
    pub host_only: BTreeSet<String>,
    /// The part of `host_only` that is an access rule, if the component declares internal methods too.
    /// Versions from below level 12 lack it.
    #[serde(skip)]
    pub stated_host_only: Option<BTreeSet<String>>,
    /// Allowed CORS origins for responses that nodes send on the workload's behalf, such as
    /// `https://shop.example`.
    #[schemars(with = "Vec<String>")]
    pub origins: BTreeSet<Origin>,
    /// Whether each active object has an instance of its own, whose memory lasts between calls.
    pub resident: bool,
    /// Methods whose calls abort the object's waiting call, and run before it.
    pub interrupting: BTreeSet<String>,
    /// The retention of restore points, in seconds. It is the same for all versions. A deploy that omits it
    /// keeps the current value, and 0 turns history off.
    pub history_seconds: Option<u32>,
    /// The full names of the workloads that the code knows under other names, such as `billing` for
    /// `billing@sandbox`. Any other name refers to a workload of the same environment.
    pub links: BTreeMap<String, String>,
    /// The pools of the workload's keys. A deploy that omits it keeps the current ones.
    pub pools: PoolLayout,
}

impl WorkloadSpec {
    /// Returns the default specification for a component.
    pub fn new(component: Digest) -> WorkloadSpec {
        WorkloadSpec { component, ..WorkloadSpec::default() }
    }

    pub fn kind(&self) -> WorkloadKind {
        self.placement().kind()
    }

    /// Returns the workload's timeout, up to [`TIMEOUT_MAX`], or zero if it has none.
    pub fn wait_max(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.unwrap_or(0).into()).min(TIMEOUT_MAX)
    }

    /// Lists the non-default settings of the fields after `grants`. The control log stores them in this
    /// order. Users see them in a workload's details and in the diff between two versions.
    pub fn settings(&self) -> Vec<DeploySetting> {
        // Destructure every field, so that none can be omitted from the control log.
        let WorkloadSpec {
            component: _,
            shard_function: _,
            config: _,
            limits: _,
            http: _,
            grants: _,
            state_scope,
            read_only,
            callers,
            key_limits,
            timeout_ms,
            hosts,
            host_only,
            // It is not a flag, so `written_spec` encodes it.
            stated_host_only: _,
            origins,
            resident,
            interrupting,
            history_seconds,
            links,
            pools,
        } = self;
        let mut entries = Vec::new();
        entries
            .extend(DeploySetting::single("state-scope", (!state_scope.is_default()).then_some(state_scope)));
        entries.extend(DeploySetting::repeated("read-only", read_only));
        entries.extend(DeploySetting::single("callers", (!callers.is_default()).then_some(callers)));
        entries.extend(DeploySetting::repeated("key-limit", key_limits));
        entries.extend(DeploySetting::single("timeout", timeout_ms.as_ref()));
        entries.extend(DeploySetting::repeated("host", hosts));
        entries.extend(DeploySetting::repeated("host-only", host_only));
        entries.extend(DeploySetting::repeated("origin", origins));
        entries.extend(DeploySetting::single("resident", resident.then_some(&"")));
        entries.extend(DeploySetting::repeated("interrupting", interrupting));
        entries.extend(DeploySetting::single(
            "history",
            history_seconds.map(|seconds| format!("{seconds}s")).as_ref(),
        ));
        let links = links.iter().map(|(name, target)| format!("{name}={target}"));
        entries.extend(DeploySetting::repeated("link", links));
        entries.extend(DeploySetting::single("pool", pools.pool.as_ref()));
        let prefixes = pools.prefixes.iter().map(|(prefix, pool)| format!("{prefix}={pool}"));
        entries.extend(DeploySetting::repeated("pool-prefix", prefixes));
        entries.extend(DeploySetting::single("pool-function", pools.function.as_ref()));
        entries
    }

    /// Applies a grant, or a setting in the format of [`DeploySetting::encode`].
    pub(crate) fn apply_entry(&mut self, entry: &str) -> Result<(), Box<dyn Error>> {
        match entry.split_once(':').unwrap_or_default() {
            ("state", "object") => self.state_scope = StateScope::Object,
            ("read-only", method) => drop(self.read_only.insert(method.to_owned())),
            ("callers", callers) => self.callers = callers.parse()?,
            ("key-limit", limit) => self.key_limits.push(limit.parse()?),
            ("timeout-ms", ms) => self.timeout_ms = Some(ms.parse()?),
            ("event-bytes", bytes) => self.limits.event_bytes = Some(bytes.parse()?),
            ("subscribers", count) => self.limits.subscribers = Some(count.parse()?),
            ("host", host) => drop(self.hosts.insert(host.parse()?)),
            ("host-only", target) => drop(self.host_only.insert(target.to_owned())),
            ("stated-host-only", target) => {
                let targets = self.stated_host_only.get_or_insert_default();
                targets.extend(Some(target.to_owned()).filter(|target| !target.is_empty()));
            }
            ("origin", origin) => drop(self.origins.insert(origin.parse()?)),
            ("history", seconds) => self.history_seconds = Some(seconds.trim_end_matches('s').parse()?),
            ("object-bytes", bytes) => self.limits.object_bytes = Some(bytes.parse()?),
            ("history-bytes", bytes) => self.limits.history_bytes = Some(bytes.parse()?),
            ("resident", "") => self.resident = true,
            ("interrupting", method) => drop(self.interrupting.insert(method.to_owned())),
            ("link", link) => {
                let (name, target) = link.split_once('=').ok_or("a link must be NAME=WORKLOAD")?;
                self.links.insert(name.to_owned(), target.to_owned());
            }
            ("pool", pool) => self.pools.pool = Some(pool.to_owned()),
            ("pool-prefix", rule) => {
                let (prefix, pool) = rule.rsplit_once('=').ok_or("a pool prefix must be PREFIX=POOL")?;
                self.pools.prefixes.insert(prefix.to_owned(), pool.to_owned());
            }
            ("pool-function", digest) => self.pools.function = Some(digest.parse()?),
            ("pool-shards", count) => {
                let (pool, count) = count.split_once('=').ok_or("a shard count must be POOL=COUNT")?;
                self.pools.shard_counts.insert(pool.to_owned(), count.parse()?);
            }
            ("jurisdictions", "") => self.pools.jurisdictions = true,
            _ => self.grants.push(Grant::from_stored(entry)?),
        }
        Ok(())
    }
}

/// A flag of `shardloom deploy` and one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeploySetting {
    /// The flag, without its dashes.
    pub flag: &'static str,
    /// The value. For `timeout`, it is in milliseconds. It is empty if the flag has no value.
    pub value: String,
    /// Whether the flag may be given several times.
    pub may_repeat: bool,
}

impl DeploySetting {
    fn single(flag: &'static str, value: Option<&impl ToString>) -> Option<DeploySetting> {
        value.map(|value| DeploySetting { flag, value: value.to_string(), may_repeat: false })
    }

    fn repeated(
        flag: &'static str,
        values: impl IntoIterator<Item: ToString>,
    ) -> impl Iterator<Item = DeploySetting> {
        values.into_iter().map(move |value| DeploySetting {
            flag,
            value: value.to_string(),
            may_repeat: true,
        })
    }

    /// Returns the `name:value` form that the control log stores.
    pub(crate) fn encode(&self) -> String {
        let name = match self.flag {
            "state-scope" => "state",
            "timeout" => "timeout-ms",
            flag => flag,
        };
        format!("{name}:{}", self.value)
    }
}

/// The three kinds of workload, which follow from the key source and the state scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkloadKind {
    /// A workload without keys or state, which runs on the receiving node.
    Gateway,
    /// A workload with separate state for each key.
    Objects,
    /// A workload with one state for each shard.
    Shards,
}

/// The part of a workload's state that a call can access.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StateScope {
    /// All of the workload's state on the shard.
    #[default]
    Shard,
    /// Only the state of the call's key, which is an object with its own state.
    Object,
}

impl StateScope {
    pub fn is_default(&self) -> bool {
        *self == StateScope::default()
    }
}

impl fmt::Display for StateScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StateScope::Shard => "shard",
            StateScope::Object => "object",
        })
    }
}

impl FromStr for StateScope {
    type Err = String;

    fn from_str(text: &str) -> Result<StateScope, String> {
        let scopes = [StateScope::Shard, StateScope::Object];
        let matching_scope = scopes.into_iter().find(|scope| scope.to_string() == text);
        matching_scope.ok_or_else(|| format!("{text:?} is not a state scope; use shard or object"))
    }
}

/// Request handling options for a wasi:http component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpSpec {
    /// The source of a request's key.
    pub key_from: KeyFrom,
    /// Whether instances are reused across requests.
    #[serde(default)]
    pub reuse: InstanceReuse,
    /// Whether bodies are buffered or streamed.
    #[serde(default)]
    pub bodies: BodyMode,
}

/// The OpenAPI schema of [`HttpSpec`].
#[derive(JsonSchema)]
#[schemars(inline)]
#[expect(dead_code, reason = "only its description is used")]
struct Http {
    /// The source of a request's key: `path:N`, `header:NAME`, `query:NAME`, `cookie:NAME` or `whole-path`,
    /// optionally followed by `,random` or `,from-response`. A gateway has `none`.
    key_from: String,
    /// Whether instances are reused across requests: `never` or `always`.
    reuse: Option<String>,
    /// Whether bodies are buffered (`whole`) or `streamed`.
    bodies: Option<String>,
}

/// The way in which request and response bodies pass through a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BodyMode {
    /// Bodies are buffered in full, up to a limit. The response is sent once everything has finished.
    #[default]
    Whole,
    /// Bodies are streamed. The response head ends the transaction.
    Streamed,
}

/// The reuse policy for instances of a wasi:http component.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstanceReuse {
    /// Each request gets a new instance, so no caller sees another's leftovers.
    #[default]
    Never,
    /// An instance is reused for as long as it is healthy, like that of a shard handler.
    Always,
}

/// Limits that a manifest may set for a workload. Omitted limits use the host's defaults.
// The trait impls of serde are in `written_spec`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct WorkloadLimits {
    /// Maximum compute time of one call, counting only the guest's own running time.
    pub deadline_ms: Option<u32>,
    /// Maximum linear memory of one instance.
    pub memory_bytes: Option<u64>,
    /// Maximum total table elements of one instance.
    pub table_elements: Option<u32>,
    /// Maximum body size of one reply.
    pub reply_bytes: Option<u64>,
    /// Maximum log output of one instance.
    pub log_bytes_per_s: Option<u32>,
    /// Maximum size of a key in the workload's state.
    pub key_bytes: Option<u32>,
    /// Maximum size of a value in the workload's state.
    pub value_bytes: Option<u32>,
    /// Maximum number of keys that one call may change.
    pub changes: Option<u32>,
    /// Maximum bytes of keys and values that one call may change.
    pub batch_bytes: Option<u64>,
    /// Maximum bytes of keys and values that the workload may store on one shard.
    pub state_bytes: Option<u64>,
    /// Maximum size of one call's events, of an ephemeral event, and of a WebSocket message from a client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_bytes: Option<u32>,
    /// Maximum number of feeds and WebSockets on one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscribers: Option<u32>,
    /// Maximum size of one object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_bytes: Option<u64>,
    /// Maximum size of the workload's history on one shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_bytes: Option<u64>,
}

impl WorkloadLimits {
    /// Returns these limits, with the omitted ones taken from `other`.
    pub fn or(self, other: WorkloadLimits) -> WorkloadLimits {
        WorkloadLimits {
            deadline_ms: self.deadline_ms.or(other.deadline_ms),
            memory_bytes: self.memory_bytes.or(other.memory_bytes),
            table_elements: self.table_elements.or(other.table_elements),
            reply_bytes: self.reply_bytes.or(other.reply_bytes),
            log_bytes_per_s: self.log_bytes_per_s.or(other.log_bytes_per_s),
            key_bytes: self.key_bytes.or(other.key_bytes),
            value_bytes: self.value_bytes.or(other.value_bytes),
            changes: self.changes.or(other.changes),
            batch_bytes: self.batch_bytes.or(other.batch_bytes),
            state_bytes: self.state_bytes.or(other.state_bytes),
            event_bytes: self.event_bytes.or(other.event_bytes),
            subscribers: self.subscribers.or(other.subscribers),
            object_bytes: self.object_bytes.or(other.object_bytes),
            history_bytes: self.history_bytes.or(other.history_bytes),
        }
    }
}
