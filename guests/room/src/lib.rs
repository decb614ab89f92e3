//! A counter that uses the mechanisms of classes directly. Deploy it with `--state-scope object`.
//!
//! A socket's messages have the form `METHOD BODY`. Its URL parameters are its name, unless they are `reject`
//! or `trap`.
//!
//! | Method | Body | Effect |
//! |---|---|---|
//! | `add` | Any | Increments the count, broadcasts it with the body, and returns the number of increments in memory |
//! | `fail`, `trap`, `discard`, `erase` | Any | Runs `add`, then rejects the call, traps, discards its changes or erases the object |
//! | `memory` | None | Returns the number of increments in memory, and whether the instance is resident |
//! | `get` | A row's key | Returns the row |
//! | `wait` | None | Unless the object was stopped: runs `add`, sends the ephemeral event `waiting`, and waits |
//! | `ban` | A name | Denies later calls whose `x-user` header has that name. The user `crash` always traps |
//! | `revoked` | None | Passes the check, and is then denied |
//! | `later` | None | Sets a timer that calls `wait` |
//! | `stop` | `deny` or any | Marks the object as stopped. `deny` fails the interrupt check |
//! | `watch` | None | Opens a feed |
//! | `list` | None | Returns the sorted names of the open sockets |
//! | `whisper`, `kick` | A name | Sends a binary frame to that socket, or closes it |

use std::sync::atomic::{AtomicU32, Ordering};

use exports::shardloom::shard::handler::{Failure, Guest, Reply, Request};
use shardloom::shard::sockets::{self, Frame};
use shardloom::shard::{erasure, feed, store, timers, transaction};
use wasi::clocks0_2_0::monotonic_clock;

wit_bindgen::generate!({ path: "../../wit", world: "shard-handler-class-sending", generate_all });

/// Longer than any test.
const WAIT_NS: u64 = 3_600_000_000_000;

static INCREMENTS: AtomicU32 = AtomicU32::new(0);

struct Room;

export!(Room);

impl Guest for Room {
    fn handle(request: Request) -> Result<Reply, Failure> {
        let body = String::from_utf8_lossy(&request.body);
        let text = match header(&request, "shardloom-socket") {
            "authorize" => return Ok(reply("unsent", &[("shardloom-socket", "hooks")])),
            "connect" => connect(&request)?,
            "message" => {
                let (method, body) = body.split_once(' ').unwrap_or((&body, ""));
                run(&request, method, body).map(|text| if method == "add" { String::new() } else { text })?
            }
            "close" => note(&format!("left {body}"))?,
            _ if header(&request, "x-user") == "crash" => std::process::abort(),
            _ if is_denied(&request) => return Err(Failure::Failed("[shardloom:denied] go away".to_owned())),
            _ if request.method != "stop" && header(&request, "shardloom-interrupt") == "check" => {
                String::new()
            }
            _ if request.method == "watch" => return Ok(reply("", &[("shardloom-feed", "*")])),
            _ => run(&request, &request.method, &body)?,
        };
        Ok(reply(&text, &[]))
    }
}

fn connect(request: &Request) -> Result<String, Failure> {
    let (id, name) = (header(request, "shardloom-from"), header(request, "shardloom-params"));
    sockets::attach(id.trim_start_matches("socket "), name.as_bytes()).map_err(failed)?;
    note(&format!("joined {name}"))?;
    match name {
        "reject" => Err(Failure::Conflict("the room is full".to_owned())),
        "trap" => std::process::abort(),
        _ => Ok(format!("count {}", count())),
    }
}

fn run(request: &Request, method: &str, body: &str) -> Result<String, Failure> {
    let named = || sockets::list(None, 1_000).into_iter().find(|socket| socket.attachment == body.as_bytes());
    let id = || named().map(|socket| socket.id).ok_or_else(|| Failure::NotFound(body.to_owned()));
    match method {
        "add" => return add(body),
        "fail" => return Err(Failure::Conflict(add(body)?)),
        "trap" => add(body).map(|_| std::process::abort())?,
        "discard" => add(body).map(|_| transaction::discard())?,
        "erase" => add(body).and_then(|_| erasure::erase().map_err(failed))?,
        "memory" => {
            let increments = INCREMENTS.load(Ordering::Relaxed);
            return Ok(format!("{increments} resident={}", header(request, "shardloom-resident")));
        }
        "get" => return Ok(get(body)),
        "wait" if get("stopped").is_empty() => {
            add("waiting")?;
            feed::hint("waiting", &count().to_string()).map_err(failed)?;
            monotonic_clock::subscribe_duration(WAIT_NS).block();
        }
        "wait" => return note("resumed"),
        "ban" => store::set(b"banned", body.as_bytes()).map_err(failed)?,
        "later" => timers::set("later", timers::Due::After(0), "wait", b"").map_err(failed)?,
        "stop" => match (header(request, "shardloom-interrupt"), body) {
            ("check", "deny") => return Err(Failure::Failed("denied".to_owned())),
            ("check", _) => {}
            _ => store::set(b"stopped", b"yes").map_err(failed)?,
        },
        "list" => {
            let names = sockets::list(None, 1_000).into_iter().map(|socket| socket.attachment);
            let mut names: Vec<String> = names.map(|name| String::from_utf8_lossy(&name).into()).collect();
            names.sort();
            return Ok(format!("[{}]", names.join(" ")));
        }
        "whisper" => sockets::send(&id()?, &Frame::Binary(b"psst".to_vec())).map_err(failed)?,
        "kick" => sockets::close(&id()?, 4000, "kicked").map_err(failed)?,
        _ => return Err(Failure::Invalid(format!("there is no method {method:?}"))),
    }
    Ok(String::new())
}

fn is_denied(request: &Request) -> bool {
    let user = header(request, "x-user");
    let is_revoked = request.method == "revoked" && header(request, "shardloom-interrupt").is_empty();
    is_revoked || !user.is_empty() && user == get("banned")
}

fn add(body: &str) -> Result<String, Failure> {
    let count = count() + 1;
    store::set(b"count", count.to_string().as_bytes()).map_err(failed)?;
    sockets::broadcast(&Frame::Text(format!("{count} {body}")), &[]).map_err(failed)?;
    Ok((INCREMENTS.fetch_add(1, Ordering::Relaxed) + 1).to_string())
}

/// Appends to the row `notes`, and publishes the text as an event.
fn note(text: &str) -> Result<String, Failure> {
    store::set(b"notes", format!("{}{text};", get("notes")).as_bytes()).map_err(failed)?;
    feed::publish("noted", text).map_err(failed)?;
    sockets::broadcast(&Frame::Text(text.to_owned()), &[]).map_err(failed)?;
    Ok(text.to_owned())
}

fn count() -> u32 {
    get("count").parse().unwrap_or(0)
}

fn get(row: &str) -> String {
    String::from_utf8_lossy(&store::get(row.as_bytes()).unwrap_or_default()).into_owned()
}

fn header<'a>(request: &'a Request, name: &str) -> &'a str {
    request.headers.iter().find(|(given, _)| given == name).map_or("", |(_, value)| value)
}

fn reply(body: &str, headers: &[(&str, &str)]) -> Reply {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Reply { headers: headers.collect(), body: body.as_bytes().to_vec() }
}

fn failed(error: impl std::fmt::Debug) -> Failure {
    Failure::Failed(format!("{error:?}"))
}
