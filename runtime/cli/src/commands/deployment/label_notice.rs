//! Announces the effect of `deploy --require-label`, which reaches beyond the deployed workload.

use std::collections::BTreeMap;

use shardloom_api::nodes::{NODES, Node};
use shardloom_api::text::escape_line;
use shardloom_api::workloads::LIST;

use crate::client::Client;
use crate::output;
use crate::prompt::PromptMode;

type Labels = BTreeMap<String, String>;

/// Says how many shards the labels will move. On a terminal, asks for confirmation unless none will.
pub(super) fn announce(client: &Client, name: &str, labels: &Labels, mode: PromptMode) -> anyhow::Result<()> {
    if labels.is_empty() {
        return Ok(());
    }
    // A token may be allowed to deploy but not to list nodes. The deploy itself reports other errors.
    let workloads = client.read(&LIST).map(|response| response.value).unwrap_or_default();
    let current = workloads.iter().find(|workload| workload.name == name);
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
    let total: u32 = nodes.iter().map(|node| node.shards_owned).sum();
    let moving: u32 = nodes.iter().filter(|node| !has_labels(node)).map(|node| node.shards_owned).sum();
    let texts: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let texts = escape_line(&texts.join(" and ")).into_owned();
    let effect = match (nodes.len(), moving) {
        (0, _) => format!("every shard will move to a node with {texts}"),
        (_, 0) => format!("only nodes with {texts} may own shards from now on. No shard has to move"),
        _ => format!("{moving} of {total} shards will move to the {labelled_count} node(s) with {texts}"),
    };
    let notice =
        format!("--require-label applies to all workloads, because they share the same shards: {effect}.");
    if moving > 0 || nodes.is_empty() {
        return mode.guard(&notice);
    }
    output::print_stderr(notice);
    Ok(())
}

fn includes(all: &Labels, some: &Labels) -> bool {
    some.iter().all(|(key, value)| all.get(key) == Some(value))
}
