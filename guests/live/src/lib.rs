//! Rooms that count, and tell their followers. Deploy it with `--state-scope object`.
//!
//! | method | body | does |
//! |---|---|---|
//! | `view` | none | answers with the count, and lets follow: all topics, or those of the header `x-topics`. Refuses an `x-user` who is banned |
//! | `get` | none | answers with the count, and lets nobody follow |
//! | `add` | any | adds 1, and publishes the new count with the topic `added`, with a space and the body behind it if there is one |
//! | `fail` | any | does that, and then refuses |
//! | `publish`, `hint` | `TOPIC DATA` on each line | tells these |
//! | `ban` | a user | notes it, publishes it with the topic `banned`, and has all followers checked again |
//! | `ask` | `WORKLOAD KEY METHOD BODY` | adds 1, asks, and answers with the answer or the error; a WORKLOAD of `-` is this one |
//! | `consult` | as for `ask` | Reads one row of `move`, queries, and reads the other. Replies with their sum and the answer |
//! | `who` | none | answers with who calls |
//! | `move` | none | moves 1 from one row to another |
//! | `sum` | a decimal, or none | reads the one row so many times, then the other, and answers with their sum |
//! | `talk` | `join`, `notes`, or any | for sockets. It opens as `view`; `join` notes and publishes the socket as `joined`; `notes` is that method; all else is `add` |
//! | `left` | none | is told of the end of a socket that has joined; notes and publishes it as `left` |
//! | `notes` | none | answers with what is noted, a line each |
//! | `echo` | any | A WebSocket without an opening message, which returns each message with its frame type |
//! | `finish` | `TOPIC DATA` | Erases the room and publishes a last event |
//! | `publish-binary` | `TOPIC BYTES` | Publishes a binary event |
//! | `relay` | any | A WebSocket without an opening message, which publishes each message with its frame type |
//! | `params` | any | A feed or WebSocket whose state and replies are the URL parameters |

use exports::shardloom::shard::handler::{Failure, Guest, Reply, Request};
use shardloom::shard::{binary_feed, erasure, feed, questions, store};

wit_bindgen::generate!({ path: "../../wit", world: "shard-handler-timed", generate_all });

struct Live;

export!(Live);

impl Guest for Live {
    fn handle(request: Request) -> Result<Reply, Failure> {
        // The lossy form of a large binary message would not fit in memory.
        let is_binary = header(&request, "shardloom-frame") == Some("binary") && request.method != "talk";
        let body =
            if is_binary { String::new() } else { String::from_utf8_lossy(&request.body).into_owned() };
        let from = header(&request, "shardloom-from");
        let answer = match (request.method.as_str(), from) {
            ("view", _) | ("talk", None) => return view(&request),
            ("echo" | "relay", None) => {
                return Ok(reply("", &[("shardloom-feed", "*"), ("shardloom-frame", "none")]));
            }
            ("echo", Some(_)) => {
                let head = reply(
                    "",
                    &[("shardloom-frame", header(&request, "shardloom-frame").unwrap_or_default())],
                );
                return Ok(Reply { body: request.body, ..head });
            }
            ("relay", Some(_)) => match header(&request, "shardloom-frame") {
                Some("binary") => binary_feed::publish("relayed", &request.body),
                _ => feed::publish("relayed", &body),
            }
            .map(|()| String::new())
            .map_err(failed)?,
            ("finish", _) => {
                erasure::erase().map_err(failed)?;
                tell(&body, feed::publish)?
            }
            ("publish-binary", _) => {
                let mut parts = request.body.splitn(2, |byte| *byte == b' ');
                let topic = String::from_utf8_lossy(parts.next().unwrap_or_default());
                binary_feed::publish(&topic, parts.next().unwrap_or_default()).map_err(failed)?;
                String::new()
            }
            ("params", _) => {
                return Ok(reply(
                    header(&request, "shardloom-params").unwrap_or_default(),
                    &[("shardloom-feed", "*")],
                ));
            }
            ("talk", Some(socket)) if body == "join" => {
                note("joined", socket)?;
                return Ok(reply(socket, &[("shardloom-when-closed", "left")]));
            }
            ("talk", _) if body == "notes" => text("notes"),
            ("left", Some(socket)) => note("left", socket)?,
            ("add" | "talk", _) => add(&body)?,
            ("get", _) => number("count").to_string(),
            ("fail", _) => return Err(Failure::Conflict(add(&body)?)),
            ("publish", _) => tell(&body, feed::publish)?,
            ("hint", _) => tell(&body, feed::hint)?,
            ("ban", _) => {
                note("banned", &body)?;
                feed::recheck("*").map_err(failed)?;
                String::new()
            }
            ("ask", _) => change("count", 1).map(|_| ask(&body))?,
            ("consult", _) => {
                let (here, answer) = (number("here"), ask(&body));
                format!("{} {answer}", here + number("there"))
            }
            ("who", _) => from.unwrap_or("nobody").to_owned(),
            ("move", _) => change("here", -1).and(change("there", 1))?.to_string(),
            ("sum", _) => {
                let here = (0..body.parse().unwrap_or(1)).fold(0, |_, _: u32| number("here"));
                (here + number("there")).to_string()
            }
            ("notes", _) => text("notes"),
            (other, _) => return Err(Failure::Invalid(format!("there is no method {other:?}"))),
        };
        Ok(reply(&answer, &[]))
    }
}

fn view(request: &Request) -> Result<Reply, Failure> {
    let ban = format!("banned {}", header(request, "x-user").unwrap_or_default());
    if text("notes").lines().any(|line| line == ban) {
        return Err(Failure::Conflict(ban));
    }
    let topics = header(request, "x-topics").unwrap_or("*");
    Ok(reply(&number("count").to_string(), &[("shardloom-feed", topics)]))
}

fn add(body: &str) -> Result<String, Failure> {
    let count = change("count", 1)?;
    feed::publish("added", format!("{count} {body}").trim_end_matches(' ')).map_err(failed)?;
    Ok(count.to_string())
}

fn tell(lines: &str, how: fn(&str, &str) -> Result<(), feed::FeedError>) -> Result<String, Failure> {
    for (topic, data) in lines.split('\n').filter_map(|line| line.split_once(' ')) {
        how(topic, data).map_err(failed)?;
    }
    Ok(String::new())
}

fn ask(body: &str) -> String {
    let mut words = body.splitn(4, ' ');
    let mut word = || words.next().unwrap_or_default();
    let (workload, key, method, body) = (word(), word(), word(), word());
    match questions::ask(Some(workload).filter(|name| *name != "-"), key, method, body.as_bytes()) {
        Ok(answer) => String::from_utf8_lossy(&answer).into_owned(),
        Err(error) => format!("{error:?}"),
    }
}

fn note(topic: &str, data: &str) -> Result<String, Failure> {
    store::set(b"notes", format!("{}{topic} {data}\n", text("notes")).as_bytes()).map_err(failed)?;
    feed::publish(topic, data).map_err(failed)?;
    Ok(String::new())
}

fn change(row: &str, by: i64) -> Result<i64, Failure> {
    let sum = number(row) + by;
    store::set(row.as_bytes(), sum.to_string().as_bytes()).map_err(failed)?;
    Ok(sum)
}

fn number(row: &str) -> i64 {
    text(row).parse().unwrap_or(0)
}

fn text(row: &str) -> String {
    String::from_utf8_lossy(&store::get(row.as_bytes()).unwrap_or_default()).into_owned()
}

fn header<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.headers.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

fn reply(body: &str, headers: &[(&str, &str)]) -> Reply {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Reply { headers: headers.collect(), body: body.as_bytes().to_vec() }
}

fn failed(error: impl std::fmt::Debug) -> Failure {
    Failure::Failed(format!("{error:?}"))
}
