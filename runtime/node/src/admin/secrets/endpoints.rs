//! `/v1/workloads/{name}/secrets`: lists secret names and sets secrets.

use std::sync::Arc;

use shardloom::problem::Problem;
use shardloom_api::entry_time::Since;
use shardloom_api::secrets::{ChangedSecrets, Secret, SecretsChange};

use crate::admin::secrets;
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/secrets`. Also works for a workload that is not deployed.
pub async fn list(server: Arc<NodeServer>, request: AdminRequest) -> Result<Vec<Secret>, Problem> {
    let secrets = server.cluster.view().secrets.for_workload(&request.parameter);
    let row = |(name, secret): (&String, &shardloom_control::Secret)| Secret {
        name: name.clone(),
        since: Since::new(secret.since, server.entry_time(secret.since)),
        missing: secret.sealed.is_missing(),
    };
    Ok(secrets.by_name.iter().map(row).collect())
}

/// `POST /v1/workloads/{name}/secrets`
pub async fn change(
    server: Arc<NodeServer>,
    request: AdminRequest<(), SecretsChange>,
) -> Result<ChangedSecrets, Problem> {
    let SecretsChange { set, remove, .. } = &request.body;
    let changed_secrets =
        ChangedSecrets { set: set.keys().cloned().collect(), removed: remove.iter().cloned().collect() };
    secrets::change(&server, &request.authorization, &request.parameter, request.body).await?;
    Ok(changed_secrets)
}
