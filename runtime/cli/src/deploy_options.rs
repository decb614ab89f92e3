//! The user-facing form of a [`WorkloadSpec`]: the flags of `deploy`, which are also the keys of `[deploy]`
//! in `shardloom.toml`.
//!
//! An option with the same name as a spec field is copied to that field automatically.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_protocol::admission::{AuthMode, HostName, KeyLimit};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::layout::PoolLayout;
use shardloom_protocol::origin::Origin;
use shardloom_protocol::workload::{
    BodyMode, HttpSpec, InstanceReuse, StateScope, WorkloadLimits, WorkloadSpec,
};
use shardloom_sharding::pools::DEFAULT_POOL;

use crate::duration::{Retention, Timeout};

/// Deploy options shared by the command line and `shardloom.toml`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct DeployOptions {
    /// Part of the request that holds the key. Applies to `wasi:http` components.
    ///
    /// One of `path:N`, `header:NAME`, `query:NAME`, `cookie:NAME` or `whole-path`. `path:N` is the Nth path
    /// segment, counting from 1. If the path has no such segment, the key is empty.
    ///
    /// A request without the header, parameter or cookie is rejected. Append `,random` to send such a request
    /// to a random shard instead, as in `cookie:NAME,random`. If the component generates session IDs, append
    /// `,from-response`, as in `header:mcp-session-id,from-response`. The node then assigns a new key to a
    /// request that has no session ID, and appends that key to the ID in the response.
    ///
    /// `none` makes the component a gateway, which has no state and runs on the node that receives a request.
    #[arg(long, value_name = "SOURCE")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) key_from: Option<KeyFrom>,
    /// Reuse instances of a `wasi:http` component across requests.
    #[arg(long)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) reuse: bool,
    /// Stream request and response bodies of any size instead of buffering them.
    ///
    /// The handler can access state until the response starts. A gateway streams in any case, and this flag
    /// lets its responses outlast the timeout.
    #[arg(long)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) stream: bool,
    /// Scope of the state that a call can access.
    ///
    /// With `object`, each key has its own state. With `shard`, a call sees all of the workload's state on
    /// its shard. A workload with state keeps its scope. A new one has that of the component's project, or
    /// `object`.
    #[arg(long, value_name = "shard|object")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) state_scope: Option<StateScope>,
    /// Run calls to this method as read-only queries. Can be repeated.
    ///
    /// Queries do not wait for other calls. Use `GET` for a `wasi:http` component. Requires object scope.
    #[arg(long, value_name = "METHOD")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) read_only: Vec<String>,
    /// Give each active object an instance of its own, whose memory lasts between calls.
    ///
    /// The memory is a cache. It is dropped after a call that does not commit, and when the object is idle or
    /// moves. Requires a shard handler with object scope. A class declares this itself.
    #[arg(long)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) resident: bool,
    /// Let calls to this method abort the object's waiting call, which is retried afterwards. Can be
    /// repeated.
    ///
    /// The method first runs as a query with the header `shardloom-interrupt: check`, and must then reply
    /// without writing to allow the interrupt. Requires a shard handler with object scope. A class declares
    /// this itself.
    #[arg(long, value_name = "METHOD")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) interrupting: Vec<String>,
    /// Authentication required to call the workload. A new workload has `local`, and a new gateway `open`.
    ///
    /// `open` allows any client that can reach a node. `token` requires a cluster token, such as one from
    /// `shardloom token create --role caller`. `local` also allows clients without a token on a node's own
    /// machine. `named-token` requires an admin's token, or one that names the workload, as `token` does
    /// behind a gateway. `jwt:ISSUER` requires a JSON Web Token from that issuer. The token's audience must
    /// be the workload name. Use `jwt:ISSUER#AUDIENCE` for a different audience.
    #[arg(long, value_name = "open|local|token|named-token|jwt:ISSUER")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) callers: Option<AuthMode>,
    /// Reject client calls to this method or path. Can be repeated.
    ///
    /// Timers can still call it, and so can messages that workloads send. For a `wasi:http` component, a path
    /// includes everything below it, and `*` matches one segment, as in `/rooms/*/release`.
    #[arg(long = "host-only", value_name = "METHOD|PATH")]
    #[serde(rename = "host_only", skip_deserializing, skip_serializing_if = "is_unset")]
    pub(crate) host_only_flag: Vec<String>,
    /// Rate or concurrency limit shared by all keys with a given prefix. Can be repeated.
    ///
    /// `tenant-a/=100/s` and `tenant-a/=600/min` limit the call rate. `tenant-a/=8` limits concurrent calls.
    /// Calls over the limit are rejected with status 429.
    ///
    /// Use `*/` as the prefix to give each tenant its own limit, as in `*/=100/s`. Keys are then grouped by
    /// the text before their first slash. Other separators also work.
    #[arg(long = "key-limit", value_name = "KEYS=CALLS")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) key_limits: Option<Vec<KeyLimit>>,
    /// Default call timeout, such as `500ms`, `60s` or `1m`. Used if a call does not set its own.
    ///
    /// Above a minute, it also sets how long any call, timer or message may wait, for example for a response.
    /// The maximum is `15m`.
    #[arg(long, value_name = "TIME")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) timeout: Option<Timeout>,
    /// Record restore points of each object for this long, up to `7d`. Requires object scope.
    ///
    /// Later deploys, canaries and rollbacks keep the setting. `off` deletes the recorded history.
    #[arg(long, value_name = "TIME|off")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) history: Option<Retention>,

    /// Hostname to route to a `wasi:http` component. Can be repeated.
    ///
    /// Requests to `http://HOST/...` are handled like requests to `/w/NAME/...`.
    #[arg(long = "host", value_name = "HOST")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) hosts: Vec<HostName>,
    /// `--host-only` as read from the file. The flag has its own field, because the help and the file's
    /// errors list the options in different orders.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) host_only: Option<Vec<String>>,
    /// Allowed CORS origin, such as `https://shop.example`, or `*` for any. Can be repeated.
    ///
    /// Applies to `wasi:http` components. Nodes answer preflight requests from this origin, and add CORS
    /// headers to their own error responses. The component must set CORS headers on its own responses.
    #[arg(long = "origin", value_name = "ORIGIN")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) origins: Vec<Origin>,
    /// Allow access to an external server or another workload. Can be repeated.
    ///
    /// `http:HOST` allows outgoing HTTP requests to one host, `http:*.DOMAIN` to a domain's public
    /// subdomains, and `http:public` to all public hosts. Each can end in `:PORT`. `call:WORKLOAD` allows
    /// sending messages to a workload, and `ask:WORKLOAD` allows querying it. `invoke:WORKLOAD` allows a
    /// gateway to call it.
    #[arg(long = "grant", value_name = "http:HOST|call:WORKLOAD|ask:WORKLOAD|invoke:WORKLOAD")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) grants: Vec<Grant>,
    /// Map a workload name that the code uses to a deployed workload. Can be repeated.
    ///
    /// A name without a link refers to a workload of the same environment. A link is the only way to reach
    /// another one, as in `billing=billing@sandbox`. The workload also needs a grant for the link's target.
    #[arg(long = "link", value_name = "NAME=WORKLOAD", value_parser = parse_link)]
    #[serde(rename = "links", skip_deserializing, skip_serializing_if = "is_unset")]
    #[serde(serialize_with = "serialize_table")]
    pub(crate) links_flag: Vec<(String, String)>,
    /// `--link` as read from the file, or after a merge.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) links: BTreeMap<String, String>,
    /// Pool of the workload's keys. A new workload has `default`.
    ///
    /// A deploy without any pool option keeps the workload's pools. A deploy that would move objects is
    /// rejected: use `shardloom reshard`.
    #[arg(long, value_name = "POOL")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) pool: Option<String>,
    /// Put the keys with a prefix into another pool. Can be repeated.
    ///
    /// The longest matching prefix applies. Requires object scope.
    #[arg(long = "pool-prefix", value_name = "PREFIX=POOL", value_parser = parse_pool_prefix)]
    #[serde(rename = "pools", skip_deserializing, skip_serializing_if = "is_unset")]
    #[serde(serialize_with = "serialize_table")]
    pub(crate) pools_flag: Vec<(String, String)>,
    /// `--pool-prefix` as read from the file, or after a merge.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) pools: BTreeMap<String, String>,
    /// Whether the component may have imports that the runtime does not provide.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) allow_missing_imports: bool,
    /// Values that the handler reads through `wasi:config`.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) config: BTreeMap<String, String>,
    /// Limits that differ from the defaults.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) limits: BTreeMap<String, u64>,
    /// The shard function's file or project, relative to `shardloom.toml`.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) shard_function: Option<PathBuf>,
    /// The pool function's file or project, relative to `shardloom.toml`.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) pool_function: Option<PathBuf>,
}

fn parse_link(text: &str) -> Result<(String, String), &'static str> {
    let (name, workload) = text.split_once('=').ok_or("expected NAME=WORKLOAD")?;
    Ok((name.to_owned(), workload.to_owned()))
}

/// A prefix may contain `=`, and a pool's name may not.
pub(crate) fn parse_pool_prefix(text: &str) -> Result<(String, String), &'static str> {
    let (prefix, pool) = text.rsplit_once('=').ok_or("expected PREFIX=POOL")?;
    Ok((prefix.to_owned(), pool.to_owned()))
}

fn serialize_table<S: Serializer>(entries: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().cloned())
}

/// Returns whether an option has its default value.
pub(crate) fn is_unset<T: Default + PartialEq>(option: &T) -> bool {
    *option == T::default()
}

impl DeployOptions {
    /// Merges `overrides` into these options. Lists and tables are extended, and other values are replaced.
    /// Fails if an option does not round-trip through JSON.
    pub(crate) fn merge(self, overrides: DeployOptions) -> anyhow::Result<DeployOptions> {
        let mut merged_json = serde_json::to_value(self)?;
        for (name, value) in serde_json::Map::deserialize(serde_json::to_value(overrides)?)? {
            match (&mut merged_json[name], value) {
                (Value::Array(list), Value::Array(additions)) => list.extend(additions),
                (Value::Object(table), Value::Object(additions)) => table.extend(additions),
                (slot, value) => *slot = value,
            }
        }
        Ok(DeployOptions::deserialize(merged_json)?)
    }

    /// Returns the inherited fields that these options set, even if to their default.
    pub(crate) fn stated_fields(&self) -> BTreeSet<InheritedField> {
        let fields = [
            (InheritedField::StateScope, self.state_scope.is_some()),
            (InheritedField::Callers, self.callers.is_some()),
            (InheritedField::KeyLimits, self.key_limits.is_some()),
            (InheritedField::HostOnly, self.host_only.is_some()),
            (InheritedField::Pools, self.pool_rule().is_some()),
        ];
        fields.into_iter().filter_map(|(field, is_stated)| is_stated.then_some(field)).collect()
    }

    /// Returns the rule for pools, if these options state one. It lacks the function's digest.
    pub(crate) fn pool_rule(&self) -> Option<PoolLayout> {
        let mut prefixes = self.pools.clone();
        prefixes.extend(self.pools_flag.iter().cloned());
        let is_stated = self.pool.is_some() || !prefixes.is_empty() || self.pool_function.is_some();
        let pool = self.pool.clone().filter(|pool| pool != DEFAULT_POOL);
        is_stated.then(|| PoolLayout { pool, prefixes, ..PoolLayout::default() })
    }

    /// Builds the workload spec for `component`. Fails on an unknown limit, or if a `wasi:http` option is set
    /// without `key_from`.
    pub(crate) fn into_spec(mut self, component: Digest) -> anyhow::Result<WorkloadSpec> {
        // Take out the options that have a different form in the spec, or no counterpart.
        let limits = WorkloadLimits::deserialize(json!(take(&mut self.limits))).context("invalid limit")?;
        let reuse = if take(&mut self.reuse) { InstanceReuse::Always } else { InstanceReuse::Never };
        let bodies = if take(&mut self.stream) { BodyMode::Streamed } else { BodyMode::Whole };
        let http = match self.key_from.take() {
            Some(key_from) => Some(HttpSpec { key_from, reuse, bodies }),
            None if reuse == InstanceReuse::Always => {
                bail!("--reuse requires a wasi:http component and --key-from (`key_from` in shardloom.toml)")
            }
            None if bodies == BodyMode::Streamed => {
                bail!("--stream requires a wasi:http component and --key-from (`key_from` in shardloom.toml)")
            }
            None => None,
        };
        let timeout_ms = self.timeout.take().map(|timeout| timeout.ms);
        let history_seconds = self.history.take().map(|retention| retention.seconds);
        self.allow_missing_imports = false;
        let pools = self.pool_rule().unwrap_or_default();
        (self.pool, self.pools, self.pools_flag) = Default::default();
        // The spec holds digests, which the caller sets after the upload.
        (self.shard_function, self.pool_function) = (None, None);

        // Parse the rest as a node would, so that an option without a matching field is an error.
        let mut rest = serde_json::to_value(self)?;
        rest["component"] = json!(component);
        Ok(WorkloadSpec {
            limits,
            http,
            timeout_ms,
            history_seconds,
            pools,
            ..Manifest::deserialize(rest)?.spec
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn flags_extend_lists_and_replace_values() {
        let file = "callers = 'token'\nhost_only = ['a']\ntimeout = '1s'\nallow_missing_imports = true\n\
                    links = { a = 'a@x', b = 'b@x' }";
        let file: DeployOptions = toml::from_str(file).unwrap();
        let line = ["deploy", "--callers", "open", "--host-only", "b", "--link", "b=c"];
        let flags = DeployOptions::augment_args(Command::new("deploy")).get_matches_from(line);
        let merged_options = file.merge(DeployOptions::from_arg_matches(&flags).unwrap()).unwrap();
        assert!(merged_options.allow_missing_imports);
        let host_only = ["a", "b"].map(str::to_owned).into();
        let links = [("a", "a@x"), ("b", "c")].map(|(name, to)| (name.to_owned(), to.to_owned())).into();
        let expected = WorkloadSpec { host_only, links, timeout_ms: Some(1_000), ..WorkloadSpec::default() };
        assert_eq!(merged_options.into_spec(Digest::default()).unwrap(), expected);
    }

    #[test]
    fn flags_override_project_file() {
        let text = "key_from = \"path:1\"\ngrants = [\"http:a\"]\n[config]\ncolour = \"blue\"\nsize = \"1\"";
        let file: DeployOptions = toml::from_str(text).unwrap();
        let flags = DeployOptions {
            reuse: true,
            grants: vec!["http:b".parse().unwrap()],
            config: [("colour".to_owned(), "red".to_owned())].into(),
            ..DeployOptions::default()
        };
        let component = Digest([7; 32]);
        let spec = file.merge(flags).unwrap().into_spec(component).unwrap();
        let settings =
            [("colour", "red"), ("size", "1")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let http = HttpSpec {
            key_from: "path:1".parse().unwrap(),
            reuse: InstanceReuse::Always,
            bodies: BodyMode::Whole,
        };
        let expected = WorkloadSpec {
            config: settings.into(),
            grants: ["http:a", "http:b"].map(|grant| grant.parse().unwrap()).into(),
            http: Some(http),
            ..WorkloadSpec::new(component)
        };
        assert_eq!(spec, expected);
        let unknown_limit =
            DeployOptions { limits: [("patience".to_owned(), 1)].into(), ..DeployOptions::default() };
        assert!(format!("{:#}", unknown_limit.into_spec(component).unwrap_err()).contains("patience"));
        let reuse_options = DeployOptions { reuse: true, ..DeployOptions::default() };
        assert!(reuse_options.into_spec(component).is_err());
        let stream_options = DeployOptions { stream: true, ..DeployOptions::default() };
        assert!(stream_options.clone().into_spec(component).is_err());
        let keyed_options = DeployOptions { key_from: Some("path:1".parse().unwrap()), ..stream_options };
        assert_eq!(keyed_options.into_spec(component).unwrap().http.unwrap().bodies, BodyMode::Streamed);
    }
}
