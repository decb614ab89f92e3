//! `/v1/workloads/{name}/migrations`: lists a workload's SQL migrations, and runs them on objects.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use shardloom::access::AuthorizedAction;
use shardloom::guests;
use shardloom::problem::{Code, Problem};
use shardloom_api::migrations::{CHECK, CheckRequest, DeclaredMigrations, ListedMigration, MigrateRequest};
use shardloom_protocol::migrations::{MigrateCommand, MigrationReport, MigrationScript};
use shardloom_protocol::objects::ObjectCommand;

use crate::admin::deploy::migrations::declared;
use crate::admin::objects::migration_check::{MigrationCheck, SAMPLE_OBJECTS_MAX};
use crate::ingress::admin_request::AdminRequest;
use crate::objects::inspect::object_scoped_workload;
use crate::objects::sql::{decode_reply, run_command};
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
    let current = object_scoped_workload(&server, &name)?.version;
    if let Some(version) = commit_for_version.filter(|version| *version != current) {
        let detail = format!("{name} has changed from version {version} to {current}, so the rollout stops");
        return Err(Problem::new(Code::Refused, detail));
    }
    let command = MigrateCommand { migrations, commit: commit_for_version.is_some(), limits };
    admit(&server, &authorization, &name, &command).await?;
    decode_reply(&run_command(&server, &name, &key, ObjectCommand::Migrate(Box::new(command))).await?)
}

/// `POST /v1/workloads/{name}/migrations/check`
pub async fn check(State(server): State<Arc<NodeServer>>, request: Request) -> Result<Response, Problem> {
    let AdminRequest { authorization, parameter: workload, body, .. } =
        AdminRequest::parse(&CHECK, request).await?;
    let CheckRequest { migrations, limits, sample } = body;
    object_scoped_workload(&server, &workload)?;
    if sample.is_some_and(|size| !(1..=SAMPLE_OBJECTS_MAX).contains(&size)) {
        return Err(Problem::new(
            Code::BadRequest,
            format!("a sample has 1 to {SAMPLE_OBJECTS_MAX} objects"),
        ));
    }
    let command = MigrateCommand { migrations, commit: false, limits };
    admit(&server, &authorization, &workload, &command).await?;
    let lines = MigrationCheck { server, workload, command, sample }.lines().map(|line| {
        let mut line = serde_json::to_vec(&line).unwrap_or_default();
        line.push(b'\n');
        Ok::<_, Infallible>(line)
    });
    Ok(([(header::CONTENT_TYPE, CHECK.response_content.media_type())], Body::from_stream(lines))
        .into_response())
}

/// Validates a command, and records it in the audit log.
async fn admit(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    MigrateCommand { migrations, commit, limits }: &MigrateCommand,
) -> Result<(), Problem> {
    guests::limits(limits).check().map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    let verb = if *commit { "apply" } else { "try" };
    let action = format!("{verb} the migrations up to number {} on objects of {name}", migrations.len());
    if server.audited_reads.is_entry_due(authorization.author().to_string(), action.clone()) {
        server.cluster.record_audit(authorization, action, None, None).await;
    }
    Ok(())
}
