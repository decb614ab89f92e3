//! Parses and formats durations such as `500ms`, `60s`, `12h` or `90d`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use serde::{Deserialize, Serialize};

/// Parses a positive number of whole milliseconds. A number without a unit is in seconds.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let duration = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        // jiff would read a time of day, such as `09:30:00`, as a duration.
        Err(_) if text.contains(':') => return None,
        Err(_) => {
            let span: Span = text.parse().ok()?;
            span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()?
        }
    };
    (!duration.is_zero() && duration.subsec_nanos().is_multiple_of(1_000_000)).then_some(duration)
}

/// A timeout given on the command line or in `shardloom.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Timeout {
    /// Milliseconds, always greater than zero.
    pub(crate) ms: u32,
}

impl FromStr for Timeout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The unit is required, because other timeout flags take plain milliseconds.
        let ms = parse(text)
            .filter(|_| text.contains(char::is_alphabetic))
            .and_then(|duration| u32::try_from(duration.as_millis()).ok())
            .ok_or_else(|| format!("invalid duration {text:?}: expected a value such as 500ms, 60s or 1m"))?;
        Ok(Self { ms })
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ms % 1_000 {
            0 => write!(f, "{}s", self.ms / 1_000),
            _ => write!(f, "{}ms", self.ms),
        }
    }
}

impl From<Timeout> for String {
    fn from(timeout: Timeout) -> Self {
        timeout.to_string()
    }
}

impl TryFrom<String> for Timeout {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The retention of a workload's history. Zero is written as `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Retention {
    pub(crate) seconds: u32,
}

impl FromStr for Retention {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = if text == "off" {
            Some(0)
        } else {
            Age::from_str(text).ok().and_then(|age| age.seconds.try_into().ok())
        };
        seconds
            .map(|seconds| Self { seconds })
            .ok_or_else(|| format!("invalid retention {text:?}: expected a value such as 24h or 7d, or off"))
    }
}

impl From<Retention> for String {
    fn from(retention: Retention) -> Self {
        match retention.seconds {
            0 => "off".to_owned(),
            seconds => Age { seconds: seconds.into() }.to_string(),
        }
    }
}

impl TryFrom<String> for Retention {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A token's lifetime, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime {
    /// Always greater than zero.
    pub(crate) seconds: u64,
}

impl FromStr for Lifetime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let duration = parse(text).filter(|duration| duration.subsec_nanos() == 0).ok_or_else(|| {
            format!("invalid duration {text:?}; use a value such as 90d, 12h or 900 (seconds)")
        })?;
        Ok(Self { seconds: duration.as_secs() })
    }
}

/// The age of a backup, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Age {
    pub(crate) seconds: u64,
}

impl FromStr for Age {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The unit is required, because reading a number of days as seconds would delete backups.
        let duration = parse(text)
            .filter(|duration| duration.subsec_nanos() == 0 && text.contains(char::is_alphabetic))
            .ok_or_else(|| format!("invalid duration {text:?}: expected a value such as 12h, 30d or 8w"))?;
        Ok(Self { seconds: duration.as_secs() })
    }
}

impl From<Age> for Duration {
    fn from(age: Age) -> Duration {
        Duration::from_secs(age.seconds)
    }
}

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.seconds % 3_600 {
            0 => write!(f, "{}h", self.seconds / 3_600),
            _ => write!(f, "{}s", self.seconds),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_requires_unit() {
        for (text, ms) in
            [("500ms", 500), ("60s", 60_000), ("1m", 60_000), ("2 min", 120_000), ("1h", 3_600_000)]
        {
            assert_eq!(text.parse::<Timeout>().unwrap().ms, ms, "{text}");
        }
        assert_eq!([1_500, 60_000].map(|ms| Timeout { ms }.to_string()), ["1500ms", "60s"]);
        for text in ["", "60", "0s", "-1s", "1y", "99999999m", "s", "1us", "1s ago"] {
            assert!(text.parse::<Timeout>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn age_requires_unit() {
        assert_eq!("2d".parse::<Age>().unwrap().to_string(), "48h");
        // `6M` may mean months. As minutes, it would delete backups.
        for text in ["30", "6M", "6mo"] {
            assert!(text.parse::<Age>().is_err(), "{text}");
        }
    }

    #[test]
    fn lifetime_defaults_to_seconds() {
        for (text, seconds) in
            [("900", 900), ("60s", 60), ("5min", 300), ("12h", 43_200), ("90d", 7_776_000), ("1w", 604_800)]
        {
            assert_eq!(text.parse::<Lifetime>().unwrap().seconds, seconds, "{text}");
        }
        for text in ["", "0", "0d", "-1", "1y", "d", "1.5s", "09:30:00", "500ms", "99999999999999999d"] {
            assert!(text.parse::<Lifetime>().is_err(), "{text:?}");
        }
    }
}
