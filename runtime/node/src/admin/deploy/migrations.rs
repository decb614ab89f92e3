//! Rejects a version whose migrations differ from those that objects have applied. All statements of those
//! objects would fail.

use std::time::Duration;

use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_api::sql::SqlRequest;
use shardloom_host::declared_migrations;
use shardloom_host::sql::{READ_HISTORY, first_conflict, migration_hashes};
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::objects::ObjectsRequest;
use shardloom_protocol::sql::SqlValue;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use crate::objects::{inspect, sql};
use crate::server::NodeServer;

/// The number of objects that are read, and the time for that. `shardloom migrate --dry-run` reads all.
const SAMPLE_OBJECTS_MAX: usize = 200;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the migrations of a version whose component lists them.
pub async fn declared(server: &NodeServer, spec: &WorkloadSpec) -> Option<Vec<MigrationScript>> {
    declared_migrations(&server.guests.bytes(&spec.component).await.ok()?)
}

/// Returns a warning if a deployed migration has changed, but no sampled object has applied it. That is how a
/// migration that fails everywhere is corrected. The messages have no keys, which a deployer may not see.
pub(super) async fn check(
    server: &NodeServer,
    current: &Workload,
    spec: &WorkloadSpec,
) -> Result<Option<String>, Problem> {
    if spec.component == current.spec.component || current.spec.state_scope != StateScope::Object {
        return Ok(None);
    }
    let Some(next) = declared(server, spec).await else { return Ok(None) };
    let name = &current.name;
    let deployed = declared(server, &current.spec).await;
    let conflict = deployed.as_ref().and_then(|deployed| first_conflict(&next, &migration_hashes(deployed)));
    let mut histories = Vec::new();
    let _ = tokio::time::timeout(SAMPLE_TIMEOUT, sample_histories(server, name, &mut histories)).await;
    // An object that already fails must not block all deploys.
    histories
        .retain(|hashes| deployed.as_ref().is_none_or(|deployed| first_conflict(deployed, hashes).is_none()));
    let broken = Vec::from_iter(histories.iter().filter_map(|hashes| first_conflict(&next, hashes)));
    let Some(index) = broken.iter().min().copied().or(conflict) else { return Ok(None) };
    let migration = format!("migration {} ({:?})", index + 1, next[index].name);
    if broken.is_empty() || deployed.is_none() && 2 * broken.len() <= histories.len() {
        return Ok(Some(format!(
            "warning: {migration} differs from the one that was deployed in its place. Objects that have applied \
             that one fail: find them with `shardloom migrate {name} --dry-run`"
        )));
    }
    Err(Problem::new(
        Code::Refused,
        format!(
            "{migration} differs from the one that {} of {} sampled object(s) have applied in its place, so their \
             statements would fail. Nothing was deployed. Restore the applied migrations, and append new ones. \
             `shardloom migrate {name} PROJECT --dry-run` lists the objects. If only they are wrong, rewind or \
             erase them",
            broken.len(),
            histories.len()
        ),
    ))
}

/// Collects the hashes of the migrations that the first objects have applied.
async fn sample_histories(
    server: &NodeServer,
    name: &str,
    histories: &mut Vec<Vec<String>>,
) -> Result<(), Problem> {
    let request = ObjectsRequest {
        workload: name.to_owned(),
        prefix: String::new(),
        after: None,
        limit: SAMPLE_OBJECTS_MAX,
    };
    let command = sql::to_command(SqlRequest {
        statement: Some(READ_HISTORY.to_owned()),
        skip_migrations: true,
        ..SqlRequest::default()
    })?;
    for key in inspect::page(server, &request).await.0 {
        let Ok(result) = sql::execute(server, name, &key, command.clone()).await else { continue };
        let hashes = result.rows.into_iter().filter_map(|mut row| match row.pop()?.0 {
            SqlValue::Text(hash) => Some(hash),
            _ => None,
        });
        histories.push(hashes.collect());
    }
    Ok(())
}
