//! Announces the effect of `deploy --require-label`, which reaches beyond the deployed workload.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_api::nodes::{NODES, Node};
use shardloom_api::shards::{SHARDS, ShardQuery};
use shardloom_api::text::escape_line;
use shardloom_api::workloads::LIST;

use super::application::BuiltWorkload;
use crate::client::{Client, SHORT_TIMEOUT};
use crate::output;
use crate::prompt::PromptMode;

type Labels = BTreeMap<String, String>;

/// Says how many shards the labels will move. On a terminal, asks for confirmation unless none will.
pub(super) fn announce(
    client: &Client,
    workload: &BuiltWorkload,
    labels: &Labels,
    mode: PromptMode,
) -> anyhow::Result<()> {
    if labels.is_empty() {
        return Ok(());
    }
    // A token may be allowed to deploy but not to list nodes. The deploy itself reports other errors.
    let workloads = client.read(&LIST).map(|response| response.value).unwrap_or_default();
    let current = workloads.iter().find(|deployed| deployed.name == workload.name);
    let required = current.and_then(|workload| workload.require_labels.as_ref());
    if required.is_some_and(|required| includes(required, labels)) {
        return Ok(());
    }
    let nodes = client.read(&NODES).map(|response| response.value).unwrap_or_default();
    let has_labels = |node: &&Node| includes(&node.labels, labels);
    let labelled_count = nodes.iter().filter(has_labels).count();
    if labelled_count == 0 && !nodes.is_empty() {
        // The cluster rejects the deploy, and says why.
        return Ok(());
    }
    let is_stated = workload.options.pool_rule().is_some() || workload.pool_function.is_some();
    let spec = workload.spec()?;
    let layout = current.filter(|_| !is_stated).map_or(&spec.pools, |current| &current.spec.pools);
    let may_use = |pool: &str| pool.is_empty() || layout.may_use(pool) || spec.has_durable_objects();
    let shards = client.request(&SHARDS, "", &ShardQuery::default(), &(), SHORT_TIMEOUT);
    let shards = shards.map(|response| response.value).unwrap_or_default();
    let owners = Vec::from_iter(
        shards.iter().filter(|shard| may_use(&shard.pool)).filter_map(|shard| shard.owner.as_ref()),
    );
    let labelled = BTreeSet::from_iter(nodes.iter().filter(has_labels).map(|node| &node.id));
    let (total, moving) = (owners.len(), owners.iter().filter(|owner| !labelled.contains(*owner)).count());
    let texts: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let texts = escape_line(&texts.join(" and ")).into_owned();
    let effect = match (nodes.len(), moving) {
        (0, _) => format!("every shard will move to a node with {texts}"),
        (_, 0) => format!("only nodes with {texts} may own shards from now on. No shard has to move"),
        _ => format!("{moving} of {total} shards will move to the {labelled_count} node(s) with {texts}"),
    };
    let notice = format!(
        "--require-label applies to all workloads in its pools, because they share the shards: {effect}."
    );
    if moving > 0 || nodes.is_empty() {
        return mode.guard(&notice);
    }
    output::print_stderr(notice);
    Ok(())
}

fn includes(all: &Labels, some: &Labels) -> bool {
    some.iter().all(|(key, value)| all.get(key) == Some(value))
}
