//! Finds the deployed workloads that nodes cannot run, because they have not compiled a component.

use std::time::Duration;

use shardloom::cluster::peers::NodeReplies;
use shardloom::guests::load_results::LoadStatus;
use shardloom::view::View;
use shardloom_protocol::peer::{MissingComponents, rpc};
use shardloom_transport::TrafficClass;

use super::required::running_components;
use crate::server::NodeServer;

/// Timeout for a node's reply, as for the other parts of `status`.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of workloads named in a report, and so in a warning. The rest are only counted.
const LISTED_MAX: usize = 8;
/// Maximum length of the error in a report. The node's log has the whole error.
const ERROR_CHARS_MAX: usize = 400;

/// Returns this node's report.
pub(crate) fn local_report(server: &NodeServer, view: &View) -> MissingComponents {
    let is_starting = server.component_readiness().is_starting();
    let mut report = MissingComponents { is_starting, ..MissingComponents::default() };
    for workload in view.workloads.values() {
        let statuses = running_components(workload)
            .map(|(component, role)| server.guests.results().status(&component, role));
        let (mut is_compiling, mut failure) = (false, None);
        for status in statuses {
            match status {
                LoadStatus::Compiled => {}
                LoadStatus::Pending => is_compiling = true,
                LoadStatus::Failed { error, .. } => failure = failure.or(Some(error)),
            }
        }
        let Some(error) = failure else {
            report.compiling += u32::from(is_compiling);
            continue;
        };
        if report.failed == 0 {
            report.error = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
        }
        report.failed += 1;
        if report.failed_workloads.len() < LISTED_MAX {
            report.failed_workloads.push(workload.name.clone());
        }
    }
    report
}

/// Returns the reports of all live nodes.
pub(crate) async fn collect(server: &NodeServer, view: &View) -> NodeReplies<MissingComponents> {
    let nodes = view.live_nodes().collect();
    let local = || async { local_report(server, view) };
    server.cluster.fan_out(nodes, TrafficClass::Control, rpc::MissingComponents, REPLY_TIMEOUT, local).await
}
