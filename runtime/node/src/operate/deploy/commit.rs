//! Writes the control log entry that activates a version, and ensures that the version finds all existing
//! state. A version may place keys differently if the workload has no state, or if its objects stay where
//! they are.

use std::time::Duration;

use shardloom_api::calendar::now_unix_ms;
use shardloom_control::operations::{ChangeVersion, SetMovable};
use shardloom_control::{ControlCommand, ReplaceFunction, TokenRole, VersionChange};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::placement::{ComparisonRequest, MovedKey};
use shardloom_protocol::workload::WorkloadSpec;
use tokio::time::Instant;

use super::{comparison, sample_keys};
use crate::access::AuthorizedAction;
use crate::calls::lookup::shard_by_function;
use crate::cluster::control_log::AppliedEntry;
use crate::operate::state::usage;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// The time limit for replacing a shard function. The CLI waits five minutes for a whole deploy.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(240);
/// Maximum number of comparisons per deploy. If a write releases the lock, the next comparison names its key.
const COMPARISONS_MAX: usize = 3;

/// The entry that activated a version.
#[derive(Debug)]
pub struct CommitReceipt {
    pub entry: AppliedEntry,
    /// Notes for the user.
    pub notes: Vec<String>,
}

/// Writes `change`, which activates `spec`, and waits until all nodes have applied it.
///
/// Fails with `refused` if state would become unreachable, and with `not-confirmed` if some shards cannot be
/// checked now.
pub async fn write(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    spec: &WorkloadSpec,
    change: ControlCommand,
) -> Result<CommitReceipt, Problem> {
    let view = server.cluster.view();
    if !usage::is_comparable(&view, name, spec) {
        return write_if_stateless(server, authorization, name, spec, change).await;
    }
    // Without state, earlier versions keep their function, so that a rollback can undo a bad first choice.
    let is_canary = matches!(
        change,
        ControlCommand::ChangeVersion(ChangeVersion { change: VersionChange::Canary { .. }, .. })
    );
    if !is_canary && usage::collect_usage(server, &view, name).await.with_state.is_empty() {
        match write_if_stateless(server, authorization, name, spec, change.clone()).await {
            // The first write came in between, or a shard is unavailable for now.
            Err(problem) if matches!(problem.code, Code::Refused | Code::NotConfirmed) => {}
            result => return result,
        }
    }
    Box::pin(replace_function(server, authorization, name, spec.shard_function, change)).await
}

async fn write_if_stateless(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    spec: &WorkloadSpec,
    change: ControlCommand,
) -> Result<CommitReceipt, Problem> {
    let command = usage::guard_placement_change(server, name, spec, change).await?;
    let entry = server.cluster.write_and_await_all_nodes(authorization, command).await?;
    Ok(CommitReceipt { entry, notes: Vec::new() })
}

/// Locks the workload, compares the functions, and commits `change` if no object would move.
async fn replace_function(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    candidate: Option<Digest>,
    change: ControlCommand,
) -> Result<CommitReceipt, Problem> {
    let deadline = Instant::now() + REPLACEMENT_TIMEOUT;
    let until = now_unix_ms() + REPLACEMENT_TIMEOUT.as_millis() as u64;
    for _ in 0..COMPARISONS_MAX {
        let lock = ReplaceFunction::Lock { name: name.to_owned(), candidate, until };
        let lock = server.cluster.write(authorization, lock.into()).await?.index;
        let view = server.cluster.view_when(|view| view.applied >= lock, deadline).await;
        let current = usage::current_placement(&view, name).and_then(|placement| placement.shard_function);
        let request =
            ComparisonRequest { workload: name.to_owned(), current, candidate, lock, shards: Vec::new() };
        let is_locked =
            || server.cluster.view().function_locks.get(name).is_some_and(|held| held.index == lock);
        let problem = match check_objects(server, authorization, &request, &change, deadline).await {
            Ok(notes) => {
                let commit = ReplaceFunction::Commit { lock, change: Box::new(change.clone()) };
                match server.cluster.write_and_await_all_nodes(authorization, commit.into()).await {
                    Ok(entry) => return Ok(CommitReceipt { entry, notes }),
                    Err(problem) if problem.code == Code::Refused && !is_locked() => continue,
                    Err(problem) => problem,
                }
            }
            Err(problem) => problem,
        };
        if is_locked() {
            // If this fails, the lock expires.
            let unlock = ControlCommand::SetMovable(SetMovable { name: name.to_owned(), movable: false });
            let _ = server.cluster.write(authorization, unlock).await;
        }
        return Err(problem);
    }
    let detail = format!(
        "the new shard function of {name} could not be checked in {COMPARISONS_MAX} attempts, because of \
         other deploys or of writes for keys that it would move. Nothing was changed. Check the function \
         with `shardloom shard-function try FILE --workload {name}`"
    );
    Err(Problem::new(Code::Refused, detail))
}

/// Checks that the new function moves no object, and returns notes for the user.
async fn check_objects(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    request: &ComparisonRequest,
    change: &ControlCommand,
    deadline: Instant,
) -> Result<Vec<String>, Problem> {
    let (name, report) = (&request.workload, comparison::compare(server, request, deadline).await?);
    if let Some(moved) = &report.moved {
        return Err(rejection(name, &describe_move(moved, authorization.role()), change));
    }
    let mut notes = vec![format!(
        "the new shard function places all {} object(s) of {name} as before, and now applies to all versions",
        report.objects
    )];
    if report.hashed_keys > 0 {
        let hashed_keys = format!(
            "{} key(s) have no state except idempotency records, which store only a hash of the key",
            report.hashed_keys
        );
        if let Some(key) = first_disagreement(server, request).await {
            let detail = format!(
                "the new shard function of {name} may move keys that cannot be checked: {hashed_keys}, and \
                 the two functions disagree on the sample key {key:?}. Nothing was changed. Deploy again \
                 when the records have expired. Or run `shardloom fence {name}` and `shardloom backup \
                 DIR`, then `shardloom restore DIR --workload {name} --shard-function {name}=FILE`"
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        notes.push(format!(
            "{hashed_keys}. The functions agree on sample keys. If the new one moves such a key anyway, a \
             retry of its earlier calls runs again"
        ));
    }
    Ok(notes)
}

/// Returns a sample key for which the two functions return different results. A rebuild has none.
async fn first_disagreement(server: &NodeServer, request: &ComparisonRequest) -> Option<String> {
    let view = server.cluster.view();
    for key in sample_keys::keys(&request.candidate.unwrap_or_default()) {
        let current = shard_by_function(&server.guests, &view, request.current.as_ref(), &key).await;
        let candidate = shard_by_function(&server.guests, &view, request.candidate.as_ref(), &key).await;
        if current.ok() != candidate.ok() {
            return Some(key);
        }
        tokio::task::yield_now().await;
    }
    None
}

/// Describes a move. The key is omitted for roles that cannot list objects.
fn describe_move(MovedKey { key, from, to }: &MovedKey, role: TokenRole) -> String {
    let subject = match role >= TokenRole::Admin {
        true => format!("the key {key:?}"),
        false => "a key (only the admin role sees which)".to_owned(),
    };
    match to {
        Some(to) => format!("would move {subject} from shard {from} to shard {to}"),
        None => format!("fails on {subject}, which is on shard {from}"),
    }
}

fn rejection(name: &str, reason: &str, change: &ControlCommand) -> Problem {
    if let ControlCommand::ChangeVersion(ChangeVersion { change: VersionChange::RollBack { .. }, .. }) =
        change
    {
        let detail = format!(
            "that version of {name} has another shard function, which {reason}. Nothing was changed. To run \
             its code with the current function, deploy its component again"
        );
        return Problem::new(Code::Refused, detail);
    }
    let detail = format!(
        "the new shard function of {name} {reason}. Nothing was changed. To keep the current function, \
         deploy without --shard-function and without shard_function in shardloom.toml. To count the objects that would move, run `shardloom shard-function try FILE \
         --workload {name}`. To move them, run `shardloom fence {name}` and `shardloom backup DIR`, then \
         `shardloom restore DIR --workload {name} --shard-function {name}=FILE`"
    );
    Problem::new(Code::Refused, detail)
}
