//! Starts the scheduler of a Wrangler project's cron triggers. The scheduler is a key with a repeating timer,
//! in the SDK's `cloudflare/cron`. A version without crons cancels that timer when it fires.

use std::time::Duration;

use bytes::Bytes;
use shardloom::problem::{Code, Problem};
use shardloom_protocol::call::{Executed, GuestRequest};
use shardloom_protocol::durable_objects::CRON_KEY;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::workload::WorkloadSpec;

use super::internal_call;
use crate::server::NodeServer;

/// The time limit for starting the scheduler, which covers a failover of its shard.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the scheduler if `spec`, which has just become the current version, has crons. Does nothing if
/// the scheduler is running.
pub async fn start(server: &NodeServer, name: &str, spec: &WorkloadSpec) -> Result<(), Problem> {
    if !spec.has_crons() {
        return Ok(());
    }
    let request = GuestRequest {
        key: CRON_KEY.to_owned(),
        method: "start".to_owned(),
        headers: Vec::new(),
        body: Bytes::new(),
        http: None,
    };
    let result = Box::pin(internal_call::send(server, name, request, Operation::Admin, START_TIMEOUT)).await;
    result.map(drop).map_err(|problem| {
        let detail = format!(
            "the version of {name} is in effect, but its cron triggers may not have started: {}. To start \
             them, run `shardloom call {name} {CRON_KEY} --method start`",
            problem.detail
        );
        Problem::new(Code::NotConfirmed, detail).executed(Executed::Unknown)
    })
}
