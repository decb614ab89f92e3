//! Procedures that change a cluster's machines or credentials.

use std::fs;

use anyhow::{Result, ensure};

use super::operator::Operator;
use crate::cluster::{EXIT_TIMEOUT, READY_TIMEOUT};
use crate::command_line::CommandLine;

impl Operator<'_> {
    fn add_node(&mut self) -> Result<()> {
        let flags = self.cluster.join_flags(&self.cluster.create_token()?)?;
        self.start(self.cluster.size(), &flags)?;
        self.cluster.wait_for_members(self.cluster.running().count(), READY_TIMEOUT)?;
        self.cluster.wait_until_settled(READY_TIMEOUT)?;
        self.wait_for_writes()
    }

    fn remove(&mut self, id: &str, flags: &[&str]) -> Result<()> {
        let before = self.cluster.status(self.cluster.first_running()?)?.nodes.len();
        self.repeat(&[&["node", "remove", id], flags].concat())?;
        self.cluster.wait("exactly one node to be removed", READY_TIMEOUT, |cluster| {
            let nodes = cluster.status(cluster.first_running()?)?.nodes;
            ensure!(nodes.len() == before - 1 && nodes.iter().all(|node| node.id != id), "{nodes:?}");
            Ok(())
        })
    }

    fn retire(&mut self, node: usize) -> Result<()> {
        let id = self.cluster.id_of(node)?;
        self.step(&["node", "drain", &id])?;
        self.remove(&id, &[])?;
        self.cluster.node_mut(node).wait_for_exit(EXIT_TIMEOUT)?;
        Ok(fs::remove_dir_all(self.cluster.node(node).data_directory())?)
    }
}

pub(super) fn move_to_new_machines(operator: &mut Operator) -> Result<()> {
    (0..3).try_for_each(|_| operator.add_node())?;
    operator.retire(0)
}

pub(super) fn quarantine_and_restart_each_node(operator: &mut Operator) -> Result<()> {
    for node in 0..3 {
        let id = operator.cluster.id_of(node)?;
        operator.step_once(&["node", "quarantine", &id], "already quarantined")?;
        operator.cluster.terminate(node)?;
        operator.wait_for_writes()?;
        operator.start(node, &[])?;
        operator.repeat(&["node", "release", &id])?;
        operator.cluster.wait_for_members(3, READY_TIMEOUT)?;
        operator.step(&["status", "--wait=60", "--all-nodes"])?;
    }
    Ok(())
}

pub(super) fn change_all_addresses(operator: &mut Operator) -> Result<()> {
    for node in 0..3 {
        operator.cluster.terminate(node)?;
        operator.cluster.change_addresses(node, node + 3)?;
        operator.wait_for_calls()?;
    }
    let peers = Vec::from_iter((0..3).map(|node| operator.cluster.node(node).addresses.peer.to_string()));
    (0..3).try_for_each(|node| operator.start(node, &[format!("--join={}", peers.join(","))]))?;
    operator.cluster.wait_for_members(3, READY_TIMEOUT)
}

pub(super) fn replace_a_lost_node(operator: &mut Operator) -> Result<()> {
    let id = operator.cluster.id_of(0)?;
    operator.cluster.fail_over(0, READY_TIMEOUT)?;
    operator.add_node()?;
    operator.remove(&id, &["--force"])
}

pub(super) fn repair_after_losing_a_majority(operator: &mut Operator) -> Result<()> {
    let lost = [operator.cluster.id_of(1)?, operator.cluster.id_of(2)?];
    // Every write now needs the survivor, so even the loss that the commands announce must not happen.
    operator.cluster.fail_over(2, READY_TIMEOUT)?;
    operator.wait_for_writes()?;
    operator.cluster.kill(1)?;
    operator.wait_for_calls()?;
    operator.cluster.kill(0)?;

    let data = operator.path("node-1");
    operator.step(&["repair", "control", "--data", &data])?;
    operator.step(&["repair", "control", "--data", &data, "--accept-data-loss"])?;
    operator.start(0, &[])?;
    operator.cluster.wait_for_members(1, READY_TIMEOUT)?;
    lost.iter().try_for_each(|id| operator.remove(id, &["--force"]))?;
    operator.repeat(&["backup", "--partial", &operator.path("backup")])?;
    operator.step(&["repair", "shards", "--unavailable", "--accept-data-loss"])?;
    operator.add_node()
}

pub(super) fn recover_from_a_leak_and_lost_tokens(operator: &mut Operator) -> Result<()> {
    operator.retire(2)?;
    // A rotation continues without its command, and no other can begin until it is complete.
    let rotate = ["certificates", "rotate"];
    operator.repeat(&rotate)?;
    operator.cluster.wait("a rotation", READY_TIMEOUT, |cluster| cluster.cli(&rotate))?;
    operator.step_once(&["token", "create", "--role=admin", "--name=leaked"], "leaked")?;
    operator.repeat(&["token", "revoke", "leaked"])?;
    ensure!(!operator.cluster.cli(&["token", "list"])?.contains("leaked"));

    operator.cluster.terminate(1)?;
    let output = operator.repeat(&[
        "token",
        "create",
        "--role=admin",
        "--name=rescue",
        "--data",
        &operator.path("node-2"),
    ])?;
    operator.start(1, &[])?;
    let client = CommandLine {
        token: String::from_utf8(output.stdout)?.trim().to_owned(),
        ..operator.cluster.command_line()
    };
    operator.cluster.wait("the new token", READY_TIMEOUT, |_| client.run(&["token", "list"])).map(drop)
}
