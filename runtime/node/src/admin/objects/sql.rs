//! The endpoints that run SQL on an object's database, and that export it.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use shardloom::problem::Problem;
use shardloom_api::sql::{EXPORT, SqlRequest, SqlResult};

use crate::admin::audit::audit_read;
use crate::admin::backup::database_export::DatabaseReader;
use crate::ingress::admin_request::AdminRequest;
use crate::objects::sql;
use crate::server::NodeServer;

/// `POST /v1/workloads/{name}/sql`
pub async fn execute(
    server: Arc<NodeServer>,
    request: AdminRequest<(), SqlRequest>,
) -> Result<SqlResult, Problem> {
    let AdminRequest { authorization, parameter: name, body, .. } = request;
    let key = body.key.clone();
    let command = sql::to_command(body)?;
    sql::check_target(&server, &name, &key)?;
    if command.sql.is_write {
        // A statement that has started commits even if its client disconnects, and must still be audited.
        let task_server = Arc::clone(&server);
        let write =
            async move { sql::execute_write(&task_server, &authorization, &name, &key, command).await };
        return server.run_to_completion(write).await;
    }
    let result = sql::execute(&server, &name, &key, command).await;
    // An error can reveal data too, so a failed statement counts as a read.
    audit_read(&server, &authorization, "query the database of", &name, &key).await;
    result
}

/// `GET /v1/workloads/{name}/database?key=KEY`. If the export fails midway, the body is shorter than its
/// `content-length`.
pub async fn export(State(server): State<Arc<NodeServer>>, request: Request) -> Result<Response, Problem> {
    let AdminRequest { authorization, parameter: name, query, .. } =
        AdminRequest::parse(&EXPORT, request).await?;
    sql::check_target(&server, &name, &query.key)?;
    let (reader, first) = DatabaseReader::start(&server, &name, &query.key).await?;
    audit_read(&server, &authorization, "export the database of", &name, &query.key).await;
    let headers = [
        (header::CONTENT_TYPE, EXPORT.response_content.media_type().to_owned()),
        (header::CONTENT_LENGTH, reader.file_bytes().to_string()),
    ];
    let rest = stream::try_unfold((server, reader), |state| async move {
        let (server, mut reader) = state;
        match reader.next(&server).await {
            Ok(part) => Ok(part.map(|part| (part, (server, reader)))),
            Err(problem) => {
                tracing::warn!(reason = problem.detail, "database export aborted");
                Err(problem.detail)
            }
        }
    });
    Ok((headers, Body::from_stream(stream::iter([Ok(first)]).chain(rest))).into_response())
}
