//! `/v1/workloads/{name}/migrations`: lists a workload's SQL migrations, and runs them on an object.

use std::sync::Arc;

use shardloom_api::migrations::{DeclaredMigrations, ListedMigration, MigrateRequest};
use shardloom_protocol::migrations::{MigrateCommand, MigrationReport, MigrationScript};
use shardloom_protocol::objects::ObjectCommand;

use crate::guests;
use crate::ingress::admin_request::AdminRequest;
use crate::objects::inspect::object_scoped_workload;
use crate::objects::sql::{decode_reply, run_command};
use crate::operate::deploy::migrations::declared;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/migrations`
pub async fn list(server: Arc<NodeServer>, request: AdminRequest) -> Result<DeclaredMigrations, Problem> {
    let workload = object_scoped_workload(&server, &request.parameter)?;
    let to_listed = |MigrationScript { name, script }| ListedMigration { name, script };
    let migrations =
        declared(&server, &workload.spec).await.map(|list| list.into_iter().map(to_listed).collect());
    Ok(DeclaredMigrations { version: workload.version, migrations })
}

/// `POST /v1/workloads/{name}/migrations`
pub async fn run(
    server: Arc<NodeServer>,
    request: AdminRequest<(), MigrateRequest>,
) -> Result<MigrationReport, Problem> {
    let AdminRequest { authorization, parameter: name, body, .. } = request;
    let MigrateRequest { key, migrations, commit_for_version, limits } = body;
    guests::limits(&limits).check().map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    let current = object_scoped_workload(&server, &name)?.version;
    if let Some(version) = commit_for_version.filter(|version| *version != current) {
        let detail = format!("{name} has changed from version {version} to {current}, so the rollout stops");
        return Err(Problem::new(Code::Refused, detail));
    }
    let commit = commit_for_version.is_some();
    let verb = if commit { "apply" } else { "try" };
    let action = format!("{verb} the migrations up to number {} on objects of {name}", migrations.len());
    if server.audited_reads.is_entry_due(authorization.author().to_string(), action.clone()) {
        server.cluster.record_audit(&authorization, action, None, None).await;
    }
    let command = ObjectCommand::Migrate(Box::new(MigrateCommand { migrations, commit, limits }));
    decode_reply(&run_command(&server, &name, &key, command).await?)
}
