//! Reports the workload names that a handler sees, and passes on the names that its caller chooses.
//!
//! | Method | Body | Effect |
//! |---|---|---|
//! | `who` | None | Returns `NAME SECRET OWN-NAME ORIGIN`, and accepts a socket |
//! | `visit` | An ID | Stores the line `ID ORIGIN`, and replies like `who` |
//! | `visits` | None | Returns the stored lines |
//! | `send` | `WORKLOAD KEY ID` | Sends `visit` as a message |
//! | `ask` | `WORKLOAD KEY` | Queries `who` |
//! | `where` | None | Returns `POOL ZONE NAME=VALUE...`, with the node's labels |
//!
//! `NAME` and `SECRET` are configuration values. `ORIGIN` is the sender, or else the caller. A missing value
//! is `-`.

use exports::shardloom::shard::handler::{Failure, Guest, Reply, Request};
use shardloom::shard::{messages, placement, questions, shard_info, store};

wit_bindgen::generate!({
    path: "../../wit",
    inline: "package shardloom:linked;
        world linked {
            include shardloom:shard/shard-handler-timed@0.1.0;
            import shardloom:shard/placement@0.1.0;
        }",
    generate_all,
});

struct Linked;

export!(Linked);

impl Guest for Linked {
    fn handle(request: Request) -> Result<Reply, Failure> {
        let header = |name| request.headers.iter().find(|field| field.0 == name).map(|field| &*field.1);
        let origin = header("shardloom-from").or(header("shardloom-caller")).unwrap_or("-");
        let config = |name| wasi::config::store::get(name).ok().flatten().unwrap_or_else(|| "-".to_owned());
        let own_name = shard_info::current().workload;
        let identity = format!("{} {} {own_name} {origin}", config("NAME"), config("SECRET")).into_bytes();
        let visits = store::get(b"visits").unwrap_or_default();
        let text = String::from_utf8_lossy(&request.body);
        let mut headers = Vec::new();
        let body = match (request.method.as_str(), &Vec::from_iter(text.split(' '))[..]) {
            ("who", _) => {
                headers.push(("shardloom-feed".to_owned(), "*".to_owned()));
                identity
            }
            ("visit", [id]) => {
                let line = format!("{id} {origin}\n").into_bytes();
                store::set(b"visits", &[visits, line].concat()).map_err(failed)?;
                identity
            }
            ("visits", _) => visits,
            ("where", _) => {
                let placement::Location { pool, zone, labels } = placement::current();
                let mut words = vec![pool.unwrap_or_else(|| "-".to_owned()), zone];
                words.extend(labels.iter().map(|(name, value)| format!("{name}={value}")));
                words.join(" ").into_bytes()
            }
            ("send", &[workload, key, id]) => {
                messages::send(Some(workload), key, "visit", id.as_bytes()).map_err(failed)?;
                Vec::new()
            }
            ("ask", &[workload, key]) => questions::ask(Some(workload), key, "who", &[]).map_err(failed)?,
            (method, _) => {
                return Err(Failure::Invalid(format!("unknown method {method:?}, or a wrong body")));
            }
        };
        Ok(Reply { headers, body })
    }
}

fn failed(error: impl std::fmt::Debug) -> Failure {
    Failure::Failed(format!("{error:?}"))
}
