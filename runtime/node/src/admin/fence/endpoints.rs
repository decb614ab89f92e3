//! `/v1/workloads/{name}/fence` and `/v1/admin/fence`: set and lift write fences.

use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom_api::fences::Fences;
use shardloom_control::operations::SetFence;

use crate::admin::fence;
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `PUT /v1/workloads/{name}/fence`
pub async fn fence(server: Arc<NodeServer>, request: AdminRequest) -> Result<Fences, Problem> {
    set(&server, &request, SetFence { workload: Some(request.parameter.clone()), id: Some(new_id()?) }).await
}

/// `DELETE /v1/workloads/{name}/fence`
pub async fn unfence(server: Arc<NodeServer>, request: AdminRequest) -> Result<Fences, Problem> {
    set(&server, &request, SetFence { workload: Some(request.parameter.clone()), id: None }).await
}

/// `PUT /v1/admin/fence`
pub async fn fence_cluster(server: Arc<NodeServer>, request: AdminRequest) -> Result<Fences, Problem> {
    set(&server, &request, SetFence { workload: None, id: Some(new_id()?) }).await
}

/// `DELETE /v1/admin/fence`
pub async fn unfence_cluster(server: Arc<NodeServer>, request: AdminRequest) -> Result<Fences, Problem> {
    set(&server, &request, SetFence { workload: None, id: None }).await
}

/// Returns the fences that cover the change's subject afterwards.
async fn set(server: &NodeServer, request: &AdminRequest, change: SetFence) -> Result<Fences, Problem> {
    fence::set(server, &request.authorization, change.clone()).await?;
    let mut fences = Fences::from(&server.cluster.view().fences);
    fences.workloads.retain(|name, _| change.workload.as_ref().is_none_or(|workload| workload == name));
    Ok(fences)
}

/// Returns a random ID that JSON parsers with 53-bit integers read exactly.
fn new_id() -> Result<u64, Problem> {
    Ok(getrandom::u64().map_err(|error| Problem::new(Code::Internal, error.to_string()))? >> 11)
}
