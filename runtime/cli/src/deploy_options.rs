//! A [`WorkloadSpec`] as people write it: the flags of `deploy`, which are the keys of `[deploy]` in
//! `shardloom.toml` as well.
//!
//! An option that is named as a field of the spec goes there by itself.

use std::collections::BTreeMap;
use std::mem::take;

use anyhow::{Context, bail};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shardloom_api::manifest::Manifest;
use shardloom_protocol::admission::{Callers, HostName, KeyLimit};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::origin::Origin;
use shardloom_protocol::workload::{Bodies, HttpSpec, Reuse, StateScope, WorkloadLimits, WorkloadSpec};

use super::timeout::Timeout;

/// What is said at a deploy beside the component.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct DeployOptions {
    /// Where the key of a request is, for a component of wasi:http: path:N (the Nth part of the path, from 1;
    /// a path that has none has the empty key), header:NAME, query:NAME, cookie:NAME or whole-path. With
    /// ,random behind it (cookie:NAME,random) a request without one goes to some shard, instead of being
    /// refused. With ,from-response (header:mcp-session-id,from-response) the component's first response
    /// names the header or cookie.
    #[arg(long, value_name = "WHERE")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) key_from: Option<KeyFrom>,
    /// Keep the instances of a component of wasi:http for more than one request.
    #[arg(long)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) reuse: bool,
    /// Pass the bodies of requests and responses on as they come, whatever their size; without it each is
    /// held whole. State can be used until the response begins.
    #[arg(long, conflicts_with = "reuse")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) stream: bool,
    /// How much of its state a call sees: all that the workload keeps on the shard, or as an object what
    /// calls of the same key have written. Left out, the shard's.
    #[arg(long, value_name = "shard|object")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) state_scope: Option<StateScope>,
    /// A method that writes nothing, or GET for a component of wasi:http: its calls are questions, and wait
    /// for no other call. For keys with a state of their own; may be repeated.
    #[arg(long, value_name = "METHOD")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) read_only: Vec<String>,
    /// Who may call it: open (everybody who reaches a node; so it is by default), token (who has a token of
    /// the cluster, such as one of `shardloom token create --role caller`), or jwt:ISSUER (who has a JSON Web
    /// Token of that issuer for the workload's name, or for AUDIENCE: jwt:ISSUER#AUDIENCE).
    #[arg(long, value_name = "open|token|jwt:ISSUER")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) callers: Option<Callers>,
    /// A method that only timers and messages of workloads call, or a path of a component of wasi:http with
    /// all that is below it: clients are refused. In a path, * stands for one segment: '/rooms/*/release'.
    /// May be repeated.
    #[arg(long = "host-only", value_name = "METHOD|PATH")]
    #[serde(rename = "host_only", skip_deserializing, skip_serializing_if = "is_unset")]
    pub(super) host_only_flag: Vec<String>,
    /// How many calls there may be for all keys that begin alike: tenant-a/=100/s, tenant-a/=600/min, or
    /// tenant-a/=8 (at once). A * stands for any text up to the character behind it, and each text counts by
    /// itself: */=100/s. What is above is refused (429); may be repeated.
    #[arg(long = "key-limit", value_name = "KEYS=CALLS")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) key_limits: Vec<KeyLimit>,
    /// How long a call may take whose caller does not say: 500ms, 60s or 1m. A node allows no more than its
    /// timings.call_max_ms.
    #[arg(long, value_name = "TIME")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) timeout: Option<Timeout>,
    /// A host of its own, for a component of wasi:http: requests to http://HOST/... are for it, as those to
    /// /w/NAME/... are. May be repeated.
    #[arg(long = "host", value_name = "HOST")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) hosts: Vec<HostName>,
    /// What the file says for `--host-only`: help lists that in another place than errors of the file do.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) host_only: Vec<String>,
    /// An origin (https://shop.example) whose pages may read why a node refuses their requests to a component
    /// of wasi:http; * for all. The component's own responses say so themselves. May be repeated.
    #[arg(long = "origin", value_name = "ORIGIN")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) origins: Vec<Origin>,
    /// A host that the component may send requests to, as http:HOST or http:HOST:PORT, a workload that it may
    /// send messages to, as call:WORKLOAD, or one that it may ask, as ask:WORKLOAD; may be repeated.
    #[arg(long = "grant", value_name = "http:HOST|call:WORKLOAD|ask:WORKLOAD")]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) grants: Vec<Grant>,
    /// Whether it may import what is not there.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) allow_missing_imports: bool,
    /// What the guest reads through `wasi:config`.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) config: BTreeMap<String, String>,
    /// Where its bounds differ from the defaults.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_unset")]
    pub(super) limits: BTreeMap<String, u64>,
}

/// Whether nothing is said.
pub(super) fn is_unset<T: Default + PartialEq>(option: &T) -> bool {
    *option == T::default()
}

impl DeployOptions {
    /// These, and `over` over them: its lists and tables add to these, and its other values replace these.
    ///
    /// # Errors
    /// If an option does not read back as it is written.
    pub(super) fn with(self, over: DeployOptions) -> anyhow::Result<DeployOptions> {
        let mut all = serde_json::to_value(self)?;
        for (name, value) in serde_json::Map::deserialize(serde_json::to_value(over)?)? {
            match (&mut all[name], value) {
                (Value::Array(list), Value::Array(more)) => list.extend(more),
                (Value::Object(table), Value::Object(more)) => table.extend(more),
                (place, value) => *place = value,
            }
        }
        Ok(DeployOptions::deserialize(all)?)
    }

    /// What a deploy of this component consists of.
    ///
    /// # Errors
    /// If what is said is for components of wasi:http alone, and this is none, or there is no such limit.
    pub(super) fn spec(mut self, component: Digest) -> anyhow::Result<WorkloadSpec> {
        // What the spec has in another form, or not at all, is taken out.
        let limits = WorkloadLimits::deserialize(json!(take(&mut self.limits))).context("a limit")?;
        let reuse = if take(&mut self.reuse) { Reuse::Always } else { Reuse::Never };
        let bodies = if take(&mut self.stream) { Bodies::Streamed } else { Bodies::Whole };
        let http = match self.key_from.take() {
            Some(key_from) => Some(HttpSpec { key_from, reuse, bodies }),
            None if reuse == Reuse::Always => {
                bail!("to reuse instances is for components of wasi:http, with a key_from")
            }
            None if bodies == Bodies::Streamed => {
                bail!("to stream bodies is for components of wasi:http, with a key_from")
            }
            None => None,
        };
        let timeout_ms = self.timeout.take().map(|timeout| timeout.ms);
        self.allow_missing_imports = false;

        // The rest is read as a node reads it, so an option that no field has is an error.
        let mut rest = serde_json::to_value(self)?;
        rest["component"] = json!(component);
        Ok(WorkloadSpec { limits, http, timeout_ms, ..Manifest::deserialize(rest)?.spec })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn flags_add_to_the_lists_of_the_file_and_replace_its_values() {
        let file = "callers = 'token'\nhost_only = ['a']\ntimeout = '1s'\nallow_missing_imports = true";
        let file: DeployOptions = toml::from_str(file).unwrap();
        let line = ["deploy", "--callers", "open", "--host-only", "b"];
        let flags = DeployOptions::augment_args(Command::new("deploy")).get_matches_from(line);
        let all = file.with(DeployOptions::from_arg_matches(&flags).unwrap()).unwrap();
        assert!(all.allow_missing_imports);
        let host_only = ["a", "b"].map(str::to_owned).into();
        let expected = WorkloadSpec { host_only, timeout_ms: Some(1_000), ..WorkloadSpec::default() };
        assert_eq!(all.spec(Digest::default()).unwrap(), expected);
    }

    #[test]
    fn what_is_said_now_goes_over_what_the_directory_says() {
        let text = "key_from = \"path:1\"\ngrants = [\"http:a\"]\n[config]\ncolour = \"blue\"\nsize = \"1\"";
        let file: DeployOptions = toml::from_str(text).unwrap();
        let now = DeployOptions {
            reuse: true,
            grants: vec!["http:b".parse().unwrap()],
            config: [("colour".to_owned(), "red".to_owned())].into(),
            ..DeployOptions::default()
        };
        let component = Digest([7; 32]);
        let spec = file.with(now).unwrap().spec(component).unwrap();
        let settings =
            [("colour", "red"), ("size", "1")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let http =
            HttpSpec { key_from: "path:1".parse().unwrap(), reuse: Reuse::Always, bodies: Bodies::Whole };
        let expected = WorkloadSpec {
            config: settings.into(),
            grants: ["http:a", "http:b"].map(|grant| grant.parse().unwrap()).into(),
            http: Some(http),
            ..WorkloadSpec::of(component)
        };
        assert_eq!(spec, expected);
        let odd = DeployOptions { limits: [("patience".to_owned(), 1)].into(), ..DeployOptions::default() };
        assert!(format!("{:#}", odd.spec(component).unwrap_err()).contains("patience"));
        let reused = DeployOptions { reuse: true, ..DeployOptions::default() };
        assert!(reused.spec(component).is_err());
        let streamed = DeployOptions { stream: true, ..DeployOptions::default() };
        assert!(streamed.clone().spec(component).is_err());
        let keyed = DeployOptions { key_from: Some("path:1".parse().unwrap()), ..streamed };
        assert_eq!(keyed.spec(component).unwrap().http.unwrap().bodies, Bodies::Streamed);
    }
}
