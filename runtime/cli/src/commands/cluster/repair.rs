//! `shardloom repair shards`: recovers shards that have lost too many replicas, possibly with data loss.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use shardloom_api::repair::{DAMAGED, Damage, Place, REPAIR, Repair, Survivor};
use shardloom_api::shards::{SHARDS, ShardQuery, ShardState};
use shardloom_api::status::STATUS;

use crate::client::{ApiResponse, Client, LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::global::Global;
use crate::progress;
use crate::prompt::PromptMode;
use crate::table::{Align, Table};

/// How long to wait for repaired shards to be served.
const SERVED_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const LOSS: &str = "in a repaired shard, rows can be missing or return to earlier values, and deleted or erased \
                    rows can reappear";

/// Recover shards that have lost a quorum of replicas.
///
/// Recovers each shard from its remaining replicas, which may lack some acknowledged writes. Without
/// `--accept-data-loss`, the command only lists the affected shards, their remaining replicas and the data at
/// risk.
///
/// Try to restart the lost nodes first. If enough of them return, the shard recovers automatically with no
/// data loss. Lost nodes can still return after a repair, but writes that were stored only on those nodes are
/// not recovered.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom repair shards
  shardloom repair shards --shard 7 --accept-data-loss
  shardloom repair shards --unavailable --accept-data-loss")]
pub struct RepairShards {
    /// Repair this shard. Can be repeated.
    #[arg(long, value_name = "N", conflicts_with = "unavailable")]
    shard: Vec<u32>,
    /// Repair all shards that have lost too many replicas.
    #[arg(long)]
    unavailable: bool,
    /// Perform the repair. Writes held only by the lost replicas are lost.
    #[arg(long)]
    accept_data_loss: bool,
    /// If a shard has no remaining replica, recreate it as an empty shard.
    #[arg(long, requires = "accept_data_loss")]
    accept_empty: bool,
}

impl RepairShards {
    /// Lists the damaged shards, or repairs them and waits until they are served.
    pub fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let scope = if self.shard.is_empty() { "every shard" } else { "every selected shard" };
        if !self.accept_data_loss {
            if let Some(&highest) = self.shard.iter().max()
                && highest >= client.read(&STATUS)?.value.shards.total
            {
                bail!("shard {highest} does not exist");
            }
            let ApiResponse { mut json, value: mut damaged_shards } = client.read(&DAMAGED)?;
            if let (Some(rows), false) = (json.as_array_mut(), self.shard.is_empty()) {
                rows.retain(|row| self.shard.iter().any(|shard| row["shard"] == *shard));
                damaged_shards.retain(|damage| self.shard.contains(&damage.shard));
            }
            return global.output().print(&json, || {
                if damaged_shards.is_empty() {
                    return format!("{scope} has enough replicas: there is nothing to repair");
                }
                let advice = format!("{}\nNote that {LOSS}.", advice(&damaged_shards));
                format!("{}\n{advice}", table(damaged_shards))
            });
        }
        if self.shard.is_empty() && !self.unavailable {
            bail!(
                "no shards selected: pass --shard N, or --unavailable for all shards that have too few \
                 replicas left"
            );
        }
        // The flag is the confirmation.
        PromptMode::NonInteractive.guard(LOSS)?;
        let request = Repair { shards: self.shard, accept_data_loss: true, accept_empty: self.accept_empty };
        let ApiResponse { json, value: damaged_shards } =
            client.request(&REPAIR, "", &(), &request, LONG_TIMEOUT)?;
        wait_until_served(&client, &damaged_shards)?;
        global.output().print(&json, || match damaged_shards.len() {
            0 => format!("{scope} has enough replicas: nothing was done"),
            _ => {
                let summary = summary(&damaged_shards);
                format!("{}\n{summary}", table(damaged_shards))
            }
        })
    }
}

/// Reports recovered shards separately from those that lost all data.
fn summary(repaired_shards: &[Damage]) -> String {
    let empty = repaired_shards.iter().filter(|damage| damage.empty).count();
    let mut text = String::new();
    if empty < repaired_shards.len() {
        let recovered_count = repaired_shards.len() - empty;
        text.push_str(&format!("Recovered {recovered_count} shard(s) from the remaining replicas. "));
    }
    if empty > 0 {
        text.push_str(&format!("Recreated {empty} shard(s) with no data. "));
    }
    text + "They are serving again."
}

/// Returns advice for the operator. No data is lost if the nodes that are down come back.
fn advice(damaged_shards: &[Damage]) -> String {
    let few = format!("{} shard(s) have too few replicas left.", damaged_shards.len());
    let down_nodes: BTreeSet<&Place> = damaged_shards.iter().flat_map(|damage| &damage.down).collect();
    if down_nodes.is_empty() {
        return format!(
            "{few} To recover them, add --accept-data-loss. Writes stored only on the lost replicas will \
             be lost. If a disk is damaged, first stop its node and check whether `shardloom salvage` recovers more."
        );
    }
    let down_nodes: Vec<String> =
        down_nodes.iter().map(|damage| format!("{} ({})", damage.node, damage.http)).collect();
    format!(
        "{few} These nodes are unreachable: {}. Start them first, each with its own data directory. Once \
         enough of them are back, the shards recover automatically with no data loss. Use \
         --accept-data-loss only if their disks are permanently lost: it discards writes that no other node \
         has.",
        down_nodes.join(", ")
    )
}

fn table(damaged_shards: Vec<Damage>) -> Table {
    let mut table = Table::new(&[
        ("SHARD", Align::Right),
        ("REPLICAS", Align::Right),
        ("REMAINING (NODE: EPOCH, ENTRY)", Align::Left),
        ("DATA AT RISK", Align::Left),
    ]);
    for Damage { shard, replicas, survivors, may_be_lost, .. } in damaged_shards {
        let left =
            |survivor: &Survivor| format!("{}: {}, {}", survivor.node, survivor.epoch, survivor.position);
        let left: Vec<String> = survivors.iter().map(left).collect();
        let left = if left.is_empty() { "none".to_owned() } else { left.join("; ") };
        table.row([shard.to_string(), replicas.len().to_string(), left, may_be_lost]);
    }
    table
}

/// Waits until the shards are served.
fn wait_until_served(client: &Client, damaged_shards: &[Damage]) -> anyhow::Result<()> {
    let end = Instant::now() + SERVED_TIMEOUT;
    let bar = progress::count("shards served", damaged_shards.len() as u64);
    loop {
        let shards = client.request(&SHARDS, "", &ShardQuery::default(), &(), SHORT_TIMEOUT)?.value;
        let is_served = |damage: &&Damage| {
            shards.iter().any(|shard| shard.shard == damage.shard && shard.state == ShardState::Served)
        };
        let count = damaged_shards.iter().filter(is_served).count();
        bar.set_position(count as u64);
        if count == damaged_shards.len() {
            bar.finish_and_clear();
            return Ok(());
        }
        if Instant::now() >= end {
            bar.finish_and_clear();
            bail!(
                "{} of {} shard(s) are still unavailable after {SERVED_TIMEOUT:?}; check `shardloom shards`, \
                 then run this command again",
                damaged_shards.len() - count,
                damaged_shards.len()
            );
        }
        thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advises_restart_before_data_loss() {
        let down_node = |node: &str| Place { node: node.into(), http: "10.0.0.2:7080".into() };
        let damage = |shard, down_node| Damage { shard, down: down_node, ..Damage::default() };
        let output =
            advice(&[damage(1, vec![down_node("a2"), down_node("a3")]), damage(2, vec![down_node("a2")])]);
        let (start, loss) =
            (output.find("Start them first").unwrap(), output.find("--accept-data-loss").unwrap());
        assert!(start < loss && output.contains("a2 (10.0.0.2:7080), a3 ("), "{output}");
        let data_loss_advice = advice(&[damage(1, Vec::new())]);
        assert!(
            !data_loss_advice.contains("Start") && data_loss_advice.contains("add --accept-data-loss"),
            "{data_loss_advice}"
        );
    }
}
