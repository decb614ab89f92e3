//! The conformance guest that every SDK is tested with. It has one method for each handler capability.
//!
//! `sdk/CONFORMANCE.md` specifies the methods.

mod sql;
#[cfg(test)]
mod tests;

use std::hint::black_box;
use std::time::Duration;

use shardloom_guest::http::Request;
use shardloom_guest::{Call, Dates, Due, Failure, Frame, Level, Reply, State};

shardloom_guest::handler!(handle);

const METHODS: [&str; 35] = [
    "echo",
    "put",
    "get",
    "delete",
    "scan",
    "last",
    "rollback",
    "invalid",
    "not-found",
    "conflict",
    "failed",
    "large",
    "place",
    "config",
    "later",
    "repeat",
    "timers",
    "cancel",
    "erase",
    "send",
    "ask",
    "view",
    "publish",
    "publish-binary",
    "socket",
    "fetch",
    "sleep",
    "sql",
    "sql-copy",
    "sql-insert",
    "sql-rollback",
    "log",
    "trap",
    "spin",
    "alloc",
];

/// Maximum digits of a byte count, so that it fits easily in a component's memory.
const DIGITS_MAX: usize = 9;

fn handle(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    let text = || call.text().map(str::to_owned);
    match call.method() {
        "echo" => Ok(Reply { headers: call.headers().to_vec(), body: call.body().to_vec() }),
        "put" => {
            state.set(call.key(), call.body())?;
            Ok(Reply::empty())
        }
        "get" => {
            let value = state.get(call.key());
            value.map(Reply::bytes).ok_or_else(|| Failure::not_found("nothing is kept under this key"))
        }
        "delete" => {
            state.delete(call.key())?;
            Ok(Reply::empty())
        }
        "scan" => {
            let keys = state.scan_prefix(call.text()?).map(|(key, _)| String::from_utf8_lossy_owned(key));
            Reply::json(&keys.collect::<Vec<String>>())
        }
        "last" => {
            let rows = state.scan_prefix(call.text()?).rev().take(3);
            Ok(Reply::bytes(rows.map(|(_, value)| value).collect::<Vec<_>>().concat()))
        }
        "rollback" => {
            state.set(call.key(), call.body())?;
            Err(Failure::failed("rolled back"))
        }
        "invalid" => Err(Failure::Invalid(text()?)),
        "not-found" => Err(Failure::NotFound(text()?)),
        "conflict" => Err(Failure::Conflict(text()?)),
        "failed" => Err(Failure::Failed(text()?)),
        "large" => Ok(Reply::bytes(vec![b'x'; parse_decimal(call)?])),
        "place" => Reply::json(&call.place()),
        "config" => {
            let value = call.config(call.text()?);
            value.map(Reply::text).ok_or_else(|| Failure::not_found("there is no such setting"))
        }
        "later" => {
            let after = Duration::from_millis(parse_decimal(call)? as u64);
            state.timers().set("later", Due::After(after), "put", "fired")?;
            Ok(Reply::empty())
        }
        "repeat" => {
            let dates = Dates { every: "1 second", first: "00:00", zone: call.text()? };
            state.timers().repeat("later", dates, "put", "fired")?;
            Ok(Reply::empty())
        }
        "timers" => {
            let timers = state.timers().all();
            Reply::json(&timers.into_iter().map(|timer| timer.name).collect::<Vec<String>>())
        }
        "cancel" => Ok(Reply::text(state.timers().cancel("later")?.to_string())),
        "erase" => {
            state.erase()?;
            Ok(Reply::empty())
        }
        "send" => {
            state.messages().send(&format!("{}-sent", call.key()), "put", call.body())?;
            Ok(Reply::empty())
        }
        "ask" => Ok(Reply::bytes(state.questions().ask(call.text()?, "get", "")?)),
        "view" => Ok(Reply::bytes(state.get(call.key()).unwrap_or_default()).header("shardloom-feed", "*")),
        "publish" => publish(call, state),
        "publish-binary" => {
            state.feed().hint_binary("soon", call.body())?;
            state.feed().publish_binary("put", call.body())?;
            Ok(Reply::empty())
        }
        "socket" => Ok(describe_socket(call)),
        "fetch" => fetch(call, state),
        "sleep" => {
            call.sleep(Duration::from_millis(parse_decimal(call)? as u64));
            Ok(Reply::empty())
        }
        "sql" => Ok(Reply::text(sql::first_text(call.text()?)?)),
        "sql-copy" => Ok(sql::copy(call.text()?).map(|()| Reply::empty())?),
        "sql-insert" => Ok(Reply::text(sql::insert(call.text()?)?)),
        "sql-rollback" => {
            sql::insert(call.text()?)?;
            Err(Failure::failed("rolled back"))
        }
        "log" => {
            call.log(Level::Info, "conformance", call.text()?);
            Ok(Reply::empty())
        }
        "trap" => panic!("as asked"),
        "spin" => loop {
            black_box(());
        },
        "alloc" => allocate_forever(parse_decimal(call)?),
        _ => Err(call.no_such_method(&METHODS)),
    }
}

fn publish(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    let text = call.text()?;
    state.feed().hint("soon", text)?;
    state.set(call.key(), text)?;
    state.feed().publish("put", text)?;
    state.feed().recheck("*")?;
    Ok(Reply::empty())
}

fn describe_socket(call: &Call) -> Reply {
    let frame = match call.frame() {
        Some(Frame::Text) => "text",
        Some(Frame::Binary) => "binary",
        None => "none",
    };
    Reply::bytes(format!("{frame} {}", call.param("name").unwrap_or_default())).header("shardloom-feed", "*")
}

fn fetch(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    state.set(call.key(), "before")?;
    let mut response = call.fetch(Request::post(call.text()?).header("x-mine", "sent").body("ping"))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk()? {
        state.feed().hint_binary("chunk", &chunk)?;
        body.extend(chunk);
    }
    state.set(format!("{}/after", call.key()), &body)?;
    let header = response.header("x-theirs").unwrap_or_default();
    match response.status() {
        200 => Ok(Reply::bytes([header.as_bytes(), b" ", &body].concat())),
        status => Err(Failure::failed(format!("status {status}"))),
    }
}

fn allocate_forever(chunk_bytes: usize) -> ! {
    let mut chunks = Vec::new();
    loop {
        chunks.push(black_box(vec![1_u8; chunk_bytes]));
    }
}

/// Parses the body as a number. Unlike `parse`, it rejects a sign.
fn parse_decimal(call: &Call) -> Result<usize, Failure> {
    let text = call.text().unwrap_or_default();
    let is_decimal = text.len() <= DIGITS_MAX && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse()
        .ok()
        .filter(|_| is_decimal)
        .ok_or_else(|| Failure::invalid("the body must be a decimal below 10^9"))
}
