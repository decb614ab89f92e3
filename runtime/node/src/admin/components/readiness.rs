//! Keeps shards and clients away from a node that cannot run the deployed workloads.
//!
//! The invariant: a node is ready, and is eligible to own shards, only if no other live node can run more of
//! the deployed workloads. The comparison is relative, so some node always qualifies. A component that fails
//! on every node therefore affects only its own workload.

use std::time::Duration;

use shardloom::view::View;
use shardloom_api::nodes::NodeRole;
use shardloom_protocol::peer::{MissingComponents, rpc};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, sleep_until};

use super::missing;
use crate::server::NodeServer;
use crate::server::component_readiness::ComponentReadiness;

/// Interval at which a starting node checks whether it knows the deployed workloads yet.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time allowed for confirming that all deployed components are compiled, before a starting node reports that
/// it is compiling.
const FIRST_REPORT_DELAY: Duration = Duration::from_millis(300);
/// Interval between those reports, and between comparisons with the other nodes.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a ready node that lacks a component gives up its shards. A node that has missed a deploy
/// compiles a small component in less time than two handovers would cost.
const GRACE: Duration = Duration::from_secs(3);

/// Keeps the node's [`ComponentReadiness`] current, until the cluster layer stops.
pub(crate) async fn track(server: &NodeServer) {
    let (mut view_changes, mut load_changes) = (server.cluster.changed(), server.guests.results().changed());
    let mut missing_since: Option<Instant> = None;
    loop {
        let (view, readiness) = (server.cluster.view(), server.component_readiness());
        let report = missing::local_report(server, &view);
        let knows_workloads = view.lease_live && view.epoch().0 > 0;
        let is_starting = readiness.is_starting() && (!knows_workloads || report.compiling > 0);
        if !is_starting && report.count() > 0 {
            let is_in_grace = missing_since.get_or_insert_with(Instant::now).elapsed() < GRACE;
            if readiness != ComponentReadiness::Ready || !is_in_grace {
                server.set_component_readiness(compare(server, &view, &report, readiness).await);
            }
            drop(view);
            sleep(REPORT_INTERVAL).await;
            continue;
        }
        drop(view);
        missing_since = None;
        if !is_starting {
            server.set_component_readiness(ComponentReadiness::Ready);
        }
        tokio::select! {
            () = sleep(STARTUP_POLL_INTERVAL), if is_starting => {}
            _ = load_changes.changed() => {}
            change = view_changes.changed() => if change.is_err() { return },
        }
    }
}

/// Compares this node, which lacks a component, with the other live nodes.
async fn compare(
    server: &NodeServer,
    view: &View,
    own: &MissingComponents,
    previous: ComponentReadiness,
) -> ComponentReadiness {
    let replies = missing::collect(server, view).await;
    let others = replies.into_iter().filter(|(node, _)| *node != view.this_node);
    rank(own, &others.map(|(_, reply)| reply.ok()).collect::<Vec<_>>(), previous)
}

/// Decides from the other live nodes' reports. `None` stands for a node that did not reply.
fn rank(
    own: &MissingComponents,
    others: &[Option<MissingComponents>],
    previous: ComponentReadiness,
) -> ComponentReadiness {
    let is_ahead = others.iter().flatten().any(|other| !other.is_starting && other.count() < own.count());
    // A lost reply must not move shards in either direction.
    let may_be_ahead = others.contains(&None) && previous != ComponentReadiness::Ready;
    if is_ahead || may_be_ahead { ComponentReadiness::Behind } else { ComponentReadiness::Ready }
}

/// Asks the leader to assign this node no shards, for as long as it cannot run the workloads. Every voter
/// gets the report, so that a newly elected leader already has it.
pub(crate) async fn report_to_voters(server: &NodeServer) {
    let started = Instant::now();
    loop {
        let (is_starting, must_report) =
            (server.component_readiness().is_starting(), should_report(server, started));
        let interval = if is_starting && !must_report { STARTUP_POLL_INTERVAL } else { REPORT_INTERVAL };
        let next_report = Instant::now() + interval;
        if must_report {
            let view = server.cluster.view();
            let is_voter =
                |node: &_| view.members.get(node).is_some_and(|member| member.role != NodeRole::Learner);
            let voters = view.members.keys().copied().filter(is_voter).collect();
            let local = || async {
                server.cluster.report_compiling(view.this_node);
                view.applied
            };
            // The oldest builds reject this request.
            let request = rpc::Compiling(view.this_node);
            server.cluster.fan_out(voters, TrafficClass::Control, request, REPORT_INTERVAL, local).await;
        }
        sleep_until(next_report).await;
    }
}

/// A report outlasts its cause by seconds, so a node that is merely slow to start sends none. It would lose
/// the shards that it has just been given.
fn should_report(server: &NodeServer, started: Instant) -> bool {
    if server.component_readiness() == ComponentReadiness::Ready {
        return false;
    }
    // Without a leader every node is starting, and their reports would outlast the election.
    let view = server.cluster.view();
    // On most starts, all components are already compiled, so a node that still owns shards waits a moment.
    let is_due = started.elapsed() >= FIRST_REPORT_DELAY || view.map.owned(view.this_node) == 0;
    is_due && view.leader.is_some() && missing::local_report(server, &view).count() > 0
}

#[cfg(test)]
mod tests {
    use super::ComponentReadiness::{Behind, Ready, Starting};
    use super::*;

    fn failed(failed: u32) -> MissingComponents {
        MissingComponents { failed, ..MissingComponents::default() }
    }

    #[test]
    fn only_a_better_node_makes_this_one_unready() {
        assert_eq!(rank(&failed(1), &[], Starting), Ready);
        assert_eq!(rank(&failed(1), &[Some(failed(1)), Some(failed(2))], Behind), Ready);
        assert_eq!(rank(&failed(2), &[Some(failed(1)), Some(failed(2))], Ready), Behind);
        let starting = MissingComponents { is_starting: true, ..failed(0) };
        assert_eq!(rank(&failed(1), &[Some(starting)], Starting), Ready);
    }

    #[test]
    fn lost_reply_changes_nothing() {
        assert_eq!(
            [Starting, Behind, Ready].map(|was| rank(&failed(1), &[None], was)),
            [Behind, Behind, Ready]
        );
    }
}
