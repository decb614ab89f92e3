//! The frozen encoding of a [`WorkloadSpec`], used in the control log and for the versions in a backup.
//!
//! Fields are encoded by position, so there will always be exactly six. Every other setting is encoded as a
//! string in the list of grants.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::digest::Digest;
use crate::grant::Grant;
use crate::workload::{DeploySetting, HttpSpec, WorkloadLimits, WorkloadSpec};

#[derive(Serialize, Deserialize)]
struct FrozenSpec {
    component: Digest,
    shard_function: Option<Digest>,
    config: BTreeMap<String, String>,
    limits: WorkloadLimits,
    http: Option<HttpSpec>,
    grants: Vec<String>,
}

/// Serializes the frozen form, in any format.
pub(crate) fn serialize<S: Serializer>(spec: &WorkloadSpec, serializer: S) -> Result<S::Ok, S::Error> {
    let WorkloadSpec { component, shard_function, config, limits, http, grants, .. } = spec.clone();
    let settings = spec.settings();
    let later_limits = [
        ("event-bytes", limits.event_bytes.map(u64::from)),
        ("subscribers", limits.subscribers.map(u64::from)),
        ("object-bytes", limits.object_bytes),
        ("history-bytes", limits.history_bytes),
    ];
    let later_limits =
        later_limits.into_iter().filter_map(|(name, value)| Some(format!("{name}:{}", value?)));
    let grants = grants.iter().map(Grant::to_stored).chain(settings.iter().map(DeploySetting::encode));
    // An entry without a target distinguishes the empty set from none.
    let stated =
        spec.stated_host_only.iter().flat_map(|set| [""].into_iter().chain(set.iter().map(String::as_str)));
    let stated = stated.map(|target| format!("stated-host-only:{target}"));
    let counts = spec.pools.shard_counts.iter().map(|(pool, count)| format!("pool-shards:{pool}={count}"));
    let jurisdictions = spec.pools.jurisdictions.then(|| "jurisdictions:".to_owned());
    let grants = grants.chain(later_limits).chain(stated).chain(counts).chain(jurisdictions).collect();
    let limits = WorkloadLimits {
        event_bytes: None,
        subscribers: None,
        object_bytes: None,
        history_bytes: None,
        ..limits
    };
    FrozenSpec { component, shard_function, config, limits, http, grants }.serialize(serializer)
}

/// Deserializes the frozen form, in any format.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadSpec, D::Error> {
    let FrozenSpec { component, shard_function, config, limits, http, grants } =
        FrozenSpec::deserialize(deserializer)?;
    let mut spec = WorkloadSpec { shard_function, config, limits, http, ..WorkloadSpec::new(component) };
    grants.iter().try_for_each(|entry| spec.apply_entry(entry)).map_err(D::Error::custom)?;
    Ok(spec)
}

/// Human-readable formats use named fields. Binary formats use the frozen form.
impl Serialize for WorkloadSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            WorkloadSpec::serialize(self, serializer)
        } else {
            serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for WorkloadSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadSpec, D::Error> {
        if deserializer.is_human_readable() {
            WorkloadSpec::deserialize(deserializer)
        } else {
            deserialize(deserializer)
        }
    }
}

/// The limits that binary formats encode by position.
#[derive(Serialize, Deserialize)]
#[serde(remote = "WorkloadLimits")]
struct FrozenLimits {
    deadline_ms: Option<u32>,
    memory_bytes: Option<u64>,
    table_elements: Option<u32>,
    reply_bytes: Option<u64>,
    log_bytes_per_s: Option<u32>,
    key_bytes: Option<u32>,
    value_bytes: Option<u32>,
    changes: Option<u32>,
    batch_bytes: Option<u64>,
    state_bytes: Option<u64>,
    #[serde(skip)]
    event_bytes: Option<u32>,
    #[serde(skip)]
    subscribers: Option<u32>,
    #[serde(skip)]
    object_bytes: Option<u64>,
    #[serde(skip)]
    history_bytes: Option<u64>,
}

impl Serialize for WorkloadLimits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            WorkloadLimits::serialize(self, serializer)
        } else {
            FrozenLimits::serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for WorkloadLimits {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadLimits, D::Error> {
        if deserializer.is_human_readable() {
            WorkloadLimits::deserialize(deserializer)
        } else {
            FrozenLimits::deserialize(deserializer)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip_as_grant_entries() {
        let entries = [
            "http:public",
            "state:object",
            "read-only:get",
            "callers:jwt:https://login.example#shop",
            "key-limit:*/=100/s",
            "timeout-ms:300",
            "host:shop.example",
            "host-only:/a:b",
            "origin:https://shop.example",
            "resident:",
            "interrupting:cancel",
            "link:billing=billing@sandbox",
            "pool:eu",
            "pool-prefix:a=b:=us",
            "event-bytes:1000",
            "subscribers:20",
            "stated-host-only:",
            "stated-host-only:/a:b",
            "pool-shards:eu=16",
            "jurisdictions:",
        ];
        let mut spec = WorkloadSpec::default();
        entries.iter().rev().for_each(|entry| spec.apply_entry(entry).unwrap());
        assert_eq!(spec.grants, ["http:public.".parse::<Grant>().unwrap()]);
        let bytes = postcard::to_vec(&spec).unwrap();
        assert_eq!(postcard::from_bytes::<FrozenSpec>(&bytes).unwrap().grants, entries);
        assert_eq!(postcard::from_bytes::<WorkloadSpec>(&bytes).unwrap(), spec);
        assert!(spec.apply_entry("colour:blue").is_err());
    }
}
