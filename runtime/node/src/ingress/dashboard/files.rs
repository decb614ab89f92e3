//! `GET /` and `/page/...` on the admin address: the dashboard's static files. They need no token, since they
//! contain no cluster data. The dashboard's API requests do.

use axum::extract::Path;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use shardloom::problem::{Code, Problem};
use shardloom_page::{File, INDEX};

/// Security headers: only the dashboard's own scripts run, it cannot be framed, and it only connects to its
/// own origin.
const HEADERS: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; frame-ancestors 'none'; \
         form-action 'none'; base-uri 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    // The node may be upgraded at any time, so the browser revalidates each file by its ETag.
    (header::CACHE_CONTROL, "no-cache"),
];

/// `GET /`
pub(super) async fn index(headers: HeaderMap) -> Response {
    serve_file(INDEX, &headers)
}

/// `GET /page/{name}`
pub(super) async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    serve_file(&name, &headers)
}

fn serve_file(name: &str, headers: &HeaderMap) -> Response {
    let Some(file) = shardloom_page::file(name) else {
        return Problem::new(Code::UnknownRoute, "no such dashboard file").into_response();
    };
    let tag = file.etag();
    let cached_tags = headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let mut response =
        match cached_tags.is_some_and(|tags| tags.split(',').any(|cached_tag| cached_tag.trim() == tag)) {
            true => StatusCode::NOT_MODIFIED.into_response(),
            false => full_response(file),
        };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    if let Ok(tag) = HeaderValue::try_from(tag) {
        response.headers_mut().insert(header::ETAG, tag);
    }
    response
}

fn full_response(file: &File) -> Response {
    ([(header::CONTENT_TYPE, file.media_type())], file.text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_etag_returns_not_modified() {
        let first = serve_file("main.js", &HeaderMap::new());
        assert_eq!(first.headers()[header::CONTENT_TYPE], "text/javascript; charset=utf-8");
        let conditional_headers =
            HeaderMap::from_iter([(header::IF_NONE_MATCH, first.headers()[header::ETAG].clone())]);
        assert_eq!(serve_file("main.js", &conditional_headers).status(), StatusCode::NOT_MODIFIED);
        assert_eq!(serve_file("look.css", &conditional_headers).status(), StatusCode::OK);
        assert_eq!(serve_file("../Cargo.toml", &conditional_headers).status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn sets_strict_security_headers() {
        let headers = serve_file(INDEX, &HeaderMap::new()).headers().clone();
        let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
        for part in ["default-src 'none'", "frame-ancestors 'none'", "form-action 'none'", "base-uri 'none'"]
        {
            assert!(policy.contains(part), "{policy}");
        }
        assert_eq!(headers["cross-origin-opener-policy"], "same-origin");
    }
}
