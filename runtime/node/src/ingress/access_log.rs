//! Logs one line per request if `--access-log` is set.

use std::convert::Infallible;
use std::time::Instant;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::Response;

use super::connection::RemoteAddr;
use super::hosts;

/// Handles a request and logs it once the response head is ready. The query string is omitted because it may
/// contain secrets.
pub(super) async fn log_request<F>(
    request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Result<Response, Infallible>
where
    F: Future<Output = Result<Response, Infallible>>,
{
    let started = Instant::now();
    let from = request
        .extensions()
        .get::<RemoteAddr>()
        .map(|RemoteAddr(address)| address.ip().to_canonical().to_string());
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let host = hosts::authority_of(&request).map(str::to_owned);
    let forwarded_for = header_text(request.headers(), &HeaderName::from_static("x-forwarded-for"));
    let agent = header_text(request.headers(), &header::USER_AGENT);
    let response = handler(request).await?;
    let (status, took_ms) = (response.status().as_u16(), started.elapsed().as_micros() as f64 / 1000.0);
    tracing::info!(target: "access", from, forwarded_for, host, %method, path, status, took_ms, agent, "answered");
    Ok(response)
}

fn header_text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}
