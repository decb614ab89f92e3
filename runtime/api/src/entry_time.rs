//! Timestamps of Raft log entries. Each type is a group of fields that is flattened into a response: the
//! entry's index, and its time if the node knows it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The time at which a Raft log entry was written, according to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryTime {
    /// Milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The same time in RFC 3339 format.
    pub text: String,
    /// Whether the entry may have been written earlier, because the node was down at the time.
    pub is_upper_bound: bool,
}

/// Declares a group of timestamp fields and its display format.
macro_rules! entry_time_fields {
    ($(#[$about:meta])* $name:ident { $(#[$doc:meta])* $index:ident, $at:ident, $at_unix_ms:ident, $at_is_latest:ident }) => {
        $(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(default)]
        pub struct $name {
            $(#[$doc])*
            pub $index: u64,
            /// The time of the Raft log entry, in RFC 3339 format. Omitted if unknown.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $at: Option<String>,
            /// The time of the Raft log entry, in milliseconds since the Unix epoch.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $at_unix_ms: Option<u64>,
            /// True if the time is only an upper bound. Omitted otherwise.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub $at_is_latest: bool,
        }

        impl $name {
            /// Creates the fields for the entry at `index`.
            pub fn new(index: u64, time: Option<EntryTime>) -> $name {
                match time {
                    None => $name { $index: index, ..$name::default() },
                    Some(EntryTime { unix_ms, text, is_upper_bound }) => $name {
                        $index: index,
                        $at: Some(text),
                        $at_unix_ms: Some(unix_ms),
                        $at_is_latest: is_upper_bound,
                    },
                }
            }

            /// Formats the time for display. Falls back to the entry index if the node does not know the
            /// time, or is too old to report it.
            pub fn display(&self) -> String {
                match (&self.$at, self.$at_is_latest) {
                    (None, _) => format!("entry {}", self.$index),
                    (Some(at), false) => at.clone(),
                    (Some(at), true) => format!("{at} or before"),
                }
            }
        }
    };
}

entry_time_fields! {
    /// A Raft log entry and its timestamp.
    Entry {
        /// The entry's Raft log index.
        index, at, at_unix_ms, at_is_latest
    }
}

entry_time_fields! {
    /// The time at which a change took effect.
    Since {
        /// The Raft log index at which this took effect.
        since, since_at, since_at_unix_ms, since_at_is_latest
    }
}

entry_time_fields! {
    /// The start of a counting period.
    CountedSince {
        /// The Raft log index from which calls are counted.
        counted_since, counted_since_at, counted_since_at_unix_ms, counted_since_at_is_latest
    }
}

entry_time_fields! {
    /// The time of a deploy.
    Deployed {
        /// The Raft log index of the deploy.
        deployed, deployed_at, deployed_at_unix_ms, deployed_at_is_latest
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn displays_time_if_known() {
        let entry_time = |is_upper_bound| EntryTime {
            unix_ms: 5,
            text: "1970-01-01T00:00:00.005Z".into(),
            is_upper_bound,
        };
        assert_eq!(Since::new(7, None).display(), "entry 7");
        assert_eq!(Since::new(7, Some(entry_time(false))).display(), "1970-01-01T00:00:00.005Z");
        assert_eq!(Since::new(7, Some(entry_time(true))).display(), "1970-01-01T00:00:00.005Z or before");
    }

    #[test]
    fn omits_unknown_time() {
        assert_eq!(serde_json::to_value(Entry::new(7, None)).unwrap(), json!({ "index": 7 }));
    }
}
