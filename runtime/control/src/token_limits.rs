//! Token limits: the workloads that a token covers, and its expiry.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use shardloom_protocol::environment::{self, NAME_BYTES_MAX};

use crate::level::{self, FormatLevel};

/// Maximum number of workload names or prefixes per token. They are matched on every use of the token.
pub(crate) const TOKEN_WORKLOADS_MAX: usize = 32;

/// A token's restrictions in addition to its role. The default has none: the token covers the whole cluster
/// until it is revoked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenLimits {
    /// The only workloads that the token covers. If empty, the token covers the whole cluster.
    pub workloads: BTreeSet<WorkloadPattern>,
    /// The cluster time at which the leader revokes the token, in milliseconds since 1970.
    pub ends_at_unix_ms: Option<u64>,
}

impl TokenLimits {
    /// Returns whether the token covers the whole cluster and does not expire.
    pub fn is_unrestricted(&self) -> bool {
        *self == TokenLimits::default()
    }

    /// Returns whether the token covers the whole cluster.
    pub fn is_cluster_wide(&self) -> bool {
        self.workloads.is_empty()
    }

    /// Returns whether the token covers a workload.
    pub fn covers(&self, workload: &str) -> bool {
        self.is_cluster_wide() || self.workloads.iter().any(|pattern| pattern.matches(workload))
    }

    /// Formats the workload patterns as a comma-separated list.
    pub fn format_workloads(&self) -> String {
        self.workloads.iter().map(|pattern| &*pattern.0).collect::<Vec<&str>>().join(", ")
    }

    /// Returns the format level that these limits require. Older nodes would treat the token as unrestricted.
    pub(crate) fn level(&self) -> FormatLevel {
        let levels = self.workloads.iter().map(|pattern| level::required_by_name(&pattern.0));
        levels.fold(FormatLevel(if self.is_unrestricted() { 1 } else { 9 }), FormatLevel::max)
    }
}

impl fmt::Display for TokenLimits {
    /// Formats the limits as a suffix for the token's description.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_cluster_wide() {
            write!(f, " for {}", self.format_workloads())?;
        }
        if self.ends_at_unix_ms.is_some() {
            f.write_str(", with an expiry")?;
        }
        Ok(())
    }
}

/// `NAME` or `NAME@ENVIRONMENT`, where each part can be a prefix followed by `*`. Without `@`, it matches
/// only in the default environment. `@*` matches in all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct WorkloadPattern(String);

/// The error for an invalid workload pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid workload pattern {0:?}: expected a workload name, or a prefix pattern such as preview-* or \
     shop*@staging"
)]
pub struct ParsePatternError(String);

impl WorkloadPattern {
    pub fn matches(&self, workload: &str) -> bool {
        let part_matches = |pattern: &str, part: &str| match pattern.strip_suffix('*') {
            Some(prefix) => part.starts_with(prefix),
            None => part == pattern,
        };
        let (pattern, workload) = (environment::split(&self.0), environment::split(workload));
        part_matches(pattern.0, workload.0)
            && part_matches(pattern.1.unwrap_or_default(), workload.1.unwrap_or_default())
    }
}

impl FromStr for WorkloadPattern {
    type Err = ParsePatternError;

    fn from_str(text: &str) -> Result<WorkloadPattern, ParsePatternError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let is_valid =
            |part: &str| !part.is_empty() && part.strip_suffix('*').unwrap_or(part).chars().all(is_allowed);
        let (name, suffix) = environment::split(text);
        let is_valid_suffix = suffix.is_none_or(|suffix| is_valid(suffix) && suffix != environment::DEFAULT);
        if text.len() > NAME_BYTES_MAX || !is_valid(name) || !is_valid_suffix {
            return Err(ParsePatternError(text.chars().take(NAME_BYTES_MAX).collect()));
        }
        Ok(WorkloadPattern(text.to_owned()))
    }
}

impl fmt::Display for WorkloadPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<WorkloadPattern> for String {
    fn from(workloads: WorkloadPattern) -> String {
        workloads.0
    }
}

impl TryFrom<String> for WorkloadPattern {
    type Error = ParsePatternError;

    fn try_from(text: String) -> Result<WorkloadPattern, ParsePatternError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_covers_matching_workloads() {
        let limits = |patterns: &[&str]| TokenLimits {
            workloads: patterns.iter().map(|text| text.parse().unwrap()).collect(),
            ends_at_unix_ms: None,
        };
        let some = limits(&["shop", "preview-*"]);
        let coverage =
            ["shop", "shop2", "preview-", "preview-7", "preview", "bank"].map(|name| some.covers(name));
        assert_eq!(coverage, [true, false, true, true, false, false]);
        assert!(
            !some.is_cluster_wide() && !limits(&["*"]).is_cluster_wide() && limits(&["*"]).covers("bank")
        );
        assert!(limits(&[]).covers("bank") && limits(&[]).is_cluster_wide());
        for text in ["", "a*b", "**", "a b", "a/b", "a@", "@x", "a@x@y", "a@*x", "a@default"] {
            assert!(text.parse::<WorkloadPattern>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn pattern_stays_in_its_environment() {
        let names = ["shop", "shop-cart", "shop@pr", "shop-cart@pr", "shop@pr-7", "bank@pr"];
        for (pattern, covered, level) in [
            ("shop*", "shop shop-cart", 9),
            ("*", "shop shop-cart", 9),
            ("shop@pr", "shop@pr", 12),
            ("shop*@pr", "shop@pr shop-cart@pr", 12),
            ("*@pr-*", "shop@pr-7", 12),
            ("shop@*", "shop shop@pr shop@pr-7", 12),
        ] {
            let limits = TokenLimits { workloads: [pattern.parse().unwrap()].into(), ends_at_unix_ms: None };
            assert_eq!(
                Vec::from_iter(names.into_iter().filter(|name| limits.covers(name))).join(" "),
                covered
            );
            assert_eq!(limits.level(), FormatLevel(level));
        }
    }
}
