//! A line in the node's log for each request, where `--access-log` asks for that.

use std::convert::Infallible;
use std::time::Instant;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::Response;

use super::connection::Peer;
use super::hosts;

/// Has a request answered, and logs it when the head of its response is there. The query is left out: it may
/// hold secrets.
pub(super) async fn logged<F>(
    request: Request,
    answer: impl FnOnce(Request) -> F,
) -> Result<Response, Infallible>
where
    F: Future<Output = Result<Response, Infallible>>,
{
    let started = Instant::now();
    let from =
        request.extensions().get::<Peer>().map(|Peer(address)| address.ip().to_canonical().to_string());
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let host = hosts::authority_of(&request).map(str::to_owned);
    let forwarded_for = text(request.headers(), &HeaderName::from_static("x-forwarded-for"));
    let agent = text(request.headers(), &header::USER_AGENT);
    let response = answer(request).await?;
    let (status, took_ms) = (response.status().as_u16(), started.elapsed().as_micros() as f64 / 1000.0);
    tracing::info!(target: "access", from, forwarded_for, host, %method, path, status, took_ms, agent, "answered");
    Ok(response)
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}
