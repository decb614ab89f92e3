//! `shardloom repair shards`: shards that have lost too many replicas come back, and may lose data by that.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use shardloom_api::repair::{DAMAGED, Damage, Place, REPAIR, Repair, Survivor};
use shardloom_api::shards::{SHARDS, ShardQuery, ShardState};

use super::client::{Answer, Client, QUICK, SLOW};
use super::global::Global;
use super::progress;
use super::table::{Align, Table};

/// How long repaired shards are waited for.
const SERVED_MAX: Duration = Duration::from_secs(60);
/// How often a wait looks again.
const POLL: Duration = Duration::from_millis(300);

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
pub struct Shards {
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

impl Shards {
    /// Shows them, or recovers them.
    ///
    /// # Errors
    /// The cluster refuses, or they are not served in time.
    pub fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        if !self.accept_data_loss {
            let Answer { mut json, value: mut damaged } = client.read(&DAMAGED)?;
            if let (Some(rows), false) = (json.as_array_mut(), self.shard.is_empty()) {
                rows.retain(|row| self.shard.iter().any(|shard| row["shard"] == *shard));
                damaged.retain(|damage| self.shard.contains(&damage.shard));
            }
            return global.output().print(&json, || {
                if damaged.is_empty() {
                    return "every shard has enough replicas: there is nothing to repair".into();
                }
                let advice = advice(&damaged);
                format!("{}\n{advice}", table(damaged))
            });
        }
        if self.shard.is_empty() && !self.unavailable {
            bail!(
                "no shards selected: pass --shard N, or --unavailable for all shards that have too few \
                 replicas left"
            );
        }
        let wanted = Repair { shards: self.shard, accept_data_loss: true, accept_empty: self.accept_empty };
        let Answer { json, value: damaged } = client.ask(&REPAIR, "", &(), &wanted, SLOW)?;
        served(&client, &damaged)?;
        global.output().print(&json, || match damaged.len() {
            0 => "every shard has enough replicas: nothing was done".into(),
            _ => {
                let summary = summary(&damaged);
                format!("{}\n{summary}", table(damaged))
            }
        })
    }
}

/// Reports recovered shards separately from those that lost all data.
fn summary(repaired: &[Damage]) -> String {
    let empty = repaired.iter().filter(|damage| damage.empty).count();
    let mut text = String::new();
    if empty < repaired.len() {
        let recovered = repaired.len() - empty;
        text.push_str(&format!("Recovered {recovered} shard(s) from the remaining replicas. "));
    }
    if empty > 0 {
        text.push_str(&format!("Recreated {empty} shard(s) with no data. "));
    }
    text + "They are serving again."
}

/// What to do: nothing is lost where the nodes that are down come back.
fn advice(damaged: &[Damage]) -> String {
    let few = format!("{} shard(s) have too few replicas left.", damaged.len());
    let down: BTreeSet<&Place> = damaged.iter().flat_map(|one| &one.down).collect();
    if down.is_empty() {
        return format!(
            "{few} To recover them, add --accept-data-loss. Writes stored only on the lost replicas will \
             be lost."
        );
    }
    let down: Vec<String> = down.iter().map(|one| format!("{} ({})", one.node, one.http)).collect();
    format!(
        "{few} These nodes are unreachable: {}. Start them first, each with its own data directory. Once \
         enough of them are back, the shards recover automatically with no data loss. Use \
         --accept-data-loss only if their disks are permanently lost: it discards writes that no other node \
         has.",
        down.join(", ")
    )
}

fn table(damaged: Vec<Damage>) -> Table {
    let mut table = Table::new(&[
        ("SHARD", Align::Right),
        ("REPLICAS", Align::Right),
        ("REMAINING (NODE: EPOCH, ENTRY)", Align::Left),
        ("DATA AT RISK", Align::Left),
    ]);
    for Damage { shard, replicas, survivors, may_be_lost, .. } in damaged {
        let left = |one: &Survivor| format!("{}: {}, {}", one.node, one.epoch, one.position);
        let left: Vec<String> = survivors.iter().map(left).collect();
        let left = if left.is_empty() { "none".to_owned() } else { left.join("; ") };
        table.row([shard.to_string(), replicas.len().to_string(), left, may_be_lost]);
    }
    table
}

/// Waits until the shards are served.
fn served(client: &Client, damaged: &[Damage]) -> anyhow::Result<()> {
    let end = Instant::now() + SERVED_MAX;
    let bar = progress::count("shards served", damaged.len() as u64);
    loop {
        let shards = client.ask(&SHARDS, "", &ShardQuery::default(), &(), QUICK)?.value;
        let is_served = |damage: &&Damage| {
            shards.iter().any(|shard| shard.shard == damage.shard && shard.state == ShardState::Served)
        };
        let count = damaged.iter().filter(is_served).count();
        bar.set_position(count as u64);
        if count == damaged.len() {
            bar.finish_and_clear();
            return Ok(());
        }
        if Instant::now() >= end {
            bar.finish_and_clear();
            bail!(
                "{} of {} shard(s) are still unavailable after {SERVED_MAX:?}; check `shardloom shards`, \
                 then run this command again",
                damaged.len() - count,
                damaged.len()
            );
        }
        thread::sleep(POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_are_down_are_to_be_started_before_anything_is_given_up() {
        let down = |node: &str| Place { node: node.into(), http: "10.0.0.2:7080".into() };
        let damage = |shard, down| Damage { shard, down, ..Damage::default() };
        let said = advice(&[damage(1, vec![down("a2"), down("a3")]), damage(2, vec![down("a2")])]);
        let (start, loss) =
            (said.find("Start them first").unwrap(), said.find("--accept-data-loss").unwrap());
        assert!(start < loss && said.contains("a2 (10.0.0.2:7080), a3 ("), "{said}");
        let lost = advice(&[damage(1, Vec::new())]);
        assert!(!lost.contains("Start") && lost.contains("add --accept-data-loss"), "{lost}");
    }
}
