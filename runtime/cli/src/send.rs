//! `shardloom send`: a call that is carried out once, and that nobody has to wait for.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use shardloom_api::endpoint::segment;
use shardloom_api::messages::SEND;
use ureq::http::Method;

use super::call::body_of;
use super::client::{Outgoing, Reply, SLOW};
use super::global::Global;

/// How long a node is asked to wait for a message each time: less than any proxy between allows.
const WAIT_MS: u64 = 10_000;
/// The status while the message waits.
const WAITS: u16 = 202;

/// Send a key a message: a call that is carried out later, once in effect.
#[derive(Args)]
#[command(after_help = "It is safe on a majority of its shard's disks when the command ends.

Examples:
  shardloom send billing ada --method charge --body 30
  shardloom send billing ada --method charge --body 30 --wait")]
pub struct Send {
    /// The workload's name.
    workload: String,
    /// The key that carries it out.
    key: String,
    /// A token of whom the workload answers (`deploy --callers`). Left out, the one of `shardloom login`, if the workload asks for one.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The method; left out, it is empty.
    #[arg(long, default_value = "")]
    method: String,
    /// The body: text, @FILE, or - for standard input.
    #[arg(long, default_value = "", value_name = "TEXT|@FILE|-")]
    body: String,
    /// Wait until it is carried out, and print the reply's body.
    #[arg(long)]
    wait: bool,
}

impl Send {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client_of_caller(self.token_file.as_deref())?;
        let output = global.output();
        let path = SEND.path.replace("{workload}", &segment(&self.workload));
        let path = path.replace("{key}", &segment(&self.key));
        let path =
            if self.method.is_empty() { path } else { format!("{path}?method={}", segment(&self.method)) };
        let body = body_of(&self.body)?;
        let sent =
            client.send(Outgoing::new(Method::POST, path).body(&body).deadline(SLOW).token_if_asked())?;
        let location = sent.header("location").to_owned();
        if !self.wait {
            let sent: Value = serde_json::from_slice(&sent.body)?;
            return output.print(&sent, || format!("sent; its reply will be at {location}\n"));
        }
        let reply = loop {
            let path = format!("{location}?wait_ms={WAIT_MS}");
            let asked = Outgoing::new(Method::GET, path).deadline(SLOW + Duration::from_millis(WAIT_MS));
            let reply = client.send(asked.token_if_asked())?;
            if reply.status != WAITS {
                break reply;
            }
        };
        let Reply { status, body, .. } = reply;
        if output.is_json() {
            let body = String::from_utf8_lossy(&body);
            return output.print(&json!({ "status": status, "body": body }), String::new);
        }
        output.answer(&body)
    }
}
