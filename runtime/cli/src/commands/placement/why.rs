//! `shardloom why`: explains the placement of a shard or a key.

use anyhow::Context;
use clap::Args;
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::load::{KEY_SHARD, KeyShard, KeyShardQuery, LOAD, LoadQuery, ROWS_MAX};
use shardloom_api::text::escape_line;
use shardloom_api::why::{Reason, WHY, Why as Reasons};
use shardloom_sharding::pools::DEFAULT_POOL;

use super::top::{format_rates, visible_key};
use crate::client::{Client, SHORT_TIMEOUT};
use crate::client_error::ClientError;
use crate::global::Global;
use crate::table::{Align, Table};
use crate::terms;

/// Explain the placement of a shard or a key.
///
/// Shows the shard's owner, its replicas and their zones, its weight, any change in progress, and recent
/// changes with their reasons. If the shard is not being served, the output explains why. For a key, the
/// output starts with the shard that the key maps to.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom why 17
  shardloom why carts user-7
  shardloom why 17 --json")]
pub struct Why {
    /// A shard number, as listed by `shardloom shards`. With KEY, a workload name.
    #[arg(value_name = "SHARD|WORKLOAD")]
    subject: String,
    /// A key of the workload.
    #[arg(allow_negative_numbers = true)]
    key: Option<String>,
}

impl Why {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self.key {
            Some(key) => explain_key(global, &self.subject, key),
            None => {
                let shard: u32 = self.subject.parse().ok().with_context(|| {
                    format!(
                        "{:?} is not a shard number; to explain a key, run `shardloom why WORKLOAD KEY`",
                        self.subject
                    )
                })?;
                let response = global.client()?.read_resource(&WHY, &shard.to_string())?;
                global.output().print(&response.json, || format_placement(&response.value))
            }
        }
    }
}

/// Prints the key's shard, followed by the placement of that shard. The JSON output is that of the shard,
/// with a `key` field added.
fn explain_key(global: &Global, workload: &str, key: String) -> anyhow::Result<()> {
    let client = global.client()?;
    let location = client.request(&KEY_SHARD, workload, &KeyShardQuery { key }, &(), SHORT_TIMEOUT)?;
    let KeyShard { shard, owner, .. } = &location.value;
    let (mut json, placement) = match client.read_resource(&WHY, &shard.to_string()) {
        Ok(response) => (response.json, format_placement(&response.value)),
        // A token that is restricted to some workloads may not read the placement of shards.
        Err(ClientError::Rejected { problem, .. }) if problem.code == Code::Forbidden.name() => {
            (json!({ "shard": shard, "owner": owner }), format!("owner      {}\n", node_or_none(owner)))
        }
        Err(error) => return Err(error.into()),
    };
    json["key"] = location.json;
    global.output().print(&json, || {
        let load = format_key_load(&client, &location.value).unwrap_or_default();
        format!("{}{load}{placement}", format_key(&location.value))
    })
}

fn format_key(location: &KeyShard) -> String {
    let KeyShard { workload, key, shard, shard_count, shard_function, .. } = location;
    format!(
        "key        {} of {workload} maps to shard {shard} of {shard_count}\nfunction   {}\n",
        escape_line(&visible_key(key)),
        shard_function.as_deref().unwrap_or("built-in")
    )
}

/// Formats the key's load, if it is among its shard's busiest keys and the token may see keys.
fn format_key_load(client: &Client, location: &KeyShard) -> Option<String> {
    let query = LoadQuery {
        workload: Some(location.workload.clone()),
        shard: Some(location.shard),
        limit: Some(ROWS_MAX),
    };
    let keys = client.request(&LOAD, "", &query, &(), SHORT_TIMEOUT).ok()?.value.keys?;
    let row = keys.into_iter().find(|row| !row.truncated && row.key == location.key)?;
    Some(format!("load       {}\n", format_rates(row.rates)))
}

fn format_placement(reasons: &Reasons) -> String {
    let mut text = format!(
        "shard      {}, {}\n{}owner      {} since epoch {}\nweight     {}\nreplicas   {} of {} configured{}\n",
        reasons.shard,
        reasons.state,
        format_pool(&reasons.pool),
        node_or_none(&reasons.owner),
        reasons.epoch,
        reasons.weight,
        reasons.replicas.len(),
        reasons.replicas_wanted,
        format_unreachable(reasons),
    );
    if let Some(reason) = &reasons.not_served {
        text.push_str(&format!("not served {reason}\n"));
    }
    for node in &reasons.missing_components {
        text.push_str(&format!("warning    {}\n", escape_line(node)));
    }
    if let Some(pending) = &reasons.pending {
        text.push_str(&format!(
            "pending    epoch {}: owner {}, replicas {}; {}\n",
            pending.epoch,
            node_or_none(&pending.owner),
            pending.replicas.join(","),
            format_reasons(&pending.reasons),
        ));
    }
    let mut replicas = Table::new(&[
        ("REPLICA", Align::Left),
        ("ROLE", Align::Left),
        ("STATE", Align::Left),
        ("ZONE", Align::Left),
        ("CAPACITY", Align::Right),
        ("WEIGHT OWNED", Align::Right),
    ]);
    for replica in &reasons.replicas {
        replicas.row([
            replica.node.clone(),
            if replica.owner { "owner" } else { "replica" }.to_owned(),
            replica.state.map_or("not a member", terms::node_state).to_owned(),
            replica.zone.clone().unwrap_or_default(),
            replica.capacity.map(|capacity| capacity.to_string()).unwrap_or_default(),
            replica.weight_owned.to_string(),
        ]);
    }
    let mut history = Table::new(&[
        ("TIME", Align::Left),
        ("EPOCH", Align::Right),
        ("FROM", Align::Left),
        ("TO", Align::Left),
        ("ADDED", Align::Left),
        ("REMOVED", Align::Left),
        ("REASON", Align::Left),
    ]);
    for change in &reasons.history {
        history.row([
            change.entry.display(),
            change.epoch.to_string(),
            node_or_none(&change.from).to_owned(),
            node_or_none(&change.to).to_owned(),
            change.gained.join(","),
            change.lost.join(","),
            format_reasons(&change.reasons),
        ]);
    }
    format!("{text}\n{replicas}\n{history}")
}

fn format_pool(pool: &str) -> String {
    if pool.is_empty() || pool == DEFAULT_POOL { String::new() } else { format!("pool       {pool}\n") }
}

/// Formats the number of unreachable replicas, if there are any.
fn format_unreachable(reasons: &Reasons) -> String {
    let count = reasons.replicas.iter().filter(|replica| !reasons.live_nodes.contains(&replica.node)).count();
    if count == 0 { String::new() } else { format!(", {count} of them unreachable") }
}

fn node_or_none(node: &Option<String>) -> &str {
    node.as_deref().unwrap_or("none")
}

fn format_reasons(reasons: &[Reason]) -> String {
    reasons.iter().map(|reason| reason.text.as_str()).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shows_placement_and_history() {
        let reasons = json!({
            "shard": 3, "state": "resharding", "owner": "a1", "epoch": 7, "weight": 2, "replicas_wanted": 3, "live_nodes": ["b2"],
            "not_served": "it is being handed over",
            "pending": { "epoch": 9, "owner": "b2", "replicas": ["b2"], "reasons": [{ "text": "node a1 is drained" }] },
            "replicas": [{ "node": "a1", "owner": true, "state": "draining", "zone": "z", "capacity": 100, "weight_owned": 5 }],
            "history": [{ "index": 8, "at": "2024-02-29T00:00:00.000Z", "epoch": 7, "from": null, "to": "a1", "gained": ["a1"], "lost": [], "reasons": [{ "text": "it had no owner before" }] }],
        });
        let text = format_placement(&serde_json::from_value(reasons).unwrap());
        for line in [
            "owner      a1 since epoch 7",
            "replicas   1 of 3 configured, 1 of them unreachable",
            "not served it is being handed over",
            "pending    epoch 9: owner b2, replicas b2; node a1 is drained",
            "a1       owner  draining  z          100             5",
            "2024-02-29T00:00:00.000Z      7  none  a1  a1     -        it had no owner before",
        ] {
            assert!(text.contains(line), "no {line:?} in\n{text}");
        }
    }
}
