//! The page that a browser gets at `NAME.localhost` until an application is deployed there. A project's
//! README names that URL, and its first build can take a minute.

use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use shardloom::view::View;

use super::hosts::host_of;

/// Seconds between reloads: short compared with a build.
const RELOAD_S: &str = "1";

const PAGE: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>Waiting for a deploy</title>
<h1>Nothing is deployed at this hostname yet</h1>
<p>This page reloads until the application is ready. If <code>shardloom dev --watch</code> or
<code>shardloom deploy</code> is running, its terminal shows the progress of the build and any errors.</p>
<p>If the deploy has finished, compare this hostname with <code>hosts</code> in <code>shardloom.toml</code>.</p>
</html>
"#;

/// Returns the page for a request that matched no workload, if a browser sent it to such a hostname.
pub(crate) fn page(view: &View, request: &Request) -> Option<Response> {
    let host = host_of(request).filter(|host| host.ends_with(".localhost"))?;
    let is_waiting = request.method() == Method::GET
        && accepts_html(request.headers())
        && view.member_with_host(&host).is_none();
    let headers = [
        (header::REFRESH, RELOAD_S),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'"),
    ];
    is_waiting.then(|| (StatusCode::NOT_FOUND, headers, Html(PAGE)).into_response())
}

pub(super) fn accepts_html(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.any(|value| value.contains("text/html"))
}
