//! The response for one file: its preconditions, ranges and compression, as in RFC 9110.

use std::ops::Range;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use shardloom_host::site::SiteFile;
use shardloom_protocol::digest::checksum;

/// The most headers that a file has without rules.
const HEADERS_MAX: usize = 8;
pub(super) const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");
const IMMUTABLE: HeaderValue = HeaderValue::from_static("max-age=31536000, immutable");

pub(super) struct StaticFile {
    contents: Bytes,
    content_type: HeaderValue,
    cache_control: HeaderValue,
    pub(super) etag: HeaderValue,
    /// The compressed copy, and the weak form of the ETag. A range never continues that copy.
    gzip: Option<(Bytes, HeaderValue)>,
}

impl StaticFile {
    pub(super) fn new(SiteFile { content_type, contents, hints }: SiteFile) -> anyhow::Result<StaticFile> {
        let etag = format!("\"{:032x}\"", checksum(&contents));
        let weak_etag = HeaderValue::try_from(format!("W/{etag}"))?;
        Ok(StaticFile {
            contents,
            content_type: content_type.try_into()?,
            cache_control: if hints.is_immutable { IMMUTABLE } else { REVALIDATE },
            etag: etag.try_into()?,
            gzip: hints.gzip.map(|gzip| (gzip, weak_etag)),
        })
    }

    /// Answers a `GET` or `HEAD` request. A file has no date, so only conditions on its ETag apply.
    pub(super) fn respond(&self, method: &Method, request: &HeaderMap) -> Response {
        if request.contains_key(header::IF_MATCH)
            && !list(request, header::IF_MATCH).any(|tag| tag == "*" || tag == self.etag)
        {
            return StatusCode::PRECONDITION_FAILED.into_response();
        }
        if list(request, header::IF_NONE_MATCH)
            .any(|tag| tag == "*" || tag.trim_start_matches("W/") == self.etag)
        {
            let mut response = self.whole(StatusCode::NOT_MODIFIED, request).map(|_| Body::empty());
            response.headers_mut().remove(header::CONTENT_ENCODING);
            return response;
        }
        let length = self.contents.len();
        let range = request.get(header::RANGE).filter(|_| {
            method == Method::GET
                && length > 0
                && request.get(header::IF_RANGE).is_none_or(|tag| tag == self.etag)
        });
        match range.and_then(|range| parse_range(range.to_str().ok()?, length)) {
            None => self.whole(StatusCode::OK, request),
            Some(range) if range.is_empty() => {
                let content_range = [(header::CONTENT_RANGE, format!("bytes */{length}"))];
                (StatusCode::RANGE_NOT_SATISFIABLE, content_range).into_response()
            }
            Some(range) => {
                let content_range = format!("bytes {}-{}/{length}", range.start, range.end - 1);
                let part = self.response(StatusCode::PARTIAL_CONTENT, self.contents.slice(range), &self.etag);
                ([(header::CONTENT_RANGE, content_range)], part).into_response()
            }
        }
    }

    /// Returns the whole file, which is compressed if the client accepts that.
    pub(super) fn whole(&self, status: StatusCode, request: &HeaderMap) -> Response {
        let Some((gzip, etag)) = self.gzip.as_ref().filter(|_| accepts_gzip(request)) else {
            return self.response(status, self.contents.clone(), &self.etag);
        };
        let mut response = self.response(status, gzip.clone(), etag);
        response.headers_mut().insert(header::CONTENT_ENCODING, const { HeaderValue::from_static("gzip") });
        response
    }

    fn response(&self, status: StatusCode, body: Bytes, etag: &HeaderValue) -> Response {
        let mut headers = HeaderMap::with_capacity(HEADERS_MAX);
        headers.insert(header::CONTENT_TYPE, self.content_type.clone());
        headers.insert(header::ETAG, etag.clone());
        headers.insert(header::CACHE_CONTROL, self.cache_control.clone());
        headers.insert(header::ACCEPT_RANGES, const { HeaderValue::from_static("bytes") });
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        if self.gzip.is_some() {
            headers.insert(header::VARY, const { HeaderValue::from_static("accept-encoding") });
        }
        let mut response = Response::new(Body::from(body));
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        response
    }
}

/// Returns the items of a comma-separated header.
fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    list(request, header::ACCEPT_ENCODING).any(|item| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        coding.trim_end().eq_ignore_ascii_case("gzip") && weight.contains(|digit| matches!(digit, '1'..='9'))
    })
}

/// Returns the bytes that a `range` header selects, which are none if it starts beyond the file. Returns
/// `None` for an invalid header and for several ranges, so that the client gets the whole file.
fn parse_range(value: &str, length: usize) -> Option<Range<usize>> {
    let number = |digits: &str| {
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse().unwrap_or(usize::MAX))
    };
    let (_, range) = value.split_once('=').filter(|(unit, _)| unit.eq_ignore_ascii_case("bytes"))?;
    match range.trim().split_once('-')? {
        ("", count) => Some(length.saturating_sub(number(count)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then(|| first..length.min(last.saturating_add(1)))
        }
    }
}
