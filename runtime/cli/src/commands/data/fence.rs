//! `shardloom fence` and `shardloom unfence`: stop and allow the writes of handlers.

use clap::{ArgGroup, Args};
use serde_json::json;
use shardloom_api::fences::{FENCE, FENCE_CLUSTER, Fences, UNFENCE, UNFENCE_CLUSTER};
use shardloom_api::{Code, workloads};

use crate::application_members::{ApplicationFlag, Member, Members, change_including_shared, format_names};
use crate::client::{Client, ClientError};
use crate::gateway_links::GatewayLinks;
use crate::global::Global;
use crate::request::LONG_TIMEOUT;

#[derive(Args)]
#[command(group = ArgGroup::new("target").args(["workload", "app", "cluster"]).required(true))]
struct FenceTarget {
    /// Workload name.
    workload: Option<String>,
    #[command(flatten)]
    application: ApplicationFlag,
    /// Select the cluster's fence, which covers all current and future workloads.
    #[arg(long)]
    cluster: bool,
}

/// Make a workload, application or cluster read-only.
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
  shardloom fence --app tracker
  shardloom fence --cluster")]
pub struct Fence {
    #[command(flatten)]
    target: FenceTarget,
}

/// Lift a write fence.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom unfence carts
  shardloom unfence --app tracker
  shardloom unfence --cluster")]
pub struct Unfence {
    #[command(flatten)]
    target: FenceTarget,
}

impl FenceTarget {
    /// Adds a pointer to `--app` to the rejection of a gateway.
    fn explain(&self, client: &Client, error: ClientError) -> anyhow::Error {
        let is_bad_request =
            matches!(&error, ClientError::Rejected { problem, .. } if problem.is(Code::BadRequest));
        match &self.workload {
            Some(name) if is_bad_request && GatewayLinks::read(client, name).is_gateway => {
                anyhow::Error::from(error).context(format!("to select the application, use --app {name}"))
            }
            _ => error.into(),
        }
    }
}

impl Fence {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        if let Some(application) = &self.target.application.app {
            return fence_application(global, &client, application);
        }
        let name = self.target.workload.as_deref();
        let endpoint = if self.target.cluster { &FENCE_CLUSTER } else { &FENCE };
        let response = client
            .request(endpoint, name.unwrap_or_default(), &(), &(), LONG_TIMEOUT)
            .map_err(|error| self.target.explain(&client, error))?;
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
        let client = global.client()?;
        if let Some(application) = &self.target.application.app {
            return unfence_application(global, &client, application);
        }
        let name = self.target.workload.as_deref();
        let endpoint = if self.target.cluster { &UNFENCE_CLUSTER } else { &UNFENCE };
        let response = client
            .request(endpoint, name.unwrap_or_default(), &(), &(), LONG_TIMEOUT)
            .map_err(|error| self.target.explain(&client, error))?;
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

fn fence_application(global: &Global, client: &Client, application: &str) -> anyhow::Result<()> {
    let members = Members::read(client, application)?;
    let writers = members.running_objects()?;
    let results = change_including_shared(&writers, |member| {
        Ok(client.request(&FENCE, &member.name, &(), &(), LONG_TIMEOUT)?.value)
    })?;
    global.output().print(&json!(merge(results)), || {
        format!(
            "{application} is read-only until you run `shardloom unfence --app {application}`\nfenced: {}",
            format_names(writers)
        )
    })
}

fn unfence_application(global: &Global, client: &Client, application: &str) -> anyhow::Result<()> {
    let members = Members::read(client, application)?;
    // A fence outlasts an undeploy.
    let targets = members.list.iter().filter(|member| member.runs_objects() || member.deployment.is_none());
    let results = change_including_shared(&Vec::from_iter(targets), |member| {
        match client.request(&UNFENCE, &member.name, &(), &(), LONG_TIMEOUT) {
            Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownWorkload) => {
                Ok(Fences::default())
            }
            response => Ok(response?.value),
        }
    })?;
    let fences = merge(results);
    // A restore under the fence has paused its workloads.
    let is_paused = |member: &&Member| {
        member.runs_objects() && member.deployment.as_ref().is_some_and(|workload| workload.paused)
    };
    let paused = format_names(members.list.iter().filter(is_paused));
    global.output().print(&json!(fences), || match (fences.cluster, paused.is_empty()) {
        (Some(_), _) => format!("{application} stays read-only until you run `shardloom unfence --cluster`"),
        (None, true) => format!("{application} is no longer fenced"),
        (None, false) => format!(
            "{application} is no longer fenced\ntimers and messages of {paused} are paused; run `shardloom \
             resume --app {application}`"
        ),
    })
}

fn merge(results: Vec<(&Member, Fences)>) -> Fences {
    let mut merged = Fences::default();
    for (_, fences) in results {
        merged.cluster = merged.cluster.or(fences.cluster);
        merged.workloads.extend(fences.workloads);
    }
    merged
}
