//! The manual's procedures, which `docs/design/operations.md` lists. A client writes throughout, and each
//! step is interrupted and repeated. Afterwards there is one cluster, and it has every acknowledged write.

mod data;
mod nodes;
mod operator;

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use self::operator::{Operator, Writer};
use crate::clients::run_clients_during;
use crate::cluster::{Cluster, ClusterOptions, READY_TIMEOUT};
use crate::random::Random;

pub const PROCEDURES: [Procedure; 13] = [
    Procedure::new("change_the_shard_function", 1, "object", data::change_the_shard_function),
    Procedure::new("change_the_shard_count", 1, "object", data::change_the_shard_count),
    Procedure::new("salvage_a_node", 1, "object", data::salvage_a_node),
    Procedure::new("restore_and_undo", 1, "object", data::restore_and_undo),
    Procedure::new("convert_to_object_scope", 1, "shard", data::convert_to_object_scope),
    Procedure::new("promote_roll_back_and_redeploy", 1, "object", data::promote_roll_back_and_redeploy),
    Procedure::new("import_and_migrate_a_database", 1, "object", data::import_and_migrate_a_database),
    Procedure::new("move_to_new_machines", 1, "object", nodes::move_to_new_machines),
    Procedure::new("quarantine_and_restart_each_node", 3, "object", nodes::quarantine_and_restart_each_node),
    Procedure::new("change_all_addresses", 3, "object", nodes::change_all_addresses),
    Procedure::new("replace_a_lost_node", 3, "object", nodes::replace_a_lost_node),
    Procedure::new("repair_after_losing_a_majority", 3, "object", nodes::repair_after_losing_a_majority),
    Procedure::new(
        "recover_from_a_leak_and_lost_tokens",
        3,
        "object",
        nodes::recover_from_a_leak_and_lost_tokens,
    ),
];

type Steps = fn(&mut Operator) -> Result<()>;

/// A procedure of several steps, and the cluster on which it starts.
pub struct Procedure {
    pub name: &'static str,
    nodes: usize,
    /// The state scope of the workload `w`.
    scope: &'static str,
    steps: Steps,
}

impl Procedure {
    const fn new(name: &'static str, nodes: usize, scope: &'static str, steps: Steps) -> Self {
        Self { name, nodes, scope, steps }
    }

    pub fn options(&self) -> Result<ClusterOptions> {
        operator::options(self.nodes)
    }

    /// Runs the procedure on a new cluster. The seed selects the moments of the interruptions.
    pub fn check(&self, cluster: &mut Cluster, seed: u64) -> Result<()> {
        cluster.deploy("counter", "w", &["--state-scope", self.scope])?;
        let writer = Writer { urls: Mutex::new(cluster.urls()), ..Writer::default() };
        let mut operator = Operator { cluster, writer: &writer, random: Random::new(seed, 0) };
        run_clients_during(
            [()],
            |(), stop| writer.run(stop),
            || {
                operator.wait_for_writes()?;
                (self.steps)(&mut operator)?;
                operator.wait_for_writes()
            },
        )?;

        cluster.wait_until_served(READY_TIMEOUT)?;
        let ids = cluster.running().map(|node| Ok(cluster.status(node.index)?.cluster_id));
        ensure!(ids.collect::<Result<BTreeSet<_>>>()?.len() == 1, "there are several clusters");
        for key in writer.acknowledged.into_inner() {
            let total = cluster.call(cluster.first_running()?, "w", &key, "get", b"")?.text();
            ensure!(total == "1", "the acknowledged write to {key} reads {total}");
        }
        Ok(())
    }
}
