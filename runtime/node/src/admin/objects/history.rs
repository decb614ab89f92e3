//! The endpoints that read an object's history.

use std::sync::Arc;

use axum::extract::{Request, State};
use bytes::Bytes;
use shardloom::problem::{Code, Problem};
use shardloom_api::history::PAST;
use shardloom_api::objects::ObjectQuery;
use shardloom_protocol::history::{PastRequest, RestorePoints};
use shardloom_protocol::objects::ObjectCommand;

use crate::admin::audit::audit_read;
use crate::ingress::admin_request::AdminRequest;
use crate::objects::sql::{decode_reply, run_command};
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/history?key=KEY`
pub async fn points(
    server: Arc<NodeServer>,
    request: AdminRequest<ObjectQuery>,
) -> Result<RestorePoints, Problem> {
    let AdminRequest { authorization, parameter: name, query, .. } = request;
    let points =
        decode_reply(&run_command(&server, &name, &query.key, ObjectCommand::ListRestorePoints).await?)?;
    audit_read(&server, &authorization, "list the restore points of", &name, &query.key).await;
    Ok(points)
}

/// `GET /v1/workloads/{name}/past?key=KEY`
pub async fn past(State(server): State<Arc<NodeServer>>, request: Request) -> Result<Bytes, Problem> {
    let AdminRequest { authorization, parameter: name, query, .. } =
        AdminRequest::parse(&PAST, request).await?;
    let request = query.to_request().ok_or_else(|| {
        Problem::new(Code::BadRequest, "pass exactly one of unix_ms, ago_ms, before_version and point")
    })?;
    let is_first = matches!(request, PastRequest::First(_));
    let page = run_command(&server, &name, &query.key, ObjectCommand::ReadPast(request)).await?;
    let is_due = server
        .audited_reads
        .is_entry_due(authorization.author().to_string(), format!("read the history of {name}"));
    if is_first || is_due {
        audit_read(&server, &authorization, "read an earlier state of", &name, &query.key).await;
    }
    Ok(page)
}
