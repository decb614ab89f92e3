//! Serves a gateway's files from memory. A path is only ever a key of the table, so none can leave the site.
//!
//! This module chooses between the files and the handler. `pages` finds the file for a path, `file` builds
//! its response, and `rules` applies `_redirects` before and `_headers` after that.

mod file;
mod pages;
mod pattern;
mod rules;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashMap;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use shardloom_host::site::rules::{NotFoundHandling, REWRITE_STATUS, Routing, Rules};
use shardloom_host::site::{Site, normalize};

use self::file::{REVALIDATE, StaticFile};
use self::pages::{Pages, Resolution};
use self::pattern::Pattern;
use self::rules::RuleTable;
use crate::problem::{Code, Problem};

/// The file that stands for its directory.
const INDEX: &str = "index.html";
/// The characters that a canonical path encodes: those of `encodeURIComponent`, except the slash.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'-')
    .remove(b'.')
    .remove(b'/')
    .remove(b'_')
    .remove(b'~');
/// The headers that identify a navigation.
const NAVIGATION_HEADERS: HeaderValue = HeaderValue::from_static("accept, sec-fetch-mode");

pub struct FileTable {
    /// The files by decoded URL path.
    files: HashMap<String, StaticFile>,
    fallback: Option<String>,
    rules: RuleTable,
    /// Set for a Wrangler project.
    routing: Option<Routing>,
    /// The patterns of `run_worker_first`, and its exceptions.
    handler_paths: Vec<Pattern>,
    file_paths: Vec<Pattern>,
}

pub struct FileRequest<'a> {
    method: &'a Method,
    authority: &'a str,
    /// Percent-encoded, as the client sent it.
    path: &'a str,
    /// Empty, or starts with `?`.
    query: &'a str,
    headers: &'a HeaderMap,
}

impl<'a> FileRequest<'a> {
    pub fn new(method: &'a Method, authority: &'a str, target: &'a str, headers: &'a HeaderMap) -> Self {
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        FileRequest { method, authority, path, query, headers }
    }

    fn is_read(&self) -> bool {
        self.method == Method::GET || self.method == Method::HEAD
    }

    /// Browsers send `sec-fetch-mode` only over HTTPS and to localhost. Without it, this returns `None`.
    fn is_navigation(&self) -> Option<bool> {
        self.headers.get("sec-fetch-mode").map(|mode| mode == "navigate")
    }
}

impl FileTable {
    /// Returns `None` if the component has no files.
    pub(super) async fn load(component: Vec<u8>) -> Result<Option<FileTable>, Problem> {
        let read = move || Site::from_component(&component)?.map(FileTable::new).transpose();
        let table = async { tokio::task::spawn_blocking(read).await? };
        table.await.map_err(|error: anyhow::Error| Problem::new(Code::Internal, error.to_string()))
    }

    fn new(site: Site) -> anyhow::Result<FileTable> {
        let Rules { headers, redirects, routing } = site.rules;
        let mut files = HashMap::with_capacity(site.files.len());
        for (path, file) in site.files {
            files.insert(format!("/{path}"), StaticFile::new(file)?);
        }
        let (mut handler_paths, mut file_paths) = (Vec::new(), Vec::new());
        for pattern in routing.iter().flat_map(|routing| &routing.run_worker_first) {
            match pattern.strip_prefix('!') {
                Some(exception) => file_paths.push(Pattern::glob(exception)?),
                None => handler_paths.push(Pattern::glob(pattern)?),
            }
        }
        let fallback = site.fallback.map(|path| format!("/{path}"));
        let rules = RuleTable::new(headers, redirects)?;
        Ok(FileTable { files, fallback, rules, routing, handler_paths, file_paths })
    }

    /// Returns whether responses can have headers that the site has chosen.
    pub fn has_header_rules(&self) -> bool {
        self.rules.has_headers()
    }

    pub fn has_fallback(&self) -> bool {
        self.fallback.is_some()
    }

    /// Answers a client's request, unless it is for the handler. `subscribes` says whether it opens a socket
    /// or a feed.
    pub fn serve(&self, request: &FileRequest, subscribes: bool) -> Option<Response> {
        let Some(routing) = &self.routing else {
            return if request.is_read() && !subscribes { self.answer(request, false) } else { None };
        };
        let matches =
            |patterns: &[Pattern]| patterns.iter().any(|path| path.captures(request.path).is_some());
        if matches(&self.file_paths) {
            return Some(self.fetch(request));
        }
        if matches(&self.handler_paths) {
            return None;
        }
        // Over plain HTTP, browsers send this header with navigations only.
        let asks_for_upgrade = || request.headers.contains_key(header::UPGRADE_INSECURE_REQUESTS);
        let handles_missing = !self.handler_paths.is_empty()
            || (routing.navigation_prefers_assets
                && request.is_navigation().unwrap_or_else(asks_for_upgrade));
        self.answer(request, handles_missing)
    }

    /// Answers a request without the handler.
    pub fn fetch(&self, request: &FileRequest) -> Response {
        self.answer(request, true)
            .unwrap_or_else(|| self.with_headers(request, StatusCode::NOT_FOUND.into_response()))
    }

    /// Returns the response that replaces the handler's 404, if the request is a navigation. A missing script
    /// or image must not get a page.
    pub fn fallback(&self, request: &FileRequest) -> Option<Response> {
        let accepts_html = || Some(request.headers.get(header::ACCEPT)?.to_str().ok()?.contains("text/html"));
        let is_navigation = request.is_read() && request.is_navigation().or_else(accepts_html)?;
        let page = self.files.get(self.fallback.as_ref().filter(|_| is_navigation)?)?;
        let mut response = page.respond(request.method, request.headers);
        response.headers_mut().append(header::VARY, NAVIGATION_HEADERS);
        Some(self.with_headers(request, response))
    }

    /// `handles_missing` says whether `not_found_handling` applies.
    fn answer(&self, request: &FileRequest, handles_missing: bool) -> Option<Response> {
        let response = match self.rules.redirect(request) {
            None => self.look_up(request, handles_missing)?,
            Some((status, target)) if status == REWRITE_STATUS => {
                let path = target.split(['?', '#']).next().unwrap_or_default();
                let response = self.look_up(&FileRequest { path, ..*request }, true);
                let mut response = response.unwrap_or_else(|| StatusCode::NOT_FOUND.into_response());
                // The requested name has no hash, even if the target's has.
                response.headers_mut().insert(header::CACHE_CONTROL, REVALIDATE);
                response
            }
            Some((status, location)) => redirect(status, location),
        };
        Some(self.with_headers(request, response))
    }

    fn with_headers(&self, request: &FileRequest, mut response: Response) -> Response {
        self.rules.edit_headers(request, response.headers_mut());
        response
    }

    fn look_up(&self, request: &FileRequest, handles_missing: bool) -> Option<Response> {
        match &self.routing {
            Some(routing) => self.look_up_page(request, routing, handles_missing),
            None => self.look_up_file(request),
        }
    }

    fn look_up_file(&self, request: &FileRequest) -> Option<Response> {
        let decoded = percent_decode_str(request.path).decode_utf8().ok()?;
        let path = normalize(&decoded);
        let file = match request.path.ends_with('/') {
            true => Some(self.files.get(&format!("{path}{INDEX}"))?),
            false => self.files.get(&*path),
        };
        if let Some(file) = file {
            return Some(match request.is_read() {
                true => file.respond(request.method, request.headers),
                false => method_not_allowed(),
            });
        }
        // The relative links of an index need the slash. The redirect is relative too, for proxies.
        self.files.get(&format!("{path}/{INDEX}"))?;
        let (_, directory) = request.path.rsplit_once('/')?;
        Some(redirect(StatusCode::TEMPORARY_REDIRECT, format!("./{directory}/{}", request.query)))
    }

    fn look_up_page(
        &self,
        request: &FileRequest,
        routing: &Routing,
        handles_missing: bool,
    ) -> Option<Response> {
        let decoded = percent_decode_str(request.path).decode_utf8_lossy();
        let normalized = normalize(&decoded);
        let path = collapse_slashes(&normalized);
        let pages = Pages { files: &self.files, handling: routing.html_handling };
        let found = pages.resolve(&path);
        let is_missing = found.is_none();
        let resolution = found.or_else(|| {
            let page = match routing.not_found_handling {
                NotFoundHandling::SinglePageApplication if handles_missing => self.files.get("/index.html"),
                NotFoundHandling::ErrorPage if handles_missing => pages.error_page(&path),
                _ => None,
            };
            page.map(Resolution::File)
        })?;
        if !request.is_read() {
            return Some(method_not_allowed());
        }
        let (file, canonical) = match &resolution {
            Resolution::File(file) => (Some(*file), &*path),
            Resolution::Redirect(canonical) => (None, canonical.as_str()),
        };
        // A file has only one URL, so that another spelling cannot avoid a pattern of `run_worker_first`.
        let canonical = Cow::from(utf8_percent_encode(canonical, ENCODED));
        let mut response = match file.filter(|_| canonical == request.path) {
            None => redirect(StatusCode::TEMPORARY_REDIRECT, format!("{canonical}{}", request.query)),
            Some(file) if is_missing && routing.not_found_handling == NotFoundHandling::ErrorPage => {
                file.whole(StatusCode::NOT_FOUND, request.headers)
            }
            Some(file) => file.respond(request.method, request.headers),
        };
        if is_missing {
            response.headers_mut().append(header::VARY, NAVIGATION_HEADERS);
        }
        Some(response)
    }
}

fn redirect(status: StatusCode, location: String) -> Response {
    (status, [(header::LOCATION, location.into_bytes())]).into_response()
}

fn method_not_allowed() -> Response {
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD")]).into_response()
}

fn collapse_slashes(path: &str) -> Cow<'_, str> {
    if !path.contains("//") {
        return Cow::Borrowed(path);
    }
    let mut characters = Vec::from_iter(path.chars());
    characters.dedup_by(|next, previous| *next == '/' && *previous == '/');
    Cow::Owned(String::from_iter(characters))
}
