//! The `wasi:http` conformance guest in Rust. `sdk/CONFORMANCE.md` specifies each method.
//!
//! It uses `wstd` and the WIT interfaces, and the SDK only for SQL.

#[path = "../../conformance/src/sql.rs"]
mod sql;

use std::hint::black_box;
use std::sync::Once;

use serde_json::json;
use shardloom::shard::calendar::{self, Dates};
use shardloom::shard::questions::{self, AskError};
use shardloom::shard::timers::{self, Due};
use shardloom::shard::{erasure, feed, messages, ranges, shard_info};
use wasi::config::store as settings;
use wasi::keyvalue0_2_0_draft2::store::{self, Bucket};
use wasi::logging::logging::{self, Level};
use wstd::http::{Body, Error, Request, Response};

wit_bindgen::generate!({
    inline: "
        package conformance:http;
        world guest {
            import wasi:keyvalue/store@0.2.0-draft2;
            import wasi:config/store@0.2.0-rc.1;
            import wasi:logging/logging@0.1.0-draft;
            import shardloom:shard/shard-info@0.1.0;
            import shardloom:shard/timers@0.1.0;
            import shardloom:shard/calendar@0.1.0;
            import shardloom:shard/messages@0.1.0;
            import shardloom:shard/erasure@0.1.0;
            import shardloom:shard/questions@0.1.0;
            import shardloom:shard/feed@0.1.0;
            import shardloom:shard/ranges@0.1.0;
        }
    ",
    path: "../../../wit",
    world: "conformance:http/guest",
    generate_all,
});

/// Maximum digits of a byte count, so that it fits easily in a component's memory.
const DIGITS_MAX: usize = 9;

/// A buffered HTTP response.
struct BufferedResponse {
    status: u16,
    headers: Vec<(String, Vec<u8>)>,
    body: Vec<u8>,
}

/// A buffered HTTP request.
struct BufferedRequest {
    key: String,
    /// The key, percent-encoded as in the path.
    segment: String,
    headers: Vec<(String, Vec<u8>)>,
    body: Vec<u8>,
}

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    log_panics();
    let buffered = handle(request).await?.unwrap_or_else(|error_response| error_response);
    let mut response = Response::builder().status(buffered.status);
    for (name, value) in buffered.headers {
        response = response.header(name, value);
    }
    Ok(response.body(buffered.body.into())?)
}

/// Logs panic messages, because the standard library prints nothing on `wasm32-unknown-unknown`.
fn log_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            logging::log(Level::Critical, "panic", &panic.to_string().replace('\n', " "));
        }));
    });
}

/// Handles a request. The inner `Err` is also a response, used for early returns.
async fn handle(request: Request<Body>) -> Result<Result<BufferedResponse, BufferedResponse>, Error> {
    let (head, mut body) = request.into_parts();
    let mut segments = head.uri.path().split('/').skip(1);
    let (key, method) = (segments.next().unwrap_or_default(), segments.next().unwrap_or_default());
    let segment = key.to_owned();
    let (Some(key), Some(method)) = (percent_decode(key), percent_decode(method)) else {
        return Ok(Err(text(400, "the path must be percent-encoded UTF-8")));
    };
    let headers = head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()));
    let request =
        BufferedRequest { key, segment, headers: headers.collect(), body: body.contents().await?.to_vec() };
    Ok(call(&method, request))
}

fn call(method: &str, request: BufferedRequest) -> Result<BufferedResponse, BufferedResponse> {
    let bucket = || store::open("kept").map_err(store_error);
    match method {
        "echo" => {
            let headers = request.headers.into_iter().filter(|(name, _)| name.starts_with("x-"));
            Ok(BufferedResponse { status: 200, headers: headers.collect(), body: request.body })
        }
        "put" => bucket()?.set(&request.key, &request.body).map(|()| bytes(Vec::new())).map_err(store_error),
        "get" => {
            let value = bucket()?.get(&request.key).map_err(store_error)?;
            value.map(bytes).ok_or_else(|| text(404, "nothing is kept under this key"))
        }
        "delete" => bucket()?.delete(&request.key).map(|()| bytes(Vec::new())).map_err(store_error),
        "scan" => Ok(json_response(&json!(keys(&bucket()?, request.text()?)?))),
        "last" => last_values(request.text()?, 3).map(bytes),
        "rollback" => {
            bucket()?.set(&request.key, &request.body).map_err(store_error)?;
            Err(text(500, "rolled back"))
        }
        "invalid" => Err(text(400, request.text()?)),
        "not-found" => Err(text(404, request.text()?)),
        "conflict" => Err(text(409, request.text()?)),
        "failed" => Err(text(422, request.text()?)),
        "large" => Ok(bytes(vec![b'x'; request.parse_decimal()?])),
        "place" => {
            let place = shard_info::current();
            Ok(json_response(&json!({
                "shard": place.shard,
                "shard_count": place.shard_count,
                "epoch": place.epoch,
                "node": place.node,
                "workload": place.workload,
                "version": place.version,
            })))
        }
        "config" => {
            let value = settings::get(request.text()?).map_err(|error| text(500, &format!("{error:?}")))?;
            value.map(|value| text(200, &value)).ok_or_else(|| text(404, "there is no such setting"))
        }
        "later" => {
            let due = Due::After(request.parse_decimal()? as u64);
            timers::set("later", due, &format!("/{}/put", request.segment), b"fired").map_err(timer_error)?;
            Ok(bytes(Vec::new()))
        }
        "repeat" => {
            let dates =
                Dates { every: "1 second".into(), first: "00:00".into(), zone: request.text()?.into() };
            calendar::repeat("later", &dates, &format!("/{}/put", request.segment), b"fired")
                .map_err(timer_error)?;
            Ok(bytes(Vec::new()))
        }
        "timers" => {
            let timers = timers::list(None, u32::MAX).into_iter().map(|timer| timer.name);
            Ok(json_response(&json!(timers.collect::<Vec<String>>())))
        }
        "cancel" => Ok(text(200, &timers::cancel("later").map_err(timer_error)?.to_string())),
        "erase" => {
            erasure::erase().map(|()| bytes(Vec::new())).map_err(|error| text(500, &format!("{error:?}")))
        }
        "send" => {
            let (key, path) = (format!("{}-sent", request.key), format!("/{}-sent/put", request.segment));
            let sent = messages::send(None, &key, &path, &request.body);
            sent.map(|()| bytes(Vec::new())).map_err(|error| text(500, &format!("{error:?}")))
        }
        "ask" => query(request.text()?),
        "view" => {
            let body = bucket()?.get(&request.key).map_err(store_error)?.unwrap_or_default();
            Ok(BufferedResponse {
                status: 200,
                headers: vec![("shardloom-feed".to_owned(), b"*".to_vec())],
                body,
            })
        }
        "publish" => publish(&bucket()?, &request.key, request.text()?),
        "sql" => Ok(text(200, &sql::first_text(request.text()?).map_err(sql_error)?)),
        "sql-copy" => sql::copy(request.text()?).map(|()| bytes(Vec::new())).map_err(sql_error),
        "sql-insert" => Ok(text(200, &sql::insert(request.text()?).map_err(sql_error)?)),
        "sql-rollback" => {
            sql::insert(request.text()?).map_err(sql_error)?;
            Err(text(500, "rolled back"))
        }
        "log" => {
            logging::log(Level::Info, "conformance", request.text()?);
            Ok(bytes(Vec::new()))
        }
        "trap" => panic!("as asked"),
        "spin" => loop {
            black_box(());
        },
        "alloc" => allocate_forever(request.parse_decimal()?),
        _ => Err(text(400, &format!("there is no method {}", json!(method)))),
    }
}

fn query(key: &str) -> Result<BufferedResponse, BufferedResponse> {
    let path: String = key.bytes().map(|byte| format!("%{byte:02X}")).collect();
    questions::ask(None, key, &format!("/{path}/get"), &[]).map(bytes).map_err(|error| {
        let (kind, message) = match error {
            AskError::Invalid(message) => ("invalid", message),
            AskError::Refused(message) => ("refused", message),
            AskError::Declined(message) => ("declined", message),
            AskError::Failed(message) => ("failed", message),
        };
        text(422, &format!("{kind}: {message}"))
    })
}

fn publish(bucket: &Bucket, key: &str, data: &str) -> Result<BufferedResponse, BufferedResponse> {
    feed::hint("soon", data).map_err(feed_error)?;
    bucket.set(key, data.as_bytes()).map_err(store_error)?;
    feed::publish("put", data).map_err(feed_error)?;
    feed::recheck("*").map_err(feed_error)?;
    Ok(bytes(Vec::new()))
}

/// Returns all keys that start with `prefix`, reading page by page.
fn keys(bucket: &Bucket, prefix: &str) -> Result<Vec<String>, BufferedResponse> {
    let (mut keys, mut cursor) = (Vec::new(), None);
    loop {
        let page = bucket.list_keys(cursor.as_deref()).map_err(store_error)?;
        keys.extend(page.keys.into_iter().filter(|key| key.starts_with(prefix)));
        cursor = page.cursor;
        if cursor.is_none() {
            return Ok(keys);
        }
    }
}

/// Concatenates the values of the last `count` rows with the prefix, in descending key order.
fn last_values(prefix: &str, mut count: u32) -> Result<Vec<u8>, BufferedResponse> {
    // UTF-8 never contains the byte 0xff.
    let (mut values, mut end) = (Vec::new(), [prefix.as_bytes(), &[0xff]].concat());
    while count > 0 {
        let page = ranges::scan(Some("kept"), prefix.as_bytes(), Some(&end), count, true);
        let page = page.map_err(|message| text(500, &message))?;
        if page.is_empty() {
            break;
        }
        for (key, value) in page {
            values.extend(value);
            end = key;
            count -= 1;
        }
    }
    Ok(values)
}

fn allocate_forever(chunk_bytes: usize) -> ! {
    let mut chunks = Vec::new();
    loop {
        chunks.push(black_box(vec![1_u8; chunk_bytes]));
    }
}

impl BufferedRequest {
    fn text(&self) -> Result<&str, BufferedResponse> {
        str::from_utf8(&self.body).map_err(|_| text(400, "the body must be UTF-8"))
    }

    /// Parses the body as a number. Unlike `parse`, it rejects a sign.
    fn parse_decimal(&self) -> Result<usize, BufferedResponse> {
        let body = self.text().unwrap_or_default();
        let digits = body.len() <= DIGITS_MAX && body.bytes().all(|byte| byte.is_ascii_digit());
        let number = body.parse().ok().filter(|_| digits);
        number.ok_or_else(|| text(400, "the body must be a decimal below 10^9"))
    }
}

/// Percent-decodes `text`.
fn percent_decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digits = str::from_utf8(rest.get(..2)?).ok()?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        rest = &rest[2..];
    }
    String::from_utf8(bytes).ok()
}

/// Converts a store error to a 500 response with the host's message.
fn store_error(error: store::Error) -> BufferedResponse {
    match error {
        store::Error::Other(message) => text(500, &message),
        other => text(500, &format!("{other:?}")),
    }
}

fn feed_error(error: feed::FeedError) -> BufferedResponse {
    let (feed::FeedError::Invalid(message)
    | feed::FeedError::TooLarge(message)
    | feed::FeedError::Refused(message)) = error;
    text(500, &message)
}

fn sql_error(error: shardloom_guest::sql::Error) -> BufferedResponse {
    text(422, &error.to_string())
}

fn timer_error(error: timers::TimerError) -> BufferedResponse {
    text(500, &format!("{error:?}"))
}

fn bytes(body: Vec<u8>) -> BufferedResponse {
    BufferedResponse { status: 200, headers: Vec::new(), body }
}

fn text(status: u16, body: &str) -> BufferedResponse {
    response_with_type(status, "text/plain; charset=utf-8", body.to_owned())
}

fn json_response(value: &serde_json::Value) -> BufferedResponse {
    response_with_type(200, "application/json", value.to_string())
}

fn response_with_type(status: u16, content_type: &str, body: String) -> BufferedResponse {
    let headers = vec![("content-type".to_owned(), content_type.as_bytes().to_vec())];
    BufferedResponse { status, headers, body: body.into_bytes() }
}
