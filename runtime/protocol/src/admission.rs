//! Admission settings: who may call a workload, how often, for how long and under which hostnames. They are
//! set at deploy, and enforced by the node that receives the call.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum size of an issuer's URL and audience.
const ISSUER_BYTES_MAX: usize = 2_000;
/// Maximum size of a DNS hostname.
const HOST_BYTES_MAX: usize = 253;
/// Maximum size of a key limit in text form.
const KEY_LIMIT_BYTES_MAX: usize = 1_000;

/// A lower-case hostname without a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HostName(String);

/// The text is not a valid hostname.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid hostname; use a name without a scheme, port or path, such as shop.example")]
pub struct HostNameError(String);

impl FromStr for HostName {
    type Err = HostNameError;

    fn from_str(text: &str) -> Result<HostName, HostNameError> {
        let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let is_part = |part: &str| !part.is_empty() && part.chars().all(is_plain);
        // A name whose last label is a number is an IP address, which serves all workloads.
        let is_address =
            name.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
        let is_name = name.split('.').all(is_part) && !is_address;
        if name.len() > HOST_BYTES_MAX || !is_name {
            return Err(HostNameError(text.to_owned()));
        }
        Ok(HostName(name))
    }
}

impl HostName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<HostName> for String {
    fn from(name: HostName) -> String {
        name.0
    }
}

impl TryFrom<String> for HostName {
    type Error = HostNameError;

    fn try_from(text: String) -> Result<HostName, HostNameError> {
        text.parse()
    }
}

/// A workload's authentication mode. Written `open`, `local`, `token`, `named-token`, `jwt:ISSUER` or
/// `jwt:ISSUER#AUDIENCE`. The default is that of a stored spec, and not that of a deploy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum AuthMode {
    /// Any client that can reach a node.
    #[default]
    Open,
    /// Clients on a node's own machine, and holders of a cluster token.
    Local,
    /// Holders of a cluster token that may call the workload.
    Token,
    /// Admins, and holders of a token that names the workload. While a gateway calls a workload, `Token`
    /// means the same.
    NamedToken,
    /// Any holder of a JSON Web Token from this issuer.
    Jwt {
        /// The issuer's URL, from which OpenID Connect discovery finds its keys.
        issuer: String,
        /// The required audience. Defaults to the workload's name.
        audience: Option<String>,
    },
}

impl AuthMode {
    pub fn is_default(&self) -> bool {
        *self == AuthMode::default()
    }

    /// Returns whether `other` admits every caller that this mode admits.
    pub fn is_within(&self, other: &AuthMode) -> bool {
        match (self, other) {
            (_, AuthMode::Open)
            | (AuthMode::Token | AuthMode::NamedToken, AuthMode::Local)
            | (AuthMode::NamedToken, AuthMode::Token) => true,
            _ => self == other,
        }
    }
}

/// The text is not a valid authentication mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthModeError {
    /// The format is not recognized.
    #[error(
        "{0:?} is not an authentication mode; use open, local, token, named-token, or jwt:ISSUER with the \
         issuer's URL"
    )]
    Unknown(String),
    /// The issuer's keys could be tampered with in transit.
    #[error("the issuer {0:?} must begin with https:// (http:// is only allowed for localhost)")]
    Insecure(String),
}

impl FromStr for AuthMode {
    type Err = AuthModeError;

    fn from_str(text: &str) -> Result<AuthMode, AuthModeError> {
        let text = text.trim();
        let Some(issuer_and_audience) = text.strip_prefix("jwt:") else {
            return match text {
                "open" => Ok(AuthMode::Open),
                "local" => Ok(AuthMode::Local),
                "token" => Ok(AuthMode::Token),
                "named-token" => Ok(AuthMode::NamedToken),
                _ => Err(AuthModeError::Unknown(text.to_owned())),
            };
        };
        // OpenID Connect forbids a query or fragment in an issuer.
        let (issuer, audience) = match issuer_and_audience.split_once('#') {
            Some((issuer, audience)) => (issuer, Some(audience.to_owned())),
            None => (issuer_and_audience, None),
        };
        let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '?' | '"' | '<' | '>' | '\\');
        let is_valid = issuer_and_audience.len() <= ISSUER_BYTES_MAX && issuer.chars().all(is_plain);
        if !is_valid || audience.as_ref().is_some_and(String::is_empty) {
            return Err(AuthModeError::Unknown(text.to_owned()));
        }
        if !is_secure(issuer) {
            return Err(AuthModeError::Insecure(issuer.to_owned()));
        }
        Ok(AuthMode::Jwt { issuer: issuer.to_owned(), audience })
    }
}

/// Whether the issuer's responses are safe from tampering in transit.
fn is_secure(issuer: &str) -> bool {
    let host_of = |rest: &str| {
        let authority = rest.split('/').next().unwrap_or_default();
        match authority.strip_prefix('[') {
            Some(rest) => rest.split(']').next().unwrap_or_default().to_owned(),
            None => authority.split(':').next().unwrap_or_default().to_owned(),
        }
    };
    match (issuer.strip_prefix("https://"), issuer.strip_prefix("http://")) {
        (Some(rest), _) => !host_of(rest).is_empty(),
        (_, Some(rest)) => matches!(host_of(rest).as_str(), "localhost" | "127.0.0.1" | "::1"),
        _ => false,
    }
}

impl fmt::Display for AuthMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AuthMode::Open => f.write_str("open"),
            AuthMode::Local => f.write_str("local"),
            AuthMode::Token => f.write_str("token"),
            AuthMode::NamedToken => f.write_str("named-token"),
            AuthMode::Jwt { issuer, audience: None } => write!(f, "jwt:{issuer}"),
            AuthMode::Jwt { issuer, audience: Some(audience) } => write!(f, "jwt:{issuer}#{audience}"),
        }
    }
}

impl From<AuthMode> for String {
    fn from(mode: AuthMode) -> String {
        mode.to_string()
    }
}

impl TryFrom<String> for AuthMode {
    type Error = AuthModeError;

    fn try_from(text: String) -> Result<AuthMode, AuthModeError> {
        text.parse()
    }
}

/// A limit on the calls to all keys with a common prefix. Written `KEYS=N/s`, `KEYS=N/min`, or `KEYS=N` for
/// concurrent calls.
///
/// `KEYS` is the prefix, and an empty prefix matches all keys. A `*` matches any text up to the character
/// that follows it, or up to the end of the key. Each distinct match is limited separately. For example, with
/// keys of the form `TENANT/...`, `*/=100/s` allows each tenant 100 calls per second.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct KeyLimit {
    begin: String,
    /// `Some` if the prefix is followed by `*`. The inner value is the wildcard's terminator.
    each: Option<Option<char>>,
    /// The limit and its unit.
    pub most: CallLimit,
}

/// A limit on the rate or concurrency of calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CallLimit {
    PerSecond(u32),
    PerMinute(u32),
    /// Concurrent calls.
    Concurrent(u32),
}

/// The text is not a valid key limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid key limit; use PREFIX=LIMIT, such as tenant-a/=100/s, */=600/min or *=8 \
     (concurrent calls)"
)]
pub struct KeyLimitError(String);

impl KeyLimit {
    /// Returns the prefix that `key` shares with all keys that are counted together with it, or `None` if the
    /// limit does not apply to it.
    pub fn group<'a>(&self, key: &'a str) -> Option<&'a str> {
        let rest = key.strip_prefix(self.begin.as_str())?;
        let own = match self.each {
            None => 0,
            Some(None) => rest.len(),
            Some(Some(end)) => rest.find(end).map_or(rest.len(), |offset| offset + end.len_utf8()),
        };
        Some(&key[..self.begin.len() + own])
    }
}

impl FromStr for KeyLimit {
    type Err = KeyLimitError;

    fn from_str(text: &str) -> Result<KeyLimit, KeyLimitError> {
        let error = || KeyLimitError(text.to_owned());
        // A key may contain an equals sign.
        let (keys, limit) = text.rsplit_once('=').ok_or_else(error)?;
        let limit = limit.trim();
        let number = |text: &str| text.trim().parse().ok().filter(|number| *number > 0).ok_or_else(error);
        let limit = match limit.split_once('/') {
            None => CallLimit::Concurrent(number(limit)?),
            Some((count, "s")) => CallLimit::PerSecond(number(count)?),
            Some((count, "min")) => CallLimit::PerMinute(number(count)?),
            Some(_) => return Err(error()),
        };
        let (prefix, wildcard) = match keys.split_once('*') {
            None => (keys, None),
            Some((prefix, end)) => {
                let mut end_chars = end.chars();
                let wildcard = end_chars.next();
                if end_chars.next().is_some() || wildcard == Some('*') {
                    return Err(error());
                }
                (prefix, Some(wildcard))
            }
        };
        if text.len() > KEY_LIMIT_BYTES_MAX {
            return Err(error());
        }
        Ok(KeyLimit { begin: prefix.to_owned(), each: wildcard, most: limit })
    }
}

impl fmt::Display for KeyLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.begin)?;
        match self.each {
            None => {}
            Some(None) => f.write_str("*")?,
            Some(Some(end)) => write!(f, "*{end}")?,
        }
        match self.most {
            CallLimit::PerSecond(count) => write!(f, "={count}/s"),
            CallLimit::PerMinute(count) => write!(f, "={count}/min"),
            CallLimit::Concurrent(count) => write!(f, "={count}"),
        }
    }
}

impl From<KeyLimit> for String {
    fn from(limit: KeyLimit) -> String {
        limit.to_string()
    }
}

impl TryFrom<String> for KeyLimit {
    type Error = KeyLimitError;

    fn try_from(text: String) -> Result<KeyLimit, KeyLimitError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group<'a>(limit: &str, key: &'a str) -> Option<&'a str> {
        limit.parse::<KeyLimit>().unwrap().group(key)
    }

    #[test]
    fn keys_are_grouped_by_prefix() {
        assert_eq!(group("a/=1/s", "a/1"), Some("a/"));
        assert_eq!(group("a/=1/s", "b/1"), None);
        assert_eq!(group("=1/s", "anything"), Some(""));
        assert_eq!(group("*=1/s", "anything"), Some("anything"));
        assert_eq!(group("*/=1/s", "a/1/2"), Some("a/"));
        assert_eq!(group("*/=1/s", "a"), Some("a"));
        assert_eq!(group("t:*:=1/s", "t:ä:1"), Some("t:ä:"));
        assert_eq!(group("a=b=1/s", "a=b"), Some("a=b"));
    }

    #[test]
    fn round_trips_and_rejects_invalid_text() {
        for text in ["a/=100/s", "*/=600/min", "*=8", "=5000/s", "t:*:=1"] {
            assert_eq!(text.parse::<KeyLimit>().unwrap().to_string(), text);
        }
        for text in ["", "a", "a=", "a=0", "a=-1", "a=1/h", "a=x/s", "**=1", "*ab=1", "*/*=1"] {
            assert!(text.parse::<KeyLimit>().is_err(), "{text:?}");
        }
        for text in ["open", "token", "jwt:https://a.example/realm", "jwt:https://a.example#shop"] {
            assert_eq!(text.parse::<AuthMode>().unwrap().to_string(), text);
        }
        for text in ["", "all", "jwt:", "jwt:a.example", "jwt:https://", "jwt:https://a#", "jwt:https://a?b"]
        {
            assert!(text.parse::<AuthMode>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn hostname_must_be_bare() {
        assert_eq!("Shop.Example.".parse::<HostName>().unwrap().as_str(), "shop.example");
        for text in ["", "a b", "https://a", "a:80", "a/b", "10.0.0.1", "::1", "a..b", "*.a"] {
            assert!(text.parse::<HostName>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn issuer_requires_tls_except_localhost() {
        let insecure = |text: &str| matches!(text.parse::<AuthMode>(), Err(AuthModeError::Insecure(_)));
        assert!(insecure("jwt:http://a.example") && insecure("jwt:http://localhost.a.example"));
        assert!(!insecure("jwt:http://localhost:8080/realm") && !insecure("jwt:http://[::1]:8080"));
    }
}
