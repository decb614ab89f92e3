//! The format levels that this process can read, and the handling of data at a higher level.
//!
//! A cluster writes at its active level. That level is stored in the control log, is raised only once every
//! member has confirmed support for the higher level, and never decreases.

mod mark;
mod outdated;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use shardloom_control::level::{self, FormatLevel, LEVEL, LEVEL_FLOOR, LEVEL_MIN};

pub use mark::{FormatMark, FormatMarkError};
pub use outdated::OutdatedSignal;

/// Environment variable that caps the readable level below [`LEVEL`], so that the process behaves like the
/// previous release. Upgrade tests use it to run old and new nodes from one binary.
pub const LEVEL_MAX_VARIABLE: &str = "SHARDLOOM_FORMATS_MAX";
/// Returns the encoded size of a value. A value that cannot be encoded exceeds every limit.
pub(crate) fn encoded_bytes(value: &impl serde::Serialize) -> u64 {
    postcard::serialized_size(value).map_or(u64::from(u32::MAX), |bytes| bytes as u64)
}

/// Returns the newest level that this process reads: [`LEVEL`], unless [`LEVEL_MAX_VARIABLE`] sets a lower
/// one.
pub fn highest() -> FormatLevel {
    static HIGHEST: LazyLock<FormatLevel> = LazyLock::new(|| {
        let configured_level = std::env::var(LEVEL_MAX_VARIABLE).ok().and_then(|text| text.parse().ok());
        configured_level.map_or(LEVEL, |level| FormatLevel(level).clamp(LEVEL_FLOOR, LEVEL))
    });
    *HIGHEST
}

/// The error for data that was written by a newer build.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{subject} was written by a newer build (formats {}): start the newer binary; this build supports \
     up to {}",
    describe_level(*level), highest()
)]
pub struct NewerBuildError {
    /// A description of the data.
    pub subject: &'static str,
    /// The data's format level, if known.
    pub level: Option<FormatLevel>,
}

fn describe_level(level: Option<FormatLevel>) -> String {
    level.map_or_else(|| "unknown to this build".to_owned(), |level| level.to_string())
}

/// Adds this build's format level to a node's labels.
pub fn with_level_label(labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    level::with_label(labels, highest())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_build_error_suggests_fix() {
        let error = NewerBuildError { subject: "this data", level: Some(FormatLevel(3)) }.to_string();
        assert!(
            error.starts_with(
                "this data was written by a newer build (formats level 3): start the newer binary"
            )
        );
    }
}
