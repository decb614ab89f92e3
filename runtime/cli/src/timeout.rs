//! Parses and formats durations such as `500ms`, `60s` or `1m`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A timeout given on the command line or in `shardloom.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Timeout {
    /// Milliseconds, always greater than zero.
    pub(super) ms: u32,
}

impl FromStr for Timeout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (count, unit) = text.split_at(digits);
        let unit_ms = match unit.trim() {
            "ms" => Some(1),
            "s" => Some(1_000),
            "m" | "min" => Some(60_000),
            _ => None,
        };
        let ms = count.parse::<u32>().ok().zip(unit_ms).and_then(|(count, unit)| count.checked_mul(unit));
        let ms = ms
            .filter(|ms| *ms > 0)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_unit() {
        for (text, ms) in [("500ms", 500), ("60s", 60_000), ("1m", 60_000), ("2 min", 120_000)] {
            assert_eq!(text.parse::<Timeout>().unwrap().ms, ms, "{text}");
        }
        assert_eq!([1_500, 60_000].map(|ms| Timeout { ms }.to_string()), ["1500ms", "60s"]);
        for text in ["", "60", "0s", "-1s", "1h", "99999999m", "s"] {
            assert!(text.parse::<Timeout>().is_err(), "{text:?}");
        }
    }
}
