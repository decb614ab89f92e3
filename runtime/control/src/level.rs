//! Format levels, which version the formats of logs, snapshots and messages. A cluster writes the formats of
//! its active level, which is stored in the control state.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::environment;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::WorkloadSpec;

/// A format level. Every control log starts at [`LEVEL_MIN`], and is raised by later entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FormatLevel(pub u32);

/// The newest level that this build can read. The build writes it once the cluster has reached that level.
pub const LEVEL: FormatLevel = FormatLevel(12);
/// The oldest level at which this build serves, which is that of the previous release. A leader raises a
/// lower level at once, so only the readers of stored data know the levels below it.
pub const LEVEL_FLOOR: FormatLevel = FormatLevel(11);
/// The oldest level of stored data that this build reads.
pub const LEVEL_MIN: FormatLevel = FormatLevel(1);

/// Access rules outlast versions, and a workload can have the callers `local` or `named-token`.
pub const LASTING_RULES: FormatLevel = FormatLevel(12);
/// A restore of selected workloads keeps their old rows until it ends.
pub const STAGED_RESTORES: FormatLevel = FormatLevel(12);
/// One entry changes all workloads of an application.
pub const RELEASES: FormatLevel = FormatLevel(12);
/// A gateway's files can have rules for headers, redirects and routing.
pub const FILE_RULES: FormatLevel = FormatLevel(12);
/// An HTTP grant can cover the subdomains of a domain, or all public hosts.
pub const WILDCARD_GRANTS: FormatLevel = FormatLevel(12);
/// The rows of messages and timers can end with a trace context.
pub const STORED_TRACES: FormatLevel = FormatLevel(12);
/// A node reports its call counts by method.
pub const METHOD_COUNTS: FormatLevel = FormatLevel(12);
/// A feed stores a frame once for several sockets.
pub const SHARED_FRAMES: FormatLevel = FormatLevel(12);
/// The row of a message can exceed 60 KiB, and a log entry with such rows can exceed 1 MiB.
pub const LARGE_MESSAGES: FormatLevel = FormatLevel(12);
/// A workload can have links, and its name or a token's pattern can have an environment.
pub const ENVIRONMENTS: FormatLevel = FormatLevel(12);

/// The map can grow and have pools, and a workload can be resharded.
pub const POOLS: FormatLevel = FormatLevel(12);

/// An object's owner stages a rewind from its history.
pub const OWNER_REWINDS: FormatLevel = FormatLevel(12);

/// Nodes forward all operations as one kind of request.
pub const FORWARDED_OPERATIONS: FormatLevel = FormatLevel(12);

/// The maximum size of a value, and of one call's writes, before values could be split into parts.
const UNDIVIDED_VALUE_BYTES_MAX: u32 = 48 << 10;
const UNDIVIDED_BATCH_BYTES_MAX: u64 = 1 << 20;

/// Returns the level that a workload requires.
pub fn required_by_spec(spec: &WorkloadSpec) -> FormatLevel {
    // Destructure every field, so that a new one cannot be added without a level. Older builds cannot parse
    // its encoding.
    let WorkloadSpec {
        component: _,
        shard_function: _,
        config: _,
        limits,
        http,
        grants,
        state_scope,
        read_only,
        callers,
        key_limits,
        timeout_ms,
        hosts,
        host_only,
        stated_host_only,
        origins,
        resident,
        interrupting,
        history_seconds,
        links,
        pools,
    } = spec;
    if !pools.is_default() {
        return POOLS;
    }
    if !links.is_empty() {
        return ENVIRONMENTS;
    }
    if grants.iter().any(Grant::is_wildcard) {
        return WILDCARD_GRANTS;
    }
    if matches!(callers, AuthMode::Local | AuthMode::NamedToken) || stated_host_only.is_some() {
        return LASTING_RULES;
    }
    if history_seconds.is_some() || limits.object_bytes.is_some() || limits.history_bytes.is_some() {
        return FormatLevel(11);
    }
    if spec.is_gateway() || spec.invoked_workloads().next().is_some() {
        return FormatLevel(11);
    }
    // Older builds reject such a name when they decode it.
    if hosts.iter().any(|host| host.as_str().ends_with(|character: char| character.is_ascii_digit())) {
        return FormatLevel(11);
    }
    if limits.event_bytes.is_some() || limits.subscribers.is_some() || *resident || !interrupting.is_empty() {
        return FormatLevel(10);
    }
    let has_key_from_response =
        http.as_ref().is_some_and(|http| matches!(http.key_from, KeyFrom::FromResponse(_)));
    let has_query_grant = grants.iter().any(|grant| matches!(grant, Grant::Ask { .. }));
    if has_query_grant || !host_only.is_empty() || !origins.is_empty() {
        return FormatLevel(9);
    }
    let has_limits = !key_limits.is_empty() || timeout_ms.is_some();
    if has_key_from_response || has_limits || !callers.is_default() || !hosts.is_empty() {
        return FormatLevel(8);
    }
    let has_call_grant = grants.iter().any(|grant| matches!(grant, Grant::Call { .. }));
    let has_large_writes = limits.value_bytes.is_some_and(|bytes| bytes > UNDIVIDED_VALUE_BYTES_MAX)
        || limits.batch_bytes.is_some_and(|bytes| bytes > UNDIVIDED_BATCH_BYTES_MAX);
    match (has_call_grant || has_large_writes || !read_only.is_empty(), state_scope.is_default()) {
        (true, _) => FormatLevel(7),
        (false, false) => FormatLevel(5),
        (false, true) => LEVEL_MIN,
    }
}

/// Returns the level that a workload's name requires. An older node would let its code out of the
/// environment.
pub fn required_by_name(name: &str) -> FormatLevel {
    if name.contains(environment::SEPARATOR) { ENVIRONMENTS } else { LEVEL_MIN }
}

/// Returns the level that is required to restore a workload from a backup.
pub fn required_by_saved((name, saved_name): (&String, &SavedWorkloadState)) -> FormatLevel {
    let level = match saved_name {
        SavedWorkloadState::Deployed(workload) => workload
            .versions
            .iter()
            .map(|saved_name| required_by_spec(&saved_name.spec))
            .max()
            .unwrap_or(LEVEL_MIN),
        SavedWorkloadState::Protected { .. } => LASTING_RULES,
        SavedWorkloadState::ObjectsLeft(_) => FormatLevel(5),
        SavedWorkloadState::Undeployed(_) | SavedWorkloadState::Rows => LEVEL_MIN,
    };
    level.max(required_by_name(name))
}

/// The label in which a node reports the newest level that its build can read, when it joins and when it
/// starts. Level 1 has no other field for this. A node without the label reads only level 1.
pub const LABEL: &str = "shardloom.formats";

impl Default for FormatLevel {
    fn default() -> FormatLevel {
        LEVEL_MIN
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "level {}", self.0)
    }
}

/// Returns `labels` with the format label for a build that reads level `reads`.
pub fn with_label(labels: BTreeMap<String, String>, reads: FormatLevel) -> BTreeMap<String, String> {
    let mut labels = without_label(labels);
    if reads > LEVEL_MIN {
        labels.insert(LABEL.to_owned(), reads.0.to_string());
    }
    labels
}

/// Returns a node's configured labels, without the format label that its build added.
pub fn without_label(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    labels.remove(LABEL);
    labels
}

/// Returns the newest level that a node's build can read, as reported when it last joined or started.
pub fn from_labels(labels: &BTreeMap<String, String>) -> FormatLevel {
    // Never return less than 1, whatever the label says, so that no node is rejected at level 1.
    labels
        .get(LABEL)
        .and_then(|text| text.parse().ok())
        .map_or(FormatLevel(1), FormatLevel)
        .max(FormatLevel(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ControlCommand;

    #[test]
    fn format_label_round_trips() {
        let own_labels =
            BTreeMap::from([("disk".to_owned(), "nvme".to_owned()), (LABEL.to_owned(), "9".to_owned())]);
        let labels = with_label(own_labels, LEVEL);
        assert_eq!(from_labels(&labels), LEVEL);
        assert_eq!(without_label(labels), BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]));
        assert_eq!(from_labels(&BTreeMap::new()), FormatLevel(1));
    }

    #[test]
    fn host_that_ends_in_a_digit_needs_level_11() {
        let level = |host: &str| {
            Some(
                required_by_spec(&WorkloadSpec {
                    hosts: [host.parse().ok()?].into(),
                    ..WorkloadSpec::default()
                })
                .0,
            )
        };
        assert_eq!(["web", "web1", "127.0.0.1"].map(level), [Some(8), Some(11), None]);
    }

    #[test]
    fn wildcard_grants_need_level_12() {
        let level = |grant: &str| {
            required_by_spec(&WorkloadSpec { grants: vec![grant.parse().unwrap()], ..Default::default() }).0
        };
        assert_eq!(["http:public.", "http:public", "http:*.example.com"].map(level), [1, 12, 12]);
    }

    #[test]
    fn environments_and_links_need_level_12() {
        let links = [("billing".to_owned(), "billing-v2".to_owned())].into();
        assert_eq!(required_by_spec(&WorkloadSpec { links, ..WorkloadSpec::default() }), ENVIRONMENTS);
        let levels = |name: &str| {
            let deploy = ControlCommand::deploy(name.to_owned(), WorkloadSpec::default(), 0, BTreeMap::new());
            [deploy.level(), required_by_saved((&name.to_owned(), &SavedWorkloadState::Rows))]
        };
        assert_eq!(["shop", "shop@staging"].map(levels), [[LEVEL_MIN; 2], [ENVIRONMENTS; 2]]);
    }

    #[test]
    fn history_and_object_quotas_need_level_11() {
        let mut specs = [(); 3].map(|()| WorkloadSpec::default());
        specs[0].history_seconds = Some(60);
        specs[1].limits.object_bytes = Some(1);
        specs[2].limits.history_bytes = Some(1);
        assert_eq!(specs.map(|spec| required_by_spec(&spec)), [FormatLevel(11); 3]);
    }
}
