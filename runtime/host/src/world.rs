//! The kinds of components that a host runs, and what each may import.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a component is, by what it exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum World {
    /// `shard-handler`: a workload.
    ShardHandler,
    /// A component of wasi:http, 0.2 or 0.3: a workload too.
    HttpHandler,
    /// `shard-function`: key to shard.
    ShardFunction,
    /// `shard-weigher`: loads to weights.
    ShardWeigher,
}

/// Imports that a handler always gets. Our own interfaces match within 0.1.x, which only adds functions.
const HANDLER_GRANTS: [&str; 17] = [
    "shardloom:shard/store@0.1.",
    TIMERS,
    CALENDAR,
    MESSAGES,
    EXPIRY,
    ERASURE,
    QUESTIONS,
    FEED,
    "shardloom:shard/shard-info@0.1.",
    "wasi:logging/logging@0.1.0-draft",
    "wasi:config/store@0.2.0-rc.1",
    "wasi:keyvalue/store@0.2.0-draft",
    "wasi:keyvalue/atomics@0.2.0-draft",
    "wasi:keyvalue/batch@0.2.0-draft",
    "wasi:keyvalue/store@0.2.0-draft2",
    "wasi:keyvalue/atomics@0.2.0-draft2",
    "wasi:keyvalue/batch@0.2.0-draft2",
];

/// Interfaces of which hosts have linked several drafts with the same functions: any version will do, and none.
const ANY_VERSION: [&str; 5] = [CONFIG_STORE, CONFIG_RUNTIME, LOGGING, TRACING, "wasi:otel/types"];
/// Settings, in their newer drafts.
pub(crate) const CONFIG_STORE: &str = "wasi:config/store";
/// Settings, in their older drafts.
pub(crate) const CONFIG_RUNTIME: &str = "wasi:config/runtime";
/// What a guest adds to traces.
pub(crate) const TRACING: &str = "wasi:otel/tracing";
/// The log.
pub(crate) const LOGGING: &str = "wasi:logging/logging";

/// The import by which a component sets timers.
const TIMERS: &str = "shardloom:shard/timers@0.1.";
/// The import by which it gives them a first date and a zone.
const CALENDAR: &str = "shardloom:shard/calendar@0.1.";
/// The import by which a component sends messages.
const MESSAGES: &str = "shardloom:shard/messages@0.1.";
/// The import by which a component writes values that expire.
const EXPIRY: &str = "shardloom:shard/expiry@0.1.";
/// The import by which a component erases objects.
const ERASURE: &str = "shardloom:shard/erasure@0.1.";
/// The import by which a component asks other objects.
const QUESTIONS: &str = "shardloom:shard/questions@0.1.";
/// The import by which a component tells followers.
const FEED: &str = "shardloom:shard/feed@0.1.";

/// Imports that every workload gets as well, because compilers for many languages import WASI whatever the
/// program does. There is nothing behind files, sockets and the environment.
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

/// What makes a component one of wasi:http.
const HTTP_GRANTS: [&str; 4] = [
    "wasi:http/types@0.2.",
    "wasi:http/outgoing-handler@0.2.",
    "wasi:http/types@0.3.",
    "wasi:http/client@0.3.",
];

/// The exports by which a component takes requests.
const HTTP_EXPORTS: [&str; 2] = ["wasi:http/incoming-handler@0.2.", "wasi:http/handler@0.3."];

/// Imports with which a component can send requests: it needs a grant for that when it is deployed.
const OUTGOING_HTTP: [&str; 2] = ["wasi:http/outgoing-handler@0.2.", "wasi:http/client@0.3."];

/// Types only: nothing in it can be called.
const WEIGHER_GRANTS: [&str; 1] = ["shardloom:shard/loads@0.1."];

impl World {
    /// The world that an export speaks for.
    pub(crate) fn of_export(name: &str) -> Option<World> {
        match name {
            "shard-of" => Some(World::ShardFunction),
            "weigh" => Some(World::ShardWeigher),
            _ if HTTP_EXPORTS.iter().any(|export| stands_for(export, name)) => Some(World::HttpHandler),
            _ if name.starts_with("shardloom:shard/handler@0.1.") => Some(World::ShardHandler),
            _ => None,
        }
    }

    /// What it may import: a version that ends in a dot matches all that begin with it, and `*` matches every
    /// interface.
    pub(crate) fn grants(self) -> impl Iterator<Item = &'static str> {
        let sets: &[&[&str]] = match self {
            World::ShardHandler => &[&HANDLER_GRANTS, &WASI_GRANTS],
            World::HttpHandler => &[&HANDLER_GRANTS, &WASI_GRANTS, &HTTP_GRANTS],
            World::ShardFunction => &[],
            World::ShardWeigher => &[&WEIGHER_GRANTS],
        };
        sets.iter().copied().flatten().copied()
    }

    /// Whether calls go to it.
    pub(crate) fn is_workload(self) -> bool {
        matches!(self, World::ShardHandler | World::HttpHandler)
    }

    pub(crate) fn is_granted(self, import: &str) -> bool {
        let name = import.split_once('@').map_or(import, |(name, _)| name);
        (self.is_workload() && ANY_VERSION.contains(&name))
            || self.grants().any(|grant| stands_for(grant, import))
    }
}

/// The import by which a component can send HTTP requests, if it has one.
pub fn outgoing_http(imports: &[String]) -> Option<&String> {
    imports.iter().find(|import| OUTGOING_HTTP.iter().any(|name| stands_for(name, import)))
}

/// What a workload imports that is not there: a call of it traps.
pub fn missing(world: World, imports: &[String]) -> Vec<&str> {
    imports.iter().map(String::as_str).filter(|import| !world.is_granted(import)).collect()
}

/// Whether a component can set timers.
pub fn sets_timers(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(TIMERS, import))
}

/// Whether a component can set timers by the calendar.
pub fn has_calendar(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(CALENDAR, import))
}

/// Whether a component can send messages.
pub fn sends_messages(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(MESSAGES, import))
}

/// Whether a component can write values that expire.
pub fn has_values_expire(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(EXPIRY, import))
}

/// Whether a component can erase objects.
pub fn erases_objects(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(ERASURE, import))
}

/// Whether a component can ask other objects.
pub fn asks(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(QUESTIONS, import))
}

/// Whether a component can tell followers.
pub fn publishes(imports: &[String]) -> bool {
    imports.iter().any(|import| stands_for(FEED, import))
}

/// Whether a component imports anything of WASI 0.3, which is asynchronous.
pub(crate) fn has_wasi_0_3(imports: &[String]) -> bool {
    imports.iter().any(|import| import.starts_with("wasi:") && import.contains("@0.3."))
}

fn stands_for(grant: &str, import: &str) -> bool {
    let (Some((name, version)), Some((imported, of))) = (grant.split_once('@'), import.split_once('@'))
    else {
        return false;
    };
    let named = match name.strip_suffix('*') {
        Some(package) => imported.starts_with(package),
        None => imported == name,
    };
    // A candidate of a release is another interface than the release.
    let released = |of: &str| of.starts_with(version) && !of.contains('-');
    let versioned = if version.ends_with('.') { released(of) } else { of == version };
    named && versioned
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            World::ShardHandler => "shard-handler",
            World::HttpHandler => "http-handler",
            World::ShardFunction => "shard-function",
            World::ShardWeigher => "shard-weigher",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_interfaces_match_within_the_minor_version_and_drafts_exactly() {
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
    fn every_workload_may_import_wasi_and_one_of_wasi_http_sends_requests_by_two_names() {
        for import in ["wasi:cli/environment@0.2.3", "wasi:io/poll@0.2.0", "wasi:clocks/types@0.3.0"] {
            assert!(World::HttpHandler.is_granted(import), "{import}");
            assert!(World::ShardHandler.is_granted(import), "{import}");
            assert!(!World::ShardFunction.is_granted(import), "{import}");
            assert!(!World::ShardWeigher.is_granted(import), "{import}");
        }
        for import in ["wasi:http/types@0.2.3", "wasi:http/client@0.3.0"] {
            assert!(World::HttpHandler.is_granted(import), "{import}");
            assert!(!World::ShardHandler.is_granted(import), "{import}");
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
        assert_eq!(World::of_export("wasi:http/handler@0.3.0-rc-2026-03-15"), None);
        let imports = ["wasi:http/types@0.2.3".to_owned(), "wasi:http/outgoing-handler@0.2.3".to_owned()];
        assert_eq!(outgoing_http(&imports), Some(&imports[1]));
        assert_eq!(outgoing_http(&imports[..1]), None);
    }
}
