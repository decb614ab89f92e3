//! Web origins, as browsers send them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum size of an origin: a scheme, a DNS hostname and a port.
const ORIGIN_BYTES_MAX: usize = 300;

/// One origin, or any. Written `https://shop.example` or `*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Origin(String);

/// The text is not a valid origin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid origin; use https://HOST or https://HOST:PORT without a path, or * for any")]
pub struct OriginError(String);

impl Origin {
    /// Returns the origin as browsers send it, or `*`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Origin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Origin, OriginError> {
        // Browsers send the scheme and host in lower case.
        let origin = text.trim().to_ascii_lowercase();
        let host = origin.strip_prefix("https://").or(origin.strip_prefix("http://"));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '[' | ']');
        let is_host = |host: &str| !host.is_empty() && host.chars().all(is_plain);
        if origin.len() > ORIGIN_BYTES_MAX || (origin != "*" && !host.is_some_and(is_host)) {
            return Err(OriginError(text.to_owned()));
        }
        Ok(Origin(origin))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<Origin> for String {
    fn from(origin: Origin) -> String {
        origin.0
    }
}

impl TryFrom<String> for Origin {
    type Error = OriginError;

    fn try_from(text: String) -> Result<Origin, OriginError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_scheme_host_and_port() {
        for (text, origin) in [
            ("https://Shop.Example", "https://shop.example"),
            (" http://localhost:3000", "http://localhost:3000"),
            ("https://[::1]:8443", "https://[::1]:8443"),
            ("*", "*"),
        ] {
            assert_eq!(text.parse::<Origin>().unwrap().as_str(), origin);
        }
        for text in
            ["", "shop.example", "https://", "https://a/b", "https://a b", "ftp://a", "null", "https://*.a"]
        {
            assert!(text.parse::<Origin>().is_err(), "{text:?}");
        }
    }
}
