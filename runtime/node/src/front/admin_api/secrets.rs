//! `/v1/workloads/{name}/secrets`: their names, and setting them.

use std::sync::Arc;

use shardloom_api::moment::Since;
use shardloom_api::secrets::{Change, Changed, Secret};

use crate::front::asked::Asked;
use crate::operate::secrets;
use crate::problem::Problem;
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/secrets`: also of a name that is not deployed.
pub async fn list(server: Arc<NodeServer>, asked: Asked) -> Result<Vec<Secret>, Problem> {
    let secrets = server.cluster.view().secrets.of(&asked.parameter);
    let row = |(name, secret): (&String, &shardloom_control::Secret)| Secret {
        name: name.clone(),
        since: Since::new(secret.since, server.moment(secret.since)),
    };
    Ok(secrets.by_name.iter().map(row).collect())
}

/// `POST /v1/workloads/{name}/secrets`
pub async fn change(server: Arc<NodeServer>, asked: Asked<(), Change>) -> Result<Changed, Problem> {
    let Change { set, remove } = asked.body;
    let changed = Changed { set: set.keys().cloned().collect(), removed: remove.iter().cloned().collect() };
    secrets::change(&server, &asked.by, &asked.parameter, set, remove).await?;
    Ok(changed)
}
