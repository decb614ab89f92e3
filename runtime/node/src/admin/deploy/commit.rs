//! Writes the control log entry that activates versions, and ensures that each version finds all existing
//! state. A version may place keys differently if the workload has no state, or if its objects stay where
//! they are.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::access::AuthorizedAction;
use shardloom::calls::lookup::shard_by_layout;
use shardloom::cluster::control_log::AppliedEntry;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::calendar::now_unix_ms;
use shardloom_control::operations::{ChangeVersion, SetMovable};
use shardloom_control::{ControlCommand, ReplaceFunction, TokenRole, VersionChange};
use shardloom_protocol::layout::{DEFAULT_POOLS, LayoutRef};
use shardloom_protocol::placement::{ComparisonRequest, MovedKey};
use shardloom_protocol::workload::WorkloadSpec;
use tokio::time::Instant;

use super::{comparison, sample_keys};
use crate::admin::state::usage;
use crate::server::NodeServer;

/// The time limit for replacing a shard function. The CLI waits five minutes for a whole deploy.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(240);
/// Maximum number of comparisons per deploy. If a write releases the lock, the next comparison names its key.
const COMPARISONS_MAX: usize = 3;

/// The change of one workload's running versions.
#[derive(Debug, Clone)]
pub struct WorkloadStep {
    pub name: String,
    /// The version that starts to run. Ending a canary activates none.
    pub spec: Option<WorkloadSpec>,
    pub command: ControlCommand,
}

/// The entry that activated the versions.
#[derive(Debug)]
pub struct CommitReceipt {
    pub entry: AppliedEntry,
    /// Notes for the user, by workload.
    pub notes: BTreeMap<String, Vec<String>>,
}

impl CommitReceipt {
    pub fn unexpected_outcome(&self) -> Problem {
        let detail = format!("the change was committed with an unexpected outcome: {:?}", self.entry.outcome);
        Problem::new(Code::Internal, detail)
    }
}

/// Turns the commands of the steps into one entry.
pub type Combine<'a> = &'a (dyn Fn(Vec<ControlCommand>) -> ControlCommand + Sync);

/// The [`Combine`] for exactly one step.
pub fn only_step(mut commands: Vec<ControlCommand>) -> ControlCommand {
    commands.remove(0)
}

/// Writes the steps as one entry, and waits until all nodes have applied it.
///
/// Fails with `refused` if state would become unreachable, and with `not-confirmed` if some shards cannot be
/// checked now.
pub async fn write(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    steps: &[WorkloadStep],
    combine: Combine<'_>,
) -> Result<CommitReceipt, Problem> {
    let mut attempt = Attempt {
        server,
        authorization,
        deadline: Instant::now() + REPLACEMENT_TIMEOUT,
        until: now_unix_ms() + REPLACEMENT_TIMEOUT.as_millis() as u64,
        must_compare: false,
        has_skipped_comparison: false,
        locks: Vec::new(),
        notes: BTreeMap::new(),
    };
    let mut comparisons = 0;
    loop {
        let commands = Box::pin(attempt.guard_all(steps)).await;
        let was_written = commands.is_ok();
        let problem = match commands {
            Ok(commands) => {
                match server.cluster.write_and_await_all_nodes(authorization, combine(commands)).await {
                    Ok(entry) => return Ok(CommitReceipt { entry, notes: attempt.notes }),
                    Err(problem) => problem,
                }
            }
            Err(problem) => problem,
        };
        comparisons += usize::from(!attempt.locks.is_empty());
        let lost_lock = attempt.unlock().await;
        // A write in the meantime releases a lock, and is the first state of a workload that had none.
        let has_raced = std::mem::take(&mut attempt.has_skipped_comparison) || lost_lock.is_some();
        if !was_written || problem.code != Code::Refused || !has_raced {
            return Err(problem);
        }
        if let Some(name) = lost_lock.filter(|_| comparisons >= COMPARISONS_MAX) {
            let detail = format!(
                "the new shard function of {name} could not be checked in {COMPARISONS_MAX} attempts, because of \
                 other deploys or of writes for keys that it would move. Nothing was changed. Check the function \
                 with `shardloom shard-function try FILE --workload {name}`"
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        attempt.must_compare = true;
    }
}

/// The checks of key placement before one attempt to write the entry.
struct Attempt<'a> {
    server: &'a NodeServer,
    authorization: &'a AuthorizedAction,
    deadline: Instant,
    /// The deadline in milliseconds since 1970.
    until: u64,
    /// Whether to compare shard functions even for a workload that seems to have no state.
    must_compare: bool,
    has_skipped_comparison: bool,
    /// The workloads whose functions are compared, each with the index of its lock.
    locks: Vec<(String, u64)>,
    notes: BTreeMap<String, Vec<String>>,
}

impl Attempt<'_> {
    async fn guard_all(&mut self, steps: &[WorkloadStep]) -> Result<Vec<ControlCommand>, Problem> {
        let mut commands = Vec::new();
        for WorkloadStep { name, spec, command } in steps {
            commands.push(match spec {
                Some(spec) => self.guard(name, spec, command).await?,
                None => command.clone(),
            });
        }
        Ok(commands)
    }

    /// Returns the command to write in place of `change`. The control log rejects it if a write has
    /// invalidated the checks since.
    async fn guard(
        &mut self,
        name: &str,
        spec: &WorkloadSpec,
        change: &ControlCommand,
    ) -> Result<ControlCommand, Problem> {
        let (server, view) = (self.server, self.server.cluster.view());
        if !usage::is_comparable(&view, name, spec) {
            return usage::guard_placement_change(server, name, spec, change.clone()).await;
        }
        // Without state, earlier versions keep their function, so that a rollback can undo a bad first
        // choice.
        let is_canary = matches!(
            change,
            ControlCommand::ChangeVersion(ChangeVersion { change: VersionChange::Canary { .. }, .. })
        );
        if !is_canary
            && !self.must_compare
            && usage::collect_usage(server, &view, name).await.with_state.is_empty()
        {
            match usage::guard_placement_change(server, name, spec, change.clone()).await {
                // The first write came in between, or a shard is unavailable for now.
                Err(problem) if matches!(problem.code, Code::Refused | Code::NotConfirmed) => {}
                result => {
                    self.has_skipped_comparison = true;
                    return result;
                }
            }
        }
        self.compare_layouts(name, spec.layout(), change).await
    }

    /// Locks the workload, and checks that the layout `candidate` moves no object.
    async fn compare_layouts(
        &mut self,
        name: &str,
        candidate: LayoutRef<'_>,
        change: &ControlCommand,
    ) -> Result<ControlCommand, Problem> {
        let Attempt { server, authorization, deadline, until, .. } = *self;
        let lock = ReplaceFunction::lock(name.to_owned(), candidate.to_layout(), until);
        let lock = server.cluster.write(authorization, lock.into()).await?.index;
        self.locks.push((name.to_owned(), lock));
        let view = server.cluster.view_when(|view| view.applied >= lock, deadline).await;
        let built_in = LayoutRef { shard_function: None, pools: &DEFAULT_POOLS };
        let current = usage::current_placement(&view, name).map_or(built_in, |placement| placement.layout);
        let request = ComparisonRequest {
            workload: name.to_owned(),
            current: current.shard_function,
            candidate: candidate.shard_function,
            lock,
            shards: Vec::new(),
        };
        let notes =
            check_objects(server, authorization, &request, current, candidate, change, deadline).await?;
        self.notes.insert(name.to_owned(), notes);
        Ok(ReplaceFunction::Commit { lock, change: Box::new(change.clone()) }.into())
    }

    /// Releases the locks. Returns a workload whose lock was already lost, if there is one.
    async fn unlock(&mut self) -> Option<String> {
        let mut lost_lock = None;
        for (name, lock) in std::mem::take(&mut self.locks) {
            if self.server.cluster.view().function_locks.get(&name).is_some_and(|held| held.index == lock) {
                // If this fails, the lock expires.
                let unlock = ControlCommand::SetMovable(SetMovable { name, movable: false });
                let _ = self.server.cluster.write(self.authorization, unlock).await;
            } else {
                lost_lock = Some(name);
            }
        }
        lost_lock
    }
}

/// Checks that the new function moves no object, and returns notes for the user.
async fn check_objects(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    request: &ComparisonRequest,
    current: LayoutRef<'_>,
    candidate: LayoutRef<'_>,
    change: &ControlCommand,
    deadline: Instant,
) -> Result<Vec<String>, Problem> {
    let (name, report) = (&request.workload, comparison::compare(server, request, deadline).await?);
    let subject = if current.pools == candidate.pools { "shard function" } else { "layout" };
    if let Some(moved) = &report.moved {
        return Err(rejection(
            name,
            subject,
            &describe_move(&server.cluster.view(), moved, authorization.role()),
            change,
        ));
    }
    let mut notes = vec![format!(
        "the new {subject} places all {} object(s) of {name} as before, and now applies to all versions",
        report.objects
    )];
    if report.hashed_keys > 0 {
        let hashed_keys = format!(
            "{} key(s) have no state except idempotency records, which store only a hash of the key",
            report.hashed_keys
        );
        if let Some(key) = first_disagreement(server, current, candidate).await {
            let detail = format!(
                "the new {subject} of {name} may move keys that cannot be checked: {hashed_keys}, and the old one \
                 disagrees with it on the sample key {key:?}. Nothing was changed. Deploy again when the records \
                 have expired, or move them with `shardloom reshard`"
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
async fn first_disagreement(
    server: &NodeServer,
    current: LayoutRef<'_>,
    candidate: LayoutRef<'_>,
) -> Option<String> {
    let view = server.cluster.view();
    let prefixes = current.pools.prefixes.keys().chain(candidate.pools.prefixes.keys()).cloned();
    for key in sample_keys::keys(&candidate.shard_function.unwrap_or_default()).into_iter().chain(prefixes) {
        let current = shard_by_layout(&server.guests, &view, current, &key).await;
        let candidate = shard_by_layout(&server.guests, &view, candidate, &key).await;
        if current.ok() != candidate.ok() {
            return Some(key);
        }
        tokio::task::yield_now().await;
    }
    None
}

/// Describes a move. The key is omitted for roles that cannot list objects.
fn describe_move(view: &View, MovedKey { key, from, to }: &MovedKey, role: TokenRole) -> String {
    let subject = match role >= TokenRole::Admin {
        true => format!("the key {key:?}"),
        false => "a key (only the admin role sees which)".to_owned(),
    };
    match to {
        Some(to) if view.pool_name(*from) != view.pool_name(*to) => {
            format!(
                "would move {subject} from pool {} to pool {}",
                view.pool_name(*from),
                view.pool_name(*to)
            )
        }
        Some(to) => format!("would move {subject} from shard {from} to shard {to}"),
        None => format!("fails on {subject}, which is on shard {from}"),
    }
}

fn rejection(name: &str, subject: &str, reason: &str, change: &ControlCommand) -> Problem {
    if let ControlCommand::ChangeVersion(ChangeVersion { change: VersionChange::RollBack { .. }, .. }) =
        change
    {
        let detail = format!(
            "that version of {name} has another {subject}, which {reason}. Nothing was changed. To run \
             its code with the current one, deploy its component again"
        );
        return Problem::new(Code::Refused, detail);
    }
    let detail = format!(
        "the new {subject} of {name} {reason}. Nothing was changed. To move the objects, run `shardloom reshard` \
         with the project or the new options, and then deploy again. Add --dry-run to count them first. To keep the \
         current {subject}, remove the change from the options or from shardloom.toml"
    );
    Problem::new(Code::Refused, detail)
}
