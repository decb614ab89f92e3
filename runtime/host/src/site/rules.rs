//! The rules of a site: `_headers`, `_redirects`, and the routing of a Wrangler project. Their postcard
//! encoding is part of format level 12.

use http::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

/// Maximum number of rules in `_headers`, and of patterns in `run_worker_first`. A request is matched against
/// all of them. These limits are Cloudflare's.
pub const PATTERNS_MAX: usize = 100;
/// Maximum number of rules in `_redirects`.
pub const REDIRECTS_MAX: usize = 2100;
/// Maximum size of a pattern, which bounds the time to match it.
pub const PATTERN_BYTES_MAX: usize = 2000;
/// The status of a redirect that serves its target in place.
pub const REWRITE_STATUS: u16 = 200;
pub const REDIRECT_STATUSES: [u16; 6] = [REWRITE_STATUS, 301, 302, 303, 307, 308];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// All rules that match apply, in this order.
    pub headers: Vec<HeaderRule>,
    /// The first rule that matches applies.
    pub redirects: Vec<RedirectRule>,
    pub routing: Option<Routing>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeaderRule {
    /// A percent-encoded path or `https://` URL, with `*` and `:name` as placeholders.
    pub pattern: String,
    pub removed: Vec<String>,
    pub added: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedirectRule {
    pub pattern: String,
    pub target: String,
    pub status: u16,
}

/// The fields of `assets` in a Wrangler file that choose between the files and the handler.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Routing {
    pub html_handling: HtmlHandling,
    pub not_found_handling: NotFoundHandling,
    /// The patterns of the paths that go to the handler. Those that start with `!` are exceptions.
    pub run_worker_first: Vec<String>,
    /// Whether `not_found_handling` answers a navigation before the handler can.
    pub navigation_prefers_assets: bool,
}

/// The canonical URL paths of `a.html` and `b/index.html`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HtmlHandling {
    /// `/a` and `/b/`.
    #[default]
    AutoTrailingSlash,
    /// `/a/` and `/b/`.
    ForceTrailingSlash,
    /// `/a` and `/b`.
    DropTrailingSlash,
    /// `/a.html` and `/b/index.html`.
    None,
}

/// The page for a path without a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NotFoundHandling {
    #[default]
    None,
    /// `/index.html`, with status 200.
    SinglePageApplication,
    /// The nearest `404.html`, with status 404.
    #[serde(rename = "404-page")]
    ErrorPage,
}

impl Rules {
    /// Checks the limits, and that every rule yields a valid response.
    pub fn validate(&self) -> Result<(), String> {
        let worker_first = self.routing.as_ref().map_or(&[][..], |routing| &routing.run_worker_first);
        for (name, count, max) in [
            ("_headers", self.headers.len(), PATTERNS_MAX),
            ("_redirects", self.redirects.len(), REDIRECTS_MAX),
            ("run_worker_first", worker_first.len(), PATTERNS_MAX),
        ] {
            if count > max {
                return Err(format!("{name} has {count} rules, and the limit is {max}"));
            }
        }
        let patterns = self.headers.iter().map(|rule| &rule.pattern);
        let mut patterns =
            patterns.chain(self.redirects.iter().map(|rule| &rule.pattern)).chain(worker_first);
        if let Some(pattern) = patterns.find(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
            return Err(format!("the pattern {pattern:?} is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        for HeaderRule { pattern, removed, added } in &self.headers {
            if !removed.iter().all(|name| is_valid_header(name, ""))
                || !added.iter().all(|(name, value)| is_valid_header(name, value))
            {
                return Err(format!("the rule for {pattern:?} has an invalid header"));
            }
        }
        for RedirectRule { pattern, target, status } in &self.redirects {
            if !REDIRECT_STATUSES.contains(status) || !is_valid_header("location", target) {
                return Err(format!("the redirect of {pattern:?} has an invalid status or target"));
            }
        }
        Ok(())
    }
}

pub fn is_valid_header(name: &str, value: &str) -> bool {
    HeaderName::try_from(name).is_ok() && HeaderValue::from_bytes(value.as_bytes()).is_ok()
}
