//! Token lifetimes, such as `90d`, `12h` or a number of seconds.

use std::str::FromStr;

/// A duration in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lifetime {
    /// Always greater than zero.
    pub(super) seconds: u64,
}

impl FromStr for Lifetime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (count, unit) = text.split_at(digits);
        let unit_s = match unit.trim() {
            "" | "s" => Some(1),
            "m" | "min" => Some(60),
            "h" => Some(3_600),
            "d" => Some(86_400),
            "w" => Some(7 * 86_400),
            _ => None,
        };
        let seconds = count.parse::<u64>().ok().zip(unit_s).and_then(|(count, unit)| count.checked_mul(unit));
        let seconds = seconds.filter(|seconds| *seconds > 0).ok_or_else(|| {
            format!("invalid duration {text:?}; use a value such as 90d, 12h or 900 (seconds)")
        })?;
        Ok(Self { seconds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_units_defaulting_to_seconds() {
        for (text, seconds) in
            [("900", 900), ("60s", 60), ("5min", 300), ("12h", 43_200), ("90d", 7_776_000), ("1w", 604_800)]
        {
            assert_eq!(text.parse::<Lifetime>().unwrap().seconds, seconds, "{text}");
        }
        for text in ["", "0", "0d", "-1", "1y", "d", "1.5h", "99999999999999999d"] {
            assert!(text.parse::<Lifetime>().is_err(), "{text:?}");
        }
    }
}
