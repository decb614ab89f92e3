//! Serves a gateway's files from memory. A path is only ever a key of the table, so none can leave the site.

use std::collections::HashMap;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use shardloom_host::site::{Site, normalize};
use shardloom_protocol::digest::Digest;

use crate::problem::{Code, Problem};

/// The file that stands for its directory.
const INDEX: &str = "index.html";
/// The number of hexadecimal digits of a file's digest in its ETag.
const ETAG_CHARS: usize = 32;

pub struct FileTable {
    files: HashMap<String, StaticFile>,
    fallback: Option<String>,
}

struct StaticFile {
    contents: Bytes,
    content_type: HeaderValue,
    etag: HeaderValue,
}

impl FileTable {
    pub(super) async fn load(component: Vec<u8>) -> Result<FileTable, Problem> {
        let table =
            async { tokio::task::spawn_blocking(move || FileTable::from_component(&component)).await? };
        table.await.map_err(|error| Problem::new(Code::Internal, error.to_string()))
    }

    fn from_component(component: &[u8]) -> anyhow::Result<FileTable> {
        let site = Site::from_component(component)?.unwrap_or_default();
        let mut files = HashMap::with_capacity(site.files.len());
        for (path, file) in site.files {
            let etag =
                format!("\"{}\"", &Digest::compute(&file.contents).to_string()[..ETAG_CHARS]).try_into()?;
            files.insert(
                path,
                StaticFile { contents: file.contents, content_type: file.content_type.try_into()?, etag },
            );
        }
        Ok(FileTable { files, fallback: site.fallback })
    }

    /// Answers a `GET` or `HEAD` request, unless no file has its path.
    pub fn serve(&self, path_and_query: &str, headers: &HeaderMap) -> Option<Response> {
        let (encoded, query) =
            path_and_query.split_at(path_and_query.find('?').unwrap_or(path_and_query.len()));
        let decoded = percent_decode_str(encoded.strip_prefix('/')?).decode_utf8().ok()?;
        let path = normalize(&decoded);
        if encoded.ends_with('/') {
            return Some(self.files.get(&format!("{path}{INDEX}"))?.respond(headers));
        }
        if let Some(file) = self.files.get(&*path) {
            return Some(file.respond(headers));
        }
        // The relative links of an index need the slash. The redirect is relative too, for proxies.
        self.files.get(&format!("{path}/{INDEX}"))?;
        let (_, directory) = encoded.rsplit_once('/')?;
        Some(Redirect::temporary(&format!("./{directory}/{query}")).into_response())
    }

    /// Returns the response that replaces a 404, if the request is a navigation. A missing script or image
    /// must not get a page.
    pub fn fallback(&self, headers: &HeaderMap) -> Option<Response> {
        // Browsers send `sec-fetch-mode` only over HTTPS and to localhost.
        let is_navigation = match headers.get("sec-fetch-mode") {
            Some(mode) => mode == "navigate",
            None => headers.get(header::ACCEPT)?.to_str().ok()?.contains("text/html"),
        };
        let path = self.fallback.as_ref().filter(|_| is_navigation)?;
        Some(
            ([(header::VARY, "accept, sec-fetch-mode")], self.files.get(path)?.respond(headers))
                .into_response(),
        )
    }
}

impl StaticFile {
    fn respond(&self, request: &HeaderMap) -> Response {
        let lines = request.get_all(header::IF_NONE_MATCH).iter().filter_map(|line| line.to_str().ok());
        // A proxy that compresses the file makes its tag weak.
        let mut tags = lines.flat_map(|line| line.split(',')).map(|tag| tag.trim().trim_start_matches("W/"));
        let mut response = Response::default();
        if tags.any(|tag| tag == "*" || tag == self.etag) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        } else {
            *response.body_mut() = Body::from(self.contents.clone());
        }
        response.headers_mut().extend([
            (header::CONTENT_TYPE, self.content_type.clone()),
            (header::ETAG, self.etag.clone()),
            (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
            (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        ]);
        response
    }
}
