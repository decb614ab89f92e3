//! Computes shard weights. The leader collects the loads from all nodes, runs the weigher, and writes the
//! result to the control log.

pub mod built_in;
pub mod endpoints;
pub mod input;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use shardloom::access::{AuthorizedAction, ClusterAction, Identity, check_access};
use shardloom::cluster::peers::RpcError;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::weigher::BuiltInWeigher;
use shardloom_control::level::POOLS;
use shardloom_control::operations::{ConfigureWeigher, SetWeigher, SetWeights, WeigherFailed};
use shardloom_control::{ControlCommand, WeigherConfig};
use shardloom_host as host;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::rpc::{self, WeighError};
use shardloom_protocol::peer::{ComponentRole, ComponentTrial, WeightsSummary};
use shardloom_protocol::workload::WorkloadLimits;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use super::deploy;
use crate::server::NodeServer;

/// Maximum total size of a configuration's names and values, which are stored in the control log.
const CONFIG_BYTES_MAX: usize = 16 << 10;
/// Timeout for a whole run on the leader.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// A built-in or uploaded weigher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WeigherChoice {
    BuiltIn(BuiltInWeigher),
    /// An uploaded component.
    Component(Digest),
}

impl WeigherChoice {
    /// Returns the weigher that `digest` identifies in the control log.
    pub fn from_digest(digest: Digest) -> WeigherChoice {
        built_in::find(&digest).map_or(WeigherChoice::Component(digest), WeigherChoice::BuiltIn)
    }

    /// Returns the digest that identifies this weigher in the control log.
    pub fn digest(self) -> Digest {
        match self {
            WeigherChoice::BuiltIn(weigher) => built_in::digest(weigher),
            WeigherChoice::Component(digest) => digest,
        }
    }
}

impl fmt::Display for WeigherChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WeigherChoice::BuiltIn(weigher) => weigher.fmt(f),
            WeigherChoice::Component(digest) => digest.fmt(f),
        }
    }
}

/// The weigher's input and output for one shard.
#[derive(Debug, Clone, PartialEq)]
pub struct ShardWeight {
    /// The weigher's input, including the shard's current weight.
    pub load: host::ShardLoad,
    pub owner: Option<NodeId>,
    /// The weigher's output.
    pub weight: u32,
}

/// Sets the weigher and runs it. A component is first validated on all live nodes.
///
/// Fails like a deploy. A weigher that returns no weights does not replace the current one. If there is none,
/// it is set and raises the alarm, so that a restore keeps a weigher that fails only on an idle cluster.
pub async fn set(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    choice: WeigherChoice,
    config: WeigherConfig,
) -> Result<WeightsSummary, Problem> {
    check_weigher(server, choice, &config).await?;
    if let WeigherChoice::Component(component) = choice {
        let deadline = tokio::time::Instant::now() + server.deploy_deadline();
        deploy::compile_everywhere(server, &[trial(component)], deadline).await?;
    }
    let view = server.cluster.view();
    if view.weigher.is_some() {
        with_timeout(weigh(server, &view, choice, &config)).await.map_err(|reason| {
            Problem::new(Code::Refused, format!("{reason}; the current weigher was not replaced"))
        })?;
    }
    // The leader runs the weigher, and may be another node.
    let weigher = SetWeigher { component: choice.digest() };
    let command = match config.is_empty() {
        true => ControlCommand::SetWeigher(weigher),
        false => ControlCommand::ConfigureWeigher(ConfigureWeigher { weigher, config }),
    };
    server.cluster.write_and_await_all_nodes(authorization, command).await?;
    run(server).await.map_err(|problem| Problem {
        detail: format!("the weigher is set, but its first run failed: {}", problem.detail),
        ..problem
    })
}

/// Checks that the weigher can run in this cluster with this configuration.
async fn check_weigher(
    server: &NodeServer,
    choice: WeigherChoice,
    config: &WeigherConfig,
) -> Result<(), Problem> {
    let bad_request = |detail: String| Problem::new(Code::BadRequest, detail);
    let config_bytes: usize = config.iter().map(|(name, value)| name.len() + value.len()).sum();
    if config_bytes > CONFIG_BYTES_MAX {
        return Err(bad_request(format!(
            "the weigher's config is too large: {config_bytes} bytes (the limit is {CONFIG_BYTES_MAX})"
        )));
    }
    let is_v2 = match choice {
        WeigherChoice::BuiltIn(_) => false,
        WeigherChoice::Component(component) => {
            let weigher =
                server.guests.weigher(&component).await.map_err(|error| bad_request(error.to_string()))?;
            if weigher.imports_pools() && server.cluster.view().format_level < POOLS {
                let detail =
                    format!("the weigher {choice} reads the pools of shards: upgrade all nodes first");
                return Err(Problem::new(Code::Refused, detail));
            }
            weigher.is_v2()
        }
    };
    if !is_v2 && !config.is_empty() {
        return Err(bad_request(format!(
            "the weigher {choice} takes no config: only a component of the world shard-weigher-v2 does"
        )));
    }
    Ok(())
}

fn trial(component: Digest) -> ComponentTrial {
    ComponentTrial {
        component,
        role: ComponentRole::Weigher,
        workload: String::new(),
        config: BTreeMap::new(),
        limits: WorkloadLimits::default(),
    }
}

/// Runs `choice`, or by default the configured weigher, on this node without changing the weights or the
/// alarm. The configured weigher uses its stored configuration if `config` is empty.
///
/// Fails with `bad-request` if there is no weigher or the component is not one, and with `refused` if the run
/// fails.
pub async fn dry_run(
    server: &NodeServer,
    choice: Option<WeigherChoice>,
    config: &WeigherConfig,
) -> Result<Vec<ShardWeight>, Problem> {
    let view = server.cluster.view();
    let (choice, config) = match (choice, &view.weigher) {
        (Some(choice), _) => (choice, config),
        (None, Some(current)) => (
            WeigherChoice::from_digest(current.component),
            if config.is_empty() { &current.config } else { config },
        ),
        (None, None) => {
            let detail = "no weigher is set: specify a weigher for the dry run";
            return Err(Problem::new(Code::BadRequest, detail));
        }
    };
    check_weigher(server, choice, config).await?;
    let (loads, weights) = with_timeout(weigh(server, &view, choice, config))
        .await
        .map_err(|reason| Problem::new(Code::Refused, reason))?;
    let row = |(load, weight): (host::ShardLoad, u32)| ShardWeight {
        owner: view.map.owner(ShardId(load.shard)),
        load,
        weight,
    };
    Ok(loads.into_iter().zip(weights).map(row).collect())
}

/// Runs the weigher on the leader. Fails with `no-leader`, or with `refused` and the reason that is also
/// recorded as the alarm.
pub async fn run(server: &NodeServer) -> Result<WeightsSummary, Problem> {
    let view = server.cluster.view();
    let reply = match view.leader {
        None => {
            return Err(Problem::new(Code::NoLeader, "cannot run the weigher: the cluster has no leader"));
        }
        Some(leader) if leader == view.this_node => run_local(server).await,
        Some(leader) => {
            let deadline = Instant::now() + RUN_TIMEOUT;
            let reply = server.cluster.rpc(leader, TrafficClass::Bulk, rpc::Weigh, deadline).await;
            reply.map_err(|error| match error {
                RpcError::Unexpected(reply) => {
                    Problem::new(Code::Internal, format!("unexpected reply from the leader: {reply:?}"))
                }
                error => Problem::new(Code::Internal, error.to_string()),
            })?
        }
    };
    reply.map_err(|error| match error {
        WeighError::Failed(reason) => Problem::new(Code::Refused, reason),
        WeighError::NotLeader(_) => Problem::new(Code::NoLeader, "the leader changed; try again"),
    })
}

/// Runs the weigher on this node, which must be the leader. A failure raises the alarm and keeps the old
/// weights.
pub async fn run_local(server: &NodeServer) -> Result<WeightsSummary, WeighError> {
    let view = server.cluster.view();
    if view.leader != Some(view.this_node) {
        return Err(WeighError::NotLeader(view.leader));
    }
    let Some(weigher) = &view.weigher else {
        return Err(WeighError::Failed("no weigher is set: set one with `shardloom weigher set`".into()));
    };
    let component = weigher.component;
    let result = with_timeout(weigh(server, &view, WeigherChoice::from_digest(component), &weigher.config))
        .await
        .map(|(_, weights)| weights);
    // This runs every 30 seconds, so skip the write if the control log already has the same result.
    let has_succeeded = weigher.last_run.is_some() && weigher.alarm.is_none();
    let command = match &result {
        Ok(weights) if has_succeeded && view.weights.as_deref() == Some(weights) => {
            return Ok(summarize(weights));
        }
        Err(reason) if weigher.alarm.as_ref() == Some(reason) => {
            return Err(WeighError::Failed(reason.clone()));
        }
        Ok(weights) => ControlCommand::SetWeights(SetWeights { component, weights: weights.clone() }),
        Err(text) => {
            tracing::warn!(%component, reason = text, "weigher failed; keeping the previous weights");
            ControlCommand::WeigherFailed(WeigherFailed { component, reason: text.clone() })
        }
    };
    let authorization =
        check_access(&Identity::Node(view.this_node), ClusterAction::RecordWeights, &view.access)
            .expect("nodes may record weights");
    match (server.cluster.write_and_await_all_nodes(&authorization, command).await, result) {
        (Ok(_), result) => result.map(|weights| summarize(&weights)).map_err(WeighError::Failed),
        (Err(problem), Ok(_)) => {
            Err(WeighError::Failed(format!("failed to save the weights: {}", problem.detail)))
        }
        (Err(_), Err(reason)) => Err(WeighError::Failed(reason)),
    }
}

/// Returns the state size of each shard in bytes, in shard order. `None` means that the owner did not report
/// it.
pub async fn state_sizes(server: &NodeServer, view: &View) -> Vec<Option<u64>> {
    let (loads, reported_flags) = input::collect_totals(server, view).await;
    loads
        .iter()
        .zip(reported_flags)
        .map(|(load, reported_flags)| reported_flags.then_some(load.state_bytes))
        .collect()
}

async fn with_timeout<T>(run: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let timeout_message = || format!("the weigher timed out after {} s", RUN_TIMEOUT.as_secs());
    tokio::time::timeout(RUN_TIMEOUT, run).await.unwrap_or_else(|_| Err(timeout_message()))
}

/// Returns the weigher's input and output for each shard.
async fn weigh(
    server: &NodeServer,
    view: &View,
    choice: WeigherChoice,
    config: &WeigherConfig,
) -> Result<(Vec<host::ShardLoad>, Vec<u32>), String> {
    let (loads, reported_flags, mut weights);
    match choice {
        WeigherChoice::BuiltIn(weigher) => {
            (loads, reported_flags) = input::collect_totals(server, view).await;
            weights = built_in::weigh(weigher, &loads);
        }
        WeigherChoice::Component(component) => {
            let weigher = server.guests.weigher(&component).await.map_err(|error| error.to_string())?;
            (loads, reported_flags) = match weigher.is_v2() {
                true => input::collect_reports(server, view).await,
                false => input::collect_totals(server, view).await,
            };
            weights = weigher.weigh(&loads, config).await.map_err(|error| error.to_string())?;
        }
    }
    for ((weight, load), reported_flags) in weights.iter_mut().zip(&loads).zip(reported_flags) {
        if !reported_flags {
            *weight = load.weight;
        }
    }
    Ok((loads, weights))
}

/// Summarizes weights as their minimum, maximum and sum.
pub fn summarize(weights: &[u32]) -> WeightsSummary {
    WeightsSummary {
        min: weights.iter().copied().min().unwrap_or(0),
        max: weights.iter().copied().max().unwrap_or(0),
        sum: weights.iter().copied().map(u64::from).sum(),
    }
}
