//! The WIT worlds that a host runs, and the imports that each may use.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of a component, determined by its exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum World {
    /// `shard-handler`: a workload.
    ShardHandler,
    /// A wasi:http 0.2 or 0.3 component, which is also a workload.
    HttpHandler,
    /// `shard-function`: maps a key to a shard.
    ShardFunction,
    /// `shard-weigher` or `shard-weigher-v2`: maps loads to weights.
    ShardWeigher,
    /// `pool-function`: maps a key to a pool.
    PoolFunction,
}

/// Imports that are always available to a handler. Our own interfaces match any 0.1.x version, because patch
/// versions only add functions.
const HANDLER_GRANTS: [&str; 30] = [
    "shardloom:shard/store@0.1.",
    TIMERS,
    CALENDAR,
    MESSAGES,
    EXPIRY,
    ERASURE,
    QUERIES,
    FEED,
    BINARY_FEED,
    SOCKETS,
    EPHEMERAL_FRAMES,
    TEXT,
    TRANSACTION,
    RANGES,
    SQL,
    "shardloom:shard/sql-cursors@0.1.",
    "shardloom:shard/shard-info@0.1.",
    PLACEMENT,
    CRYPTO,
    "shardloom:shard/intl@0.1.",
    "shardloom:shard/objects@0.1.",
    "shardloom:shard/partial-commits@0.1.",
    "wasi:logging/logging@0.1.0-draft",
    "wasi:config/store@0.2.0-rc.1",
    "wasi:keyvalue/store@0.2.0-draft",
    "wasi:keyvalue/atomics@0.2.0-draft",
    "wasi:keyvalue/batch@0.2.0-draft",
    "wasi:keyvalue/store@0.2.0-draft2",
    "wasi:keyvalue/atomics@0.2.0-draft2",
    "wasi:keyvalue/batch@0.2.0-draft2",
];

/// Interfaces that other hosts have linked under several draft versions with the same functions. They match
/// any version, or no version.
const ANY_VERSION: [&str; 5] = [CONFIG_STORE, CONFIG_RUNTIME, LOGGING, TRACING, "wasi:otel/types"];
/// The config interface in newer drafts.
pub(crate) const CONFIG_STORE: &str = "wasi:config/store";
/// The config interface in older drafts.
pub(crate) const CONFIG_RUNTIME: &str = "wasi:config/runtime";
pub(crate) const TRACING: &str = "wasi:otel/tracing";
pub(crate) const LOGGING: &str = "wasi:logging/logging";

const TIMERS: &str = "shardloom:shard/timers@0.1.";
/// The import for timers with a first date and a time zone.
const CALENDAR: &str = "shardloom:shard/calendar@0.1.";
const MESSAGES: &str = "shardloom:shard/messages@0.1.";
/// The import for values with a TTL.
const EXPIRY: &str = "shardloom:shard/expiry@0.1.";
const ERASURE: &str = "shardloom:shard/erasure@0.1.";
const CRYPTO: &str = "shardloom:shard/crypto@0.1.";
/// The import for querying other objects.
const QUERIES: &str = "shardloom:shard/questions@0.1.";
/// The import for publishing events to subscribers.
const FEED: &str = "shardloom:shard/feed@0.1.";
const BINARY_FEED: &str = "shardloom:shard/binary-feed@0.1.";
const SOCKETS: &str = "shardloom:shard/sockets@0.1.";
const EPHEMERAL_FRAMES: &str = "shardloom:shard/ephemeral-frames@0.1.";
const TEXT: &str = "shardloom:shard/text@0.1.";
const TRANSACTION: &str = "shardloom:shard/transaction@0.1.";
const RANGES: &str = "shardloom:shard/ranges@0.1.";
const PLACEMENT: &str = "shardloom:shard/placement@0.1.";
const SQL: &str = "shardloom:shard/sql@0.1.";
const LEVEL_12_IMPORTS: [&str; 5] = [
    "shardloom:shard/intl@0.1.",
    "shardloom:shard/objects@0.1.",
    "shardloom:shard/partial-commits@0.1.",
    "shardloom:shard/sql-cursors@0.1.",
    PLACEMENT,
];

/// The export of a shard handler.
const HANDLER: &str = "shardloom:shard/handler@0.1.";
/// The export of a shard handler that awaits WASI 0.3 functions.
pub(crate) const ASYNC_HANDLER: &str = "shardloom:shard/async-handler@0.1.";
/// The optional second export of an HTTP component.
pub(crate) const HTTP_HANDLER: &str = "shardloom:shard/http-handler@0.1.";

/// WASI imports that are available to every workload, because many toolchains always import them. Files,
/// sockets and the machine's environment are not accessible through them.
const WASI_GRANTS: [&str; 11] = [
    "wasi:cli/*@0.2.",
    "wasi:clocks/*@0.2.",
    "wasi:filesystem/*@0.2.",
    "wasi:io/*@0.2.",
    "wasi:random/*@0.2.",
    "wasi:sockets/*@0.2.",
    "wasi:cli/*@0.3.",
    "wasi:clocks/*@0.3.",
    "wasi:filesystem/*@0.3.",
    "wasi:random/*@0.3.",
    "wasi:sockets/*@0.3.",
];

/// The imports for HTTP, which are available to every workload.
const HTTP_GRANTS: [&str; 4] = [
    "wasi:http/types@0.2.",
    "wasi:http/outgoing-handler@0.2.",
    "wasi:http/types@0.3.",
    "wasi:http/client@0.3.",
];

/// The exports through which an HTTP component receives requests.
const HTTP_EXPORTS: [&str; 2] = ["wasi:http/incoming-handler@0.2.", "wasi:http/handler@0.3."];

/// Imports for sending HTTP requests. A component that uses them needs a grant when it is deployed.
const OUTGOING_HTTP: [&str; 2] = ["wasi:http/outgoing-handler@0.2.", "wasi:http/client@0.3."];

/// The imports of a weigher, which only describe its input.
const WEIGHER_GRANTS: [&str; 3] =
    ["shardloom:shard/loads@0.1.", "shardloom:shard/load-report@0.1.", SHARD_POOLS];
pub(crate) const SHARD_POOLS: &str = "shardloom:shard/shard-pools@0.1.";

/// The export of a `shard-weigher-v2` component.
pub(crate) const WEIGH_SHARDS: &str = "weigh-shards";

impl World {
    /// Returns the world that an export indicates.
    pub(crate) fn from_export(name: &str) -> Option<World> {
        match name {
            "shard-of" => Some(World::ShardFunction),
            "pool-of" => Some(World::PoolFunction),
            "weigh" | WEIGH_SHARDS => Some(World::ShardWeigher),
            _ if HTTP_EXPORTS.iter().any(|export| matches_pattern(export, name)) => Some(World::HttpHandler),
            _ if name.starts_with(HANDLER) || name.starts_with(ASYNC_HANDLER) => Some(World::ShardHandler),
            _ => None,
        }
    }

    /// Returns the patterns of the allowed imports. A version that ends in a dot is a prefix match, and `*`
    /// matches every interface of a package.
    pub(crate) fn grants(self) -> impl Iterator<Item = &'static str> {
        let sets: &[&[&str]] = match self {
            World::ShardHandler | World::HttpHandler => &[&HANDLER_GRANTS, &WASI_GRANTS, &HTTP_GRANTS],
            World::ShardFunction | World::PoolFunction => &[],
            World::ShardWeigher => &[&WEIGHER_GRANTS],
        };
        sets.iter().copied().flatten().copied()
    }

    /// Returns whether components of this world receive calls.
    pub(crate) fn is_workload(self) -> bool {
        matches!(self, World::ShardHandler | World::HttpHandler)
    }

    pub(crate) fn is_granted(self, import: &str) -> bool {
        let name = import.split_once('@').map_or(import, |(name, _)| name);
        (self.is_workload() && ANY_VERSION.contains(&name))
            || self.grants().any(|grant| matches_pattern(grant, import))
    }
}

/// Returns the component's import for sending HTTP requests, if it has one.
pub fn outgoing_http(imports: &[String]) -> Option<&String> {
    imports.iter().find(|import| OUTGOING_HTTP.iter().any(|name| matches_pattern(name, import)))
}

/// Returns the imports that are not available in `world`. Calling one of them traps.
pub fn missing_imports(world: World, imports: &[String]) -> Vec<&str> {
    imports.iter().map(String::as_str).filter(|import| !world.is_granted(import)).collect()
}

/// Returns whether a component can send messages.
pub fn imports_messages(imports: &[String]) -> bool {
    imports.iter().any(|import| matches_pattern(MESSAGES, import))
}

/// Returns whether a component can query other objects.
pub fn imports_queries(imports: &[String]) -> bool {
    imports.iter().any(|import| matches_pattern(QUERIES, import))
}

/// Returns an imported interface that release 0.2.0 lacks.
pub fn level_12_import(imports: &[String]) -> Option<&str> {
    let is_new = |import: &&str| LEVEL_12_IMPORTS.iter().any(|pattern| matches_pattern(pattern, import));
    imports.iter().map(String::as_str).find(is_new)
}

/// Returns whether a component can use SQL.
pub(crate) fn imports_sql(imports: &[String]) -> bool {
    imports.iter().any(|import| matches_pattern(SQL, import))
}

/// Returns whether a component imports any part of WASI 0.3, which is asynchronous.
pub(crate) fn imports_wasi_0_3(imports: &[String]) -> bool {
    imports.iter().any(|import| import.starts_with("wasi:") && import.contains("@0.3."))
}

fn matches_pattern(grant: &str, import: &str) -> bool {
    let (Some((name, version)), Some((imported_name, imported_version))) =
        (grant.split_once('@'), import.split_once('@'))
    else {
        return false;
    };
    let name_matches = match name.strip_suffix('*') {
        Some(package) => imported_name.starts_with(package),
        None => imported_name == name,
    };
    // A release candidate is a different interface from the release.
    let is_release =
        |imported_version: &str| imported_version.starts_with(version) && !imported_version.contains('-');
    let version_matches =
        if version.ends_with('.') { is_release(imported_version) } else { imported_version == version };
    name_matches && version_matches
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            World::ShardHandler => "shard-handler",
            World::HttpHandler => "http-handler",
            World::ShardFunction => "shard-function",
            World::PoolFunction => "pool-function",
            World::ShardWeigher => "shard-weigher",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_version_matching() {
        assert!(World::ShardHandler.is_granted("shardloom:shard/shard-info@0.1.0"));
        assert!(World::ShardHandler.is_granted("shardloom:shard/shard-info@0.1.7"));
        assert!(!World::ShardHandler.is_granted("shardloom:shard/shard-info@0.2.0"));
        assert!(World::ShardHandler.is_granted("wasi:config/store@0.2.0-rc.1"));
        assert!(!World::ShardHandler.is_granted("wasi:config/other@0.2.0-rc.1"));
        for import in
            ["wasi:config/store@0.2.0-draft", "wasi:config/runtime@0.2.0-draft", "wasi:logging/logging"]
        {
            assert!(
                World::HttpHandler.is_granted(import) && !World::ShardWeigher.is_granted(import),
                "{import}"
            );
        }
        assert!(World::ShardHandler.is_granted("wasi:keyvalue/store@0.2.0-draft2"));
        assert!(!World::ShardHandler.is_granted("wasi:keyvalue/store@0.2.0-draft3"));
        assert!(!World::ShardFunction.is_granted("wasi:logging/logging@0.1.0-draft"));
    }

    #[test]
    fn wasi_and_http_grants() {
        for import in ["wasi:cli/environment@0.2.3", "wasi:io/poll@0.2.0", "wasi:clocks/types@0.3.0"] {
            assert!(World::HttpHandler.is_granted(import), "{import}");
            assert!(World::ShardHandler.is_granted(import), "{import}");
            assert!(!World::ShardFunction.is_granted(import), "{import}");
            assert!(!World::ShardWeigher.is_granted(import), "{import}");
        }
        for import in ["wasi:http/types@0.2.3", "wasi:http/client@0.3.0"] {
            assert!(World::HttpHandler.is_granted(import), "{import}");
            assert!(World::ShardHandler.is_granted(import), "{import}");
        }
        for import in [
            "wasi:nn/graph@0.2.0",
            "wasi:http/handler@0.3.0",
            "wasi:cli/run@0.4.0",
            "wasi:cli/stdout@0.3.0-rc-2026-03-15",
            "env",
        ] {
            assert!(!World::HttpHandler.is_granted(import), "{import}");
        }
        assert_eq!(World::from_export("wasi:http/handler@0.3.0-rc-2026-03-15"), None);
        let imports = ["wasi:http/types@0.2.3".to_owned(), "wasi:http/outgoing-handler@0.2.3".to_owned()];
        assert_eq!(outgoing_http(&imports), Some(&imports[1]));
        assert_eq!(outgoing_http(&imports[..1]), None);
    }
}
