//! `GET /v1/audit?since=INDEX&tail=N`: the audit log.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::problem::Problem;
use shardloom_api::audit::{Audit, AuditEntry, AuditOutcome, AuditQuery};
use shardloom_api::calendar;
use shardloom_control::ControlOutcome;
use shardloom_control::audit::AUDIT_ENTRIES_MAX;

use crate::ingress::admin_request::{AdminRequest, redact_values};
use crate::server::NodeServer;

/// `GET /v1/audit`
pub async fn audit(server: Arc<NodeServer>, request: AdminRequest<AuditQuery>) -> Result<Audit, Problem> {
    let AuditQuery { since, tail } = request.query;
    let (entries, dropped) = server.cluster.audit(since, tail.unwrap_or(AUDIT_ENTRIES_MAX));
    let redact = |mut entry: AuditEntry| {
        let action = request.redact_keys(&entry.what);
        if action != entry.what {
            // The error is about one object, and may contain its data.
            entry.reason = entry.reason.map(|_| "(visible to admins)".to_owned());
        } else if action.contains("weigher") {
            redact_values(request.role, entry.reason.iter_mut());
        }
        AuditEntry { what: action, reason: entry.reason.map(|reason| request.redact_keys(&reason)), ..entry }
    };
    Ok(Audit { entries: entries.into_iter().map(row).map(redact).collect(), dropped })
}

fn row(entry: shardloom_control::AuditEntry) -> AuditEntry {
    let (outcome, reason, version) = match entry.outcome {
        Ok(ControlOutcome::Deployed { version }) => (AuditOutcome::Done, None, Some(version)),
        Ok(ControlOutcome::Released { .. }) => (AuditOutcome::Done, None, None),
        Ok(_) => (AuditOutcome::Done, None, None),
        Err(reason) => (AuditOutcome::Refused, Some(reason), None),
    };
    AuditEntry {
        index: entry.index,
        at: calendar::format_utc(entry.at_unix_ms),
        at_unix_ms: entry.at_unix_ms,
        by: entry.by.to_string(),
        what: entry.what,
        digest: entry.digest.map(|digest| digest.to_string()),
        outcome,
        reason,
        version,
        times: entry.times,
    }
}

/// Records in the audit log that an operator has read an object's state.
pub(super) async fn audit_read(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    verb: &str,
    name: &str,
    key: &str,
) {
    if let Some(action) =
        server.audited_reads.message_for(&authorization.author().to_string(), verb, name, key)
    {
        server.cluster.record_audit(authorization, action, None, None).await;
    }
}
