//! A dry run for a token that may not list keys. The node visits the objects, and reports them anonymously.

use anyhow::bail;
use shardloom_api::migrations::{CHECK, CheckLine, CheckRequest};
use shardloom_protocol::migrations::MigrationReport;

use crate::client::{Client, LONG_TIMEOUT, OutgoingRequest};
use crate::progress;

/// Stands for a key in the output.
const HIDDEN_KEY: &str = "(hidden)";

/// Returns the number of objects before sampling, and the report of each checked object.
pub(super) fn check(
    client: &Client,
    workload: &str,
    request: &CheckRequest,
) -> anyhow::Result<(usize, Vec<(String, MigrationReport)>)> {
    let (body, mut response) = (serde_json::to_vec(request)?, Vec::new());
    let outgoing = OutgoingRequest::for_endpoint(&CHECK, workload, &()).body(&body);
    let spinner = progress::spinner("checking the objects");
    let result =
        client.stream(outgoing.header("content-type", "application/json"), LONG_TIMEOUT, &mut response);
    spinner.finish_and_clear();
    result?;
    let mut reports = Vec::new();
    for line in serde_json::Deserializer::from_slice(&response).into_iter() {
        match line? {
            CheckLine::Report(report) => reports.push((HIDDEN_KEY.to_owned(), report)),
            CheckLine::Objects(total) => return Ok((total, reports)),
            CheckLine::Stopped(code) => bail!("the command stopped early ({code}), and can be repeated"),
        }
    }
    bail!("the response was cut short; run the command again")
}
