//! Checks that a version must pass whenever it starts to run: on deploy, canary, promotion and rollback.
//!
//! They depend on the caller and on the state of the cluster, so a version that passed them once may fail
//! them later. Checks of the component itself run only on deploy, because their result cannot change.

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_control::Labels;
use shardloom_protocol::workload::WorkloadSpec;

use crate::admin::state::usage;
use crate::server::NodeServer;

/// Checks that `authorization` may run `spec` under `name`, with these required labels.
///
/// Fails with `forbidden` if the version exceeds the caller's token. Fails with `refused` if one of its
/// hostnames is taken, or if it would map stored keys to other shards.
pub async fn check(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    view: &View,
    name: &str,
    spec: &WorkloadSpec,
    labels: &Labels,
) -> Result<(), Problem> {
    let no_labels = Labels::new();
    let current_labels = view.required_labels.get(name).unwrap_or(&no_labels);
    let current = view.workloads.get(name).map(|current| (&current.spec, current_labels));
    authorization.check_deploy_options(current, (spec, labels))?;
    check_hosts(server, name, spec)?;
    usage::check_placement(server, name, spec).await
}

/// Checks that no host of `spec` belongs to another workload, a node or the dashboard.
pub(super) fn check_hosts(server: &NodeServer, name: &str, spec: &WorkloadSpec) -> Result<(), Problem> {
    let view = server.cluster.view();
    for host in spec.hosts.iter().map(|host| host.as_str()) {
        let detail = if let Some(other) = view.hosts.get(host).filter(|other| *other != name) {
            format!("hostname {host} is in use by {other}: redeploy that workload without this --host first")
        } else if let Some(node) = view.member_with_host(host) {
            format!(
                "{host} is the address of node {node}, and serves its health checks, API and dashboard. \
                 Choose another --host for {name}, and point that hostname at the nodes"
            )
        } else if server.admin.is_reserved_host(host) {
            format!("{host} is the dashboard's hostname: choose another --host for {name}")
        } else {
            continue;
        };
        return Err(Problem::new(Code::Refused, detail));
    }
    Ok(())
}
