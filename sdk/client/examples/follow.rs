//! Asks an object, and then follows it. Prints a line of JSON for the answer and each update: kind, topic, data and id.
//!
//! ```sh
//! cargo run -p shardloom-client --example follow -- WORKLOAD KEY METHOD
//! ```
//!
//! `SHARDLOOM_SERVER` has one or several nodes, separated by commas (`http://127.0.0.1:7080` if it is not set).
//! `SHARDLOOM_TOKEN` has the token, if the workload asks for one.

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
    let mut question = Call::new(workload, key).method(method);
    if let Ok(token) = env::var("SHARDLOOM_TOKEN") {
        question = question.header("authorization", format!("Bearer {token}"));
    }
    let servers = env::var("SHARDLOOM_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7080".to_owned());
    // A feed tries without end, and a question tells at once if no node is there. It has a client of its own,
    // since one that has learned the owner would follow there, and not at the first node that is named.
    let answer = Client::open(servers.split(','))?.ask(&question).await?;
    println!("{}", json!(["answer", null, String::from_utf8_lossy(&answer.body), null]));
    let client = Client::open(servers.split(','))?;
    let mut feed = client.follow(&question).on_break(|why| eprintln!("break: {why}"));
    loop {
        let line = match feed.next().await? {
            Update::State { data, id } => json!(["state", "state", data, id]),
            Update::Event { topic, data, id } => json!(["event", topic, data, id]),
            Update::Hint { topic, data } => json!(["hint", topic, data, null]),
        };
        println!("{line}");
    }
}
