//! The source of an HTTP request's key, which a wasi:http workload specifies at deploy.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum index of a path segment. Paths have no more segments than this.
const SEGMENT_MAX: u16 = 1_000;

/// Maximum size of a key source in text form. Header names are shorter than this.
const TEXT_BYTES_MAX: usize = 1_024;

/// The suffix for a key source that a request may omit.
const OR_RANDOM: &str = ",random";

/// The suffix for a key source whose value the component issues to its callers.
const FROM_RESPONSE: &str = ",from-response";

/// The part of a request that determines its shard. Written `path:N`, `header:NAME`, `query:NAME`,
/// `cookie:NAME` or `whole-path`. A header, query parameter or cookie that a request may omit takes the
/// suffix `,random`. A header or cookie can instead take `,from-response`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum KeyFrom {
    /// A path segment after the workload's name, counted from 1.
    Path(u16),
    /// The value of a header. The name is in lower case.
    Header(String),
    /// The value of a query parameter.
    Query(String),
    /// The value of a cookie.
    Cookie(String),
    /// The path after the workload's name.
    WholePath,
    /// A header, query parameter or cookie. A request without it goes to a random shard.
    OrRandom(Box<KeyFrom>),
    /// A header or cookie whose value the component chooses. A request without it is assigned a key, which
    /// the value carries from then on.
    FromResponse(Box<KeyFrom>),
    /// Requests have no key, and the workload is a [gateway](crate::gateway). Written `none`.
    None,
}

/// The text is not a valid key source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid key source; use path:1, header:NAME, query:NAME, cookie:NAME or whole-path \
     (header, query and cookie accept the suffix `,random`; header and cookie accept `,from-response`), \
     or none for a gateway"
)]
pub struct KeyFromError(String);

impl KeyFrom {
    /// Returns the key source without its `,random` fallback.
    pub fn part(&self) -> &KeyFrom {
        match self {
            KeyFrom::OrRandom(part) => part,
            part => part,
        }
    }
}

impl FromStr for KeyFrom {
    type Err = KeyFromError;

    fn from_str(text: &str) -> Result<KeyFrom, KeyFromError> {
        let error = || KeyFromError(text.to_owned());
        if text == "whole-path" {
            return Ok(KeyFrom::WholePath);
        }
        if text == "none" {
            return Ok(KeyFrom::None);
        }
        if text.len() > TEXT_BYTES_MAX {
            return Err(KeyFromError(format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])));
        }
        if let Some(part) = text.strip_suffix(OR_RANDOM) {
            return match part.parse() {
                Ok(part @ (KeyFrom::Header(_) | KeyFrom::Query(_) | KeyFrom::Cookie(_))) => {
                    Ok(KeyFrom::OrRandom(Box::new(part)))
                }
                // Every request has a path.
                _ => Err(error()),
            };
        }
        if let Some(part) = text.strip_suffix(FROM_RESPONSE) {
            return match part.parse() {
                Ok(part @ (KeyFrom::Header(_) | KeyFrom::Cookie(_))) => {
                    Ok(KeyFrom::FromResponse(Box::new(part)))
                }
                // Callers send back no other part of a response.
                _ => Err(error()),
            };
        }
        let (kind, name) = text.split_once(':').ok_or_else(error)?;
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_graphic()) {
            return Err(error());
        }
        match kind {
            "path" => match name.parse() {
                Ok(segment @ 1..=SEGMENT_MAX) => Ok(KeyFrom::Path(segment)),
                _ => Err(error()),
            },
            "header" if name.chars().all(is_token) => Ok(KeyFrom::Header(name.to_ascii_lowercase())),
            "query" => Ok(KeyFrom::Query(name.to_owned())),
            "cookie" => Ok(KeyFrom::Cookie(name.to_owned())),
            _ => Err(error()),
        }
    }
}

/// Whether a header name may contain this character (RFC 9110, section 5.6.2).
fn is_token(c: char) -> bool {
    c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c)
}

impl fmt::Display for KeyFrom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyFrom::Path(segment) => write!(f, "path:{segment}"),
            KeyFrom::Header(name) => write!(f, "header:{name}"),
            KeyFrom::Query(name) => write!(f, "query:{name}"),
            KeyFrom::Cookie(name) => write!(f, "cookie:{name}"),
            KeyFrom::None => f.write_str("none"),
            KeyFrom::WholePath => f.write_str("whole-path"),
            KeyFrom::OrRandom(part) => write!(f, "{part}{OR_RANDOM}"),
            KeyFrom::FromResponse(part) => write!(f, "{part}{FROM_RESPONSE}"),
        }
    }
}

impl From<KeyFrom> for String {
    fn from(key_from: KeyFrom) -> String {
        key_from.to_string()
    }
}

impl TryFrom<String> for KeyFrom {
    type Error = KeyFromError;

    fn try_from(text: String) -> Result<KeyFrom, KeyFromError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_invalid_text() {
        for text in ["path:1", "path:12", "header:x-tenant", "query:id", "cookie:session", "whole-path"] {
            assert_eq!(text.parse::<KeyFrom>().unwrap().to_string(), text);
        }
        for text in
            ["header:x-tenant,random", "query:id,random", "cookie:session,random", "header:s,from-response"]
        {
            assert_eq!(text.parse::<KeyFrom>().unwrap().to_string(), text);
        }
        assert_eq!("header:X-Tenant".parse(), Ok(KeyFrom::Header("x-tenant".into())));
        for text in [
            "",
            "path",
            "path:",
            "path:0",
            "path:x",
            "path:70000",
            "header:",
            "header:a(b)",
            "query:a b",
            "body:1",
            ",random",
            "path:1,random",
            "whole-path,random",
            "cookie:a,random,random",
            "cookie:a,random,from-response",
            "query:a,from-response",
        ] {
            assert!(text.parse::<KeyFrom>().is_err(), "{text:?}");
        }
        let nested_text = format!("query:a{}", OR_RANDOM.repeat(100_000));
        assert!(nested_text.parse::<KeyFrom>().unwrap_err().to_string().len() < 2 * TEXT_BYTES_MAX);
    }
}
