//! The conformance guest that every SDK is tested with. It has one method for each handler capability.
//!
//! | method | body | reply |
//! |---|---|---|
//! | `echo` | any bytes | the request's headers and body |
//! | `put` | the value | empty; stores the value under the request's key |
//! | `get` | none | the value, or `not-found` "nothing is kept under this key" |
//! | `delete` | none | empty, whether or not the value existed |
//! | `scan` | a key prefix, as text | the shard's matching keys, in order, as a JSON list |
//! | `rollback` | the value | `failed` "rolled back", after writing the value under the request's key |
//! | `invalid`, `not-found`, `conflict`, `failed` | a message | that failure with that message |
//! | `large` | a decimal | that many bytes of `x` |
//! | `place` | none | where the handler runs, as JSON: the fields of `shard-info.place`, with `_` for `-` |
//! | `config` | the name of a setting | its value, or `not-found` "there is no such setting" |
//! | `later` | a decimal | empty; sets the timer `later` to call `put` with `fired` after that many milliseconds |
//! | `repeat` | a time zone | empty; sets the calendar timer `later` in that zone to call `put` with `fired` every second |
//! | `timers` | none | the names of the key's timers, in order, as a JSON list |
//! | `cancel` | none | `true` if the timer `later` was cancelled, `false` if it did not exist |
//! | `erase` | none | empty; erases the call's object |
//! | `send` | any | empty; sends the body as a `put` message to the key `KEY-sent` |
//! | `ask` | a key | that key's reply to the query `get`, or `failed` with the error's kind and message |
//! | `view` | none | the value or an empty body, with the header `shardloom-feed: *` |
//! | `publish` | text | empty; sends the text as the ephemeral event `soon`, stores it under the request's key, publishes it as `put`, and rechecks all subscribers |
//! | `log` | a line | empty; logs the line at level info |
//! | `trap` | none | none: panics |
//! | `spin` | none | none: loops forever |
//! | `alloc` | a decimal | none: allocates chunks of that many bytes until the host denies more memory, then traps |
//!
//! An unknown method or a malformed body fails with `invalid`. A decimal is one to nine digits and nothing
//! else. The conformance guests of the other SDKs have the same behavior and the same messages.

#[cfg(test)]
mod tests;

use std::hint::black_box;
use std::time::Duration;

use shardloom_guest::{Call, Dates, Due, Failure, Level, Reply, State};

shardloom_guest::handler!(handle);

const METHODS: [&str; 26] = [
    "echo",
    "put",
    "get",
    "delete",
    "scan",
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
            let keys =
                state.scan_prefix(call.text()?).map(|(key, _)| String::from_utf8_lossy(&key).into_owned());
            Reply::json(&keys.collect::<Vec<String>>())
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
