//! `shardloom fence` and `shardloom unfence`: stop and allow the writes of handlers.

use clap::Args;
use shardloom_api::fences::{FENCE, FENCE_CLUSTER, UNFENCE, UNFENCE_CLUSTER};
use shardloom_api::workloads;

use crate::global::Global;
use crate::request::LONG_TIMEOUT;

#[derive(Args)]
#[group(required = true, multiple = false)]
struct FenceTarget {
    /// Workload name.
    workload: Option<String>,
    /// Select the cluster's fence, which covers all current and future workloads.
    #[arg(long)]
    cluster: bool,
}

/// Make a workload or the cluster read-only.
///
/// Once the command returns, no write of a handler commits, not even that of a call in flight. Such calls
/// fail with the retryable error `fenced`. Calls that only read still work. Timers, messages and workflow
/// steps wait, and use no attempts.
///
/// An operator's changes, such as `restore` and `sql --import`, pass the fence. It remains until you run
/// `shardloom unfence`, even across restarts, deploys and restores.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom fence carts
  shardloom fence --cluster")]
pub struct Fence {
    #[command(flatten)]
    target: FenceTarget,
}

/// Lift a write fence.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom unfence carts
  shardloom unfence --cluster")]
pub struct Unfence {
    #[command(flatten)]
    target: FenceTarget,
}

impl Fence {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let name = self.target.workload.as_deref();
        let endpoint = if self.target.cluster { &FENCE_CLUSTER } else { &FENCE };
        let response =
            global.client()?.request(endpoint, name.unwrap_or_default(), &(), &(), LONG_TIMEOUT)?;
        global.output().print(&response.json, || {
            format!(
                "{} is read-only until you run `shardloom unfence {}`",
                name.unwrap_or("the cluster"),
                name.unwrap_or("--cluster")
            )
        })
    }
}

impl Unfence {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let name = self.target.workload.as_deref();
        let endpoint = if self.target.cluster { &UNFENCE_CLUSTER } else { &UNFENCE };
        let client = global.client()?;
        let response = client.request(endpoint, name.unwrap_or_default(), &(), &(), LONG_TIMEOUT)?;
        // A restore under the fence has paused its workloads.
        let mut paused = client.read(&workloads::LIST).map(|list| list.value).unwrap_or_default();
        paused.retain(|workload| workload.paused && name.is_none_or(|name| name == workload.name));
        let subject = name.unwrap_or("the cluster");
        global.output().print(&response.json, || {
            if response.value.cluster.is_some() {
                return format!("{subject} stays read-only until you run `shardloom unfence --cluster`");
            }
            let mut text = format!("{subject} is no longer fenced");
            for name in response.value.workloads.keys() {
                text += &format!("\n{name} stays read-only until you run `shardloom unfence {name}`");
            }
            for name in paused.iter().map(|workload| &workload.name) {
                text += &format!("\ntimers and messages of {name} are paused; run `shardloom resume {name}`");
            }
            text
        })
    }
}
