//! `/v1/admin/weigher`: shows, sets, runs and removes the weigher.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom_api::entry_time::Entry;
use shardloom_api::restore::Done;
use shardloom_api::weigher::{
    self as api, BuiltInWeigher, Found, NodeWeight, Run, RunQuery, WeightChange, Weights,
};
use shardloom_control::ControlCommand;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::WeightsSummary;
use shardloom_sharding::ids::NodeId;

use crate::admin::weigh::{self, ShardWeight, WeigherChoice};
use crate::ingress::admin_request::{AdminRequest, redact_values};
use crate::server::NodeServer;

/// Returns the specified weigher, if any. Fails if both a component and a built-in weigher are specified.
pub fn parse_choice(
    component: Option<Digest>,
    built_in: Option<BuiltInWeigher>,
) -> Result<Option<WeigherChoice>, Problem> {
    match (component, built_in) {
        (None, None) => Ok(None),
        (Some(component), None) => Ok(Some(WeigherChoice::Component(component))),
        (None, Some(weigher)) => Ok(Some(WeigherChoice::BuiltIn(weigher))),
        (Some(_), Some(_)) => {
            Err(Problem::new(Code::BadRequest, "specify a component or a built-in weigher, not both"))
        }
    }
}

/// `GET /v1/admin/weigher`
pub async fn show(server: Arc<NodeServer>, request: AdminRequest) -> Result<api::Weigher, Problem> {
    let view = server.cluster.view();
    let weigher = view.weigher.as_ref();
    let (component, built_in) =
        to_api_fields(weigher.map(|weigher| WeigherChoice::from_digest(weigher.component)));
    let last_run = weigher.and_then(|weigher| weigher.last_run);
    let mut config = weigher.map(|weigher| weigher.config.clone()).unwrap_or_default();
    let mut alarm = weigher.and_then(|weigher| weigher.alarm.clone());
    redact_values(request.role, config.values_mut().chain(&mut alarm));
    Ok(api::Weigher {
        component,
        built_in,
        config,
        weights_set: view.weights.is_some(),
        weights: view.weights.as_ref().map(|weights| to_api_weights(weigh::summarize(weights))),
        last_run: last_run.map(|index| Entry::new(index, server.entry_time(index))),
        alarm,
    })
}

/// `POST /v1/admin/weigher`
pub async fn set(server: Arc<NodeServer>, request: AdminRequest<(), api::Choice>) -> Result<Run, Problem> {
    let no_weigher_error = || Problem::new(Code::BadRequest, "specify a component or a built-in weigher");
    let choice = parse_choice(request.body.component, request.body.built_in)?.ok_or_else(no_weigher_error)?;
    let weights =
        to_api_weights(weigh::set(&server, &request.authorization, choice, request.body.config).await?);
    let (component, built_in) = to_api_fields(Some(choice));
    Ok(Run { component, built_in, weights, ..Run::default() })
}

/// `POST /v1/admin/weigher/run?dry=BOOL`. The body may specify a weigher to try.
pub async fn run(
    server: Arc<NodeServer>,
    request: AdminRequest<RunQuery, api::Choice>,
) -> Result<Run, Problem> {
    let RunQuery { dry } = request.query;
    let choice = parse_choice(request.body.component, request.body.built_in)?;
    let config = &request.body.config;
    if !dry && (choice.is_some() || !config.is_empty()) {
        let detail = "only a dry run can use another weigher or config: add dry=true \
            (--dry-run), or set the weigher first";
        return Err(Problem::new(Code::BadRequest, detail));
    }
    let set = || {
        server.cluster.view().weigher.as_ref().map(|weigher| WeigherChoice::from_digest(weigher.component))
    };
    let effective = choice.or_else(set);
    let (weights, found) = if dry {
        let rows = weigh::dry_run(&server, choice, config).await?;
        let weights: Vec<u32> = rows.iter().map(|row| row.weight).collect();
        (weigh::summarize(&weights), Some(dry_run_result(&rows, weights)))
    } else {
        let run_result = weigh::run(&server).await;
        let rejection = run_result.as_ref().err().map(|problem| problem.detail.clone());
        let component = effective.map(WeigherChoice::digest);
        server
            .cluster
            .record_audit(&request.authorization, "run the weigher".into(), component, rejection)
            .await;
        (run_result?, None)
    };
    let (component, built_in) = to_api_fields(effective);
    Ok(Run { component, built_in, dry: Some(dry), weights: to_api_weights(weights), found })
}

/// `DELETE /v1/admin/weigher`
pub async fn unset(server: Arc<NodeServer>, request: AdminRequest) -> Result<Done, Problem> {
    server.cluster.write_and_await_all_nodes(&request.authorization, ControlCommand::UnsetWeigher).await?;
    Ok(Done {})
}

/// Splits a choice into the API's component digest and built-in name fields.
fn to_api_fields(choice: Option<WeigherChoice>) -> (Option<String>, Option<String>) {
    match choice {
        None => (None, None),
        Some(WeigherChoice::Component(component)) => (Some(component.to_string()), None),
        Some(WeigherChoice::BuiltIn(weigher)) => (None, Some(weigher.to_string())),
    }
}

fn to_api_weights(WeightsSummary { min, max, sum }: WeightsSummary) -> Weights {
    Weights { min, max, sum }
}

/// Builds the result of a dry run: the shards whose weight would change, and each node's total weight with
/// the shards that it currently owns.
fn dry_run_result(rows: &[ShardWeight], weight_of_shards: Vec<u32>) -> Found {
    let changed_rows = rows.iter().filter(|row| row.weight != row.load.weight);
    let change = |ShardWeight { load, owner, weight }: &ShardWeight| WeightChange {
        shard: load.shard,
        owner: owner.map(|owner| owner.to_string()),
        weight: load.weight,
        would_be: *weight,
        calls_per_second: load.calls_per_second,
        busy_ms_per_second: load.busy_ms_per_second,
        state_bytes: load.state_bytes,
        queue_depth: load.queue_depth,
    };
    let mut nodes: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for row in rows {
        if let Some(owner) = row.owner {
            let sums = nodes.entry(owner).or_default();
            sums.0 += u64::from(row.load.weight);
            sums.1 += u64::from(row.weight);
        }
    }
    let node =
        |(node, (weight, would_be)): (NodeId, _)| NodeWeight { node: node.to_string(), weight, would_be };
    Found {
        weight_of_shards,
        changes: changed_rows.map(change).collect(),
        nodes: nodes.into_iter().map(node).collect(),
    }
}
