//! Queries an object, then subscribes to its feed. Prints one JSON line (kind, topic, data, ID) for the reply
//! and for each update.
//!
//! ```sh
//! cargo run -p shardloom-client --example follow -- WORKLOAD KEY METHOD
//! ```
//!
//! `SHARDLOOM_SERVER` is a comma-separated list of node URLs (default: `http://127.0.0.1:7080`). Set
//! `SHARDLOOM_TOKEN` if the workload requires a token.

use std::env;
use std::error::Error;

use serde_json::json;
use shardloom_client::{Call, Client, Update};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [workload, key, method] = arguments.as_slice() else {
        return Err("usage: follow WORKLOAD KEY METHOD".into());
    };
    let mut query = Call::new(workload, key).method(method);
    if let Ok(token) = env::var("SHARDLOOM_TOKEN") {
        query = query.header("authorization", format!("Bearer {token}"));
    }
    let servers = env::var("SHARDLOOM_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7080".to_owned());
    // A feed retries forever, whereas a query fails fast if no node is reachable. The query uses a separate
    // client, because a client that has learned the owner would subscribe there instead of at the first
    // listed node.
    let answer = Client::open(servers.split(','))?.ask(&query).await?;
    println!("{}", json!(["answer", null, String::from_utf8_lossy(&answer.body), null]));
    let client = Client::open(servers.split(','))?;
    let mut feed = client.follow(&query).on_break(|cause| eprintln!("break: {cause}"));
    loop {
        let line = match feed.next().await? {
            Update::State { data, id } => json!(["state", "state", data, id]),
            Update::Event { topic, data, id } => json!(["event", topic, data, id]),
            Update::Hint { topic, data } => json!(["hint", topic, data, null]),
        };
        println!("{line}");
    }
}
