//! Accounts that erase themselves.
//!
//! | method | body | does |
//! |---|---|---|
//! | `add` | a number | adds it, and sets a timer for next month |
//! | `get` | none | replies with the balance |
//! | `close` | a key, or `trap` | erases the object and pays the balance there; or erases it and traps |

use exports::shardloom::shard::handler::{Failure, Guest, Reply, Request};
use shardloom::shard::timers::{self, Due};
use shardloom::shard::{erasure, messages, store};

wit_bindgen::generate!({ path: "../../wit", world: "shard-handler-timed", generate_all });

const MONTH_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

struct Closing;

export!(Closing);

impl Guest for Closing {
    fn handle(Request { key, method, body, .. }: Request) -> Result<Reply, Failure> {
        let mut balance = store::get(key.as_bytes()).map_or(Ok(0), |kept| number(&kept))?;
        match method.as_str() {
            "get" => {}
            "add" => {
                balance += number(&body)?;
                store::set(key.as_bytes(), balance.to_string().as_bytes()).map_err(failed)?;
                timers::set("statement", Due::After(MONTH_MS), "get", b"").map_err(failed)?;
            }
            "close" => {
                erasure::erase().map_err(failed)?;
                if body == b"trap" {
                    core::arch::wasm32::unreachable()
                }
                let heir = String::from_utf8_lossy(&body);
                messages::send(None, &heir, "add", balance.to_string().as_bytes()).map_err(failed)?;
            }
            _ => return Err(Failure::Invalid("there are add, get and close".into())),
        }
        Ok(Reply { headers: Vec::new(), body: balance.to_string().into_bytes() })
    }
}

fn number(text: &[u8]) -> Result<i64, Failure> {
    String::from_utf8_lossy(text).parse().map_err(|_| Failure::Invalid("that is no number".into()))
}

fn failed(error: impl std::fmt::Debug) -> Failure {
    Failure::Failed(format!("{error:?}"))
}
