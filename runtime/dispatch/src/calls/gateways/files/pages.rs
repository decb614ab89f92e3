//! Maps URL paths to files under Wrangler's `html_handling` and `not_found_handling`. All paths are decoded,
//! and start with a slash.

use std::collections::HashMap;

use shardloom_host::site::rules::HtmlHandling;

use super::file::StaticFile;

/// The endings with which a request may spell the path of a page.
const ENDINGS: [&str; 4] = ["/index", "/index.html", "/", ".html"];
/// Maximum size of the path of a directory with an error page, which bounds the search for that page.
const PATH_BYTES_MAX: usize = 1024;

pub(super) struct Pages<'a> {
    pub(super) files: &'a HashMap<String, StaticFile>,
    pub(super) handling: HtmlHandling,
}

pub(super) enum Resolution<'a> {
    File(&'a StaticFile),
    /// The canonical path of the page that the request names.
    Redirect(String),
}

impl<'a> Pages<'a> {
    pub(super) fn resolve(&self, path: &str) -> Option<Resolution<'a>> {
        let exact = self.files.get(path).map(Resolution::File);
        if self.handling == HtmlHandling::None {
            return exact;
        }
        if exact.is_some() {
            return self.redirect_to_file(path).or(exact);
        }
        let page = self.page_at(path).map(Resolution::File);
        if page.is_some() && path.ends_with('/') {
            return page;
        }
        let base = ENDINGS.into_iter().find_map(|ending| path.strip_suffix(ending));
        base.and_then(|base| self.redirect_to_page(base)).or(page).or_else(|| self.redirect_to_page(path))
    }

    /// Returns the `404.html` in the nearest directory above `path`.
    pub(super) fn error_page(&self, path: &str) -> Option<&'a StaticFile> {
        let ends = path.rmatch_indices('/').map(|(end, _)| end).filter(|&end| end < PATH_BYTES_MAX);
        ends.map(|end| format!("{}/404.html", &path[..end])).find_map(|page| self.files.get(&page))
    }

    /// Returns the page that has this canonical path.
    fn page_at(&self, path: &str) -> Option<&'a StaticFile> {
        let page = |base: &str| self.files.get(&format!("{base}.html"));
        let index = |base: &str| self.files.get(&format!("{base}/index.html"));
        match (self.handling, path.strip_suffix('/')) {
            (_, Some("")) => index(""),
            (HtmlHandling::AutoTrailingSlash, Some(base)) => index(base),
            (HtmlHandling::AutoTrailingSlash, None) => page(path),
            (HtmlHandling::ForceTrailingSlash, Some(base)) => index(base).or_else(|| page(base)),
            (HtmlHandling::DropTrailingSlash, None) => page(path).or_else(|| index(path)),
            _ => None,
        }
    }

    fn redirect_to_page(&self, base: &str) -> Option<Resolution<'a>> {
        ["/index.html", ".html"].into_iter().find_map(|end| self.redirect_to_file(&format!("{base}{end}")))
    }

    /// Redirects to the canonical path of an HTML file, unless other contents have that path.
    fn redirect_to_file(&self, path: &str) -> Option<Resolution<'a>> {
        let (base, has_slash) = match path.strip_suffix("/index.html") {
            Some(base) => (base, base.is_empty() || self.handling != HtmlHandling::DropTrailingSlash),
            None => (path.strip_suffix(".html")?, self.handling == HtmlHandling::ForceTrailingSlash),
        };
        let file = self.files.get(path)?;
        let canonical = if has_slash { format!("{base}/") } else { base.to_owned() };
        // Such a path would redirect again, possibly to another page.
        if canonical.ends_with("/index") || canonical.ends_with(".html") {
            return None;
        }
        let is_free = !self.files.contains_key(&canonical) && self.page_at(&canonical)?.etag == file.etag;
        is_free.then_some(Resolution::Redirect(canonical))
    }
}
