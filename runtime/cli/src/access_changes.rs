//! Finds the access restrictions that a deploy, a rollback or a restore would remove.

use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::workload::WorkloadSpec;

/// Describes each restriction of `current` that `next` lacks. `action` is the subject, such as "the deploy".
pub(crate) fn describe(action: &str, name: &str, current: &WorkloadSpec, next: &WorkloadSpec) -> Vec<String> {
    let mut changes = Vec::new();
    if current.callers != AuthMode::Open && next.callers != current.callers {
        changes.push(match next.callers {
            AuthMode::Open => format!("{action} removes --callers from {name}: anyone can call it"),
            _ => format!("{action} changes --callers of {name}"),
        });
    }
    let exposed = current.host_only.difference(&next.host_only);
    changes.extend(
        exposed
            .map(|method| format!("{action} removes --host-only {method} from {name}: clients may call it")),
    );
    changes
}
