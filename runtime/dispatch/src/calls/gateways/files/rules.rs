//! Applies a site's `_headers` and `_redirects`.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use shardloom_host::site::rules::{HeaderRule, RedirectRule};

use super::pattern::{Pattern, URL_PREFIX};
use super::{FileRequest, collapse_slashes};

pub(super) struct RuleTable {
    headers: Vec<(Pattern, HeaderRule)>,
    redirects: Vec<(Pattern, RedirectRule)>,
}

impl RuleTable {
    pub(super) fn new(headers: Vec<HeaderRule>, redirects: Vec<RedirectRule>) -> anyhow::Result<RuleTable> {
        let headers = headers.into_iter().map(|rule| Ok((Pattern::with_names(&rule.pattern)?, rule)));
        let redirects = redirects.into_iter().map(|rule| Ok((Pattern::with_names(&rule.pattern)?, rule)));
        Ok(RuleTable {
            headers: headers.collect::<anyhow::Result<_>>()?,
            redirects: redirects.collect::<anyhow::Result<_>>()?,
        })
    }

    pub(super) fn has_headers(&self) -> bool {
        !self.headers.is_empty()
    }

    /// Returns the status and the location of the first redirect that matches. The location keeps the
    /// request's query, unless it has its own.
    pub(super) fn redirect(&self, request: &FileRequest) -> Option<(StatusCode, String)> {
        let (rule, target) = self
            .redirects
            .iter()
            .find_map(|(pattern, rule)| Some((rule, pattern.captures(request.path)?.expand(&rule.target))))?;
        let (target, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let query = if query.is_empty() { request.query } else { query };
        // Browsers would read a placeholder's text after `//` or `/\` as another host.
        let path = match path.starts_with('/') {
            true => collapse_slashes(&path.replace('\\', "/")).into_owned(),
            false => path.to_owned(),
        };
        Some((StatusCode::from_u16(rule.status).ok()?, format!("{path}{query}{fragment}")))
    }

    /// Edits the headers of a response. A rule replaces a default header, and adds to an earlier rule's.
    pub(super) fn edit_headers(&self, request: &FileRequest, headers: &mut HeaderMap) {
        if !self.has_headers() {
            return;
        }
        let hostname = request.authority.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let url = format!("{URL_PREFIX}{hostname}{}", request.path);
        let mut added = HeaderMap::new();
        for (pattern, rule) in &self.headers {
            let Some(captures) = pattern.captures(if pattern.is_url() { &url } else { request.path }) else {
                continue;
            };
            for name in rule.removed.iter().filter_map(|name| HeaderName::try_from(name).ok()) {
                added.remove(&name);
                if !describes_body(&name) {
                    headers.remove(&name);
                }
            }
            for (name, template) in &rule.added {
                if let (Ok(name), Ok(value)) = (
                    HeaderName::try_from(name),
                    HeaderValue::from_bytes(captures.expand(template).as_bytes()),
                ) {
                    added.append(name, value);
                }
            }
        }
        for name in added.keys() {
            let mut values = Vec::from_iter(added.get_all(name).iter().map(HeaderValue::as_bytes));
            if describes_body(name) && headers.contains_key(name) {
                if name != header::VARY {
                    continue;
                }
                values.extend(headers.get_all(name).iter().map(HeaderValue::as_bytes));
            }
            // Separate lines would be equivalent, but some clients read only one of them.
            match HeaderValue::from_bytes(&values.join(&b", "[..])) {
                Ok(value) if name != header::SET_COOKIE => drop(headers.insert(name, value)),
                _ => headers.extend(added.get_all(name).iter().map(|value| (name.clone(), value.clone()))),
            }
        }
    }
}

/// Returns whether clients and caches need the node's value of this header to read the body.
fn describes_body(name: &HeaderName) -> bool {
    name == header::CONTENT_ENCODING || name == header::CONTENT_RANGE || name == header::VARY
}
