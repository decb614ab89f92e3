//! Checks the invariants of admin operations on every short sequence of entries.

use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::Term;

use super::*;
use crate::ControlCommand;
use crate::admin_operations::{BACKUPS_MAX, EndedOperation};
use crate::operations::{
    BootstrapConfig, DeleteState, DeployWorkload, RaiseLevel, RemoveWorkload, SetPaused,
};

const NAME: &str = "shop";
const BACKUP: Digest = Digest([7; 32]);

#[derive(Clone)]
struct OperationLog {
    state: ControlState,
    index: u64,
}

impl OperationLog {
    /// Returns a cluster at `level`, in which `shop` is deployed.
    fn new(level: FormatLevel) -> OperationLog {
        let mut log =
            OperationLog { state: ControlState::bootstrap(1, BootstrapConfig::example()), index: 1 };
        log.state.level = level;
        log.apply(log.deploy()).unwrap();
        log
    }

    fn apply(&mut self, command: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
        self.index += 1;
        let mut state = Some(self.state.clone());
        let outcome = ControlState::apply(&mut state, self.index, Term(1), command).0;
        self.state = state.unwrap();
        outcome
    }

    fn deploy(&self) -> ControlCommand {
        let replaced_activation = self.state.workloads.get(NAME).map_or(0, |workload| workload.activation);
        let spec = WorkloadSpec::new(Digest([self.index as u8; 32]));
        ControlCommand::DeployWorkload(DeployWorkload {
            name: NAME.into(),
            spec,
            replaces: replaced_activation,
        })
    }

    /// Returns the parts of the state that a lock on `shop` protects.
    fn protected(&self) -> (Option<u64>, u64, bool) {
        let activation = self.state.workloads.get(NAME).map(|workload| workload.activation);
        (activation, self.state.erasures.last(NAME), self.state.paused.contains(NAME))
    }

    /// Returns the entries that could come next, each with the id of the operation or restore that it is a
    /// step of.
    fn candidates(&self, first_index: u64) -> Vec<(ControlCommand, Option<u64>)> {
        let name = || NAME.to_owned();
        let mut candidates: Vec<_> = [
            self.deploy(),
            ControlCommand::RemoveWorkload(RemoveWorkload { name: name() }),
            ControlCommand::DeleteState(DeleteState { name: name() }),
            ControlCommand::SetPaused(SetPaused { name: name(), paused: true }),
            ControlCommand::RetainForBackup(retain(self.index)),
            AdminStep::Begin {
                since: self.index,
                invocation: Invocation { directory: Some("/backup".into()), options: Vec::new() },
                first: FirstStep::Backup(retain(self.index)),
            }
            .into(),
            restore(partial()),
            restore(RestoreChange::Begin { backup: BACKUP }),
            begin(
                self.index,
                FirstStep::ToObjects(StartConversion { name: name(), token: self.index + 100 }),
            ),
        ]
        .map(|command| (command, None))
        .into();
        for id in first_index..=self.index {
            let names = BTreeMap::from([(name(), SavedWorkloadState::Rows)]);
            let steps = [
                AdminStep::Abort { operation: id }.into(),
                AdminStep::Complete { operation: id }.into(),
                AdminStep::Expire { operation: id }.into(),
                AdminStep::RestoreConverted { operation: id, backup: BACKUP, names }.into(),
                restore(RestoreChange::End { restore: id }),
            ];
            candidates.extend(steps.map(|step| (step, Some(id))));
        }
        if self.state.level() >= legacy::LATE_BACKUP_RENEWALS {
            let table = &self.state.admin_operations;
            let operations = table.running().chain(table.ended().map(|record| &record.operation));
            for backup in operations.filter(|operation| operation.invocation.directory.is_some()) {
                let renewal = ControlCommand::RetainForBackup(retain(backup.kind.token().unwrap()));
                candidates.push((renewal, Some(backup.id)));
            }
        }
        candidates
    }
}

fn begin(since_index: u64, first: FirstStep) -> ControlCommand {
    AdminStep::Begin { since: since_index, invocation: Invocation::default(), first }.into()
}

fn retain(token: u64) -> RetainForBackup {
    RetainForBackup { backup: token, until: Some(token) }
}

fn partial() -> RestoreChange {
    let names = BTreeMap::from([(NAME.to_owned(), SavedWorkloadState::Rows)]);
    RestoreChange::BeginPartial { backup: BACKUP, names, undeployed_after: None }
}

fn restore(change: RestoreChange) -> ControlCommand {
    ControlCommand::Restore(Box::new(change))
}

/// Tries every continuation of up to `depth` accepted entries. Returns the number of entries tried.
fn explore(before: &OperationLog, first_index: u64, depth: usize) -> usize {
    let table = &before.state.admin_operations;
    let holder = table.running().find(|operation| !operation.kind.is_backup());
    let mut tried = 0;
    for (command, step_of) in before.candidates(first_index) {
        let mut after = before.clone();
        let outcome = after.apply(command.clone());
        let operations = &after.state.admin_operations;
        let context = format!("{command:?} after {table:?}");
        let is_unchanged = after.protected() == before.protected() && operations == table;
        assert!(outcome.is_ok() || is_unchanged, "a rejected entry has an effect: {context}");
        let owns_step = |operation: &AdminOperation| {
            step_of.is_some_and(|id| id == operation.id || Some(id) == operation.restore())
        };
        assert!(
            step_of.is_none() || table.running().any(owns_step) || is_unchanged,
            "a stale step: {context}"
        );
        assert!(holder.is_none_or(owns_step) || after.protected() == before.protected(), "a lock: {context}");

        let (backups, locking_operations): (Vec<_>, Vec<_>) =
            operations.running().partition(|running| running.kind.is_backup());
        assert!(locking_operations.len() <= 1, "two locks: {context}");
        let running_restore = after.state.restores.under_way.as_ref().map(|restore| restore.number);
        assert_eq!(
            locking_operations.first().and_then(|operation| operation.restore()),
            running_restore,
            "{context}"
        );
        let last_erasure = after.state.erasures.last(NAME);
        if before.state.level() >= level::STAGED_RESTORES {
            check_rows_survive(&before.state, &after.state, &command, &context);
        }
        assert!(
            backups.iter().all(|backup| backup.id > last_erasure && running_restore.is_none()),
            "a backup: {context}"
        );
        for EndedOperation { operation, ending, .. } in operations.ended() {
            let is_older_client =
                *ending == EndReason::Superseded && operation.invocation.directory.is_none();
            let retains =
                operation.kind.token().is_some_and(|token| after.state.backups.contains_key(&token));
            assert!(is_older_client || !retains, "an ended backup retains messages: {context}");
        }
        tried += 1;
        if depth > 1 && !is_unchanged {
            tried += explore(&after, first_index, depth - 1);
        }
    }
    tried
}

/// Only a deletion or the end of a restore takes a workload's rows away, and an abort puts it back in
/// service.
fn check_rows_survive(before: &ControlState, after: &ControlState, command: &ControlCommand, context: &str) {
    let is_end =
        matches!(command, ControlCommand::Restore(step) if matches!(**step, RestoreChange::End { .. }));
    let is_deletion = matches!(command, ControlCommand::DeleteState(_));
    let (old, new) = (before.erasures.namespace(NAME), after.erasures.namespace(NAME));
    assert!(old == new || is_end || is_deletion, "lost rows: {context}");
    assert!(!after.restores.is_discarded(&after.erasures, &new), "live rows are discarded: {context}");
    let target = before.restores.switch(before.erasures.clone());
    let staged = target.namespace(NAME);
    if staged != old {
        let is_discarded = after.restores.is_discarded(&after.erasures, &staged);
        let is_running = after.restores.staged().is_some();
        assert_eq!(is_discarded, !is_running && staged != new, "staged rows: {context}");
        let was_serving =
            before.workloads.contains_key(NAME) || before.admin_operations.converting().next().is_some();
        assert!(!is_discarded || after.workloads.contains_key(NAME) == was_serving, "an abort: {context}");
    }
}

#[test]
fn invariants_hold_on_all_short_sequences() {
    for level in [legacy::OPERATIONS, legacy::LATE_BACKUP_RENEWALS, level::LEVEL] {
        let log = OperationLog::new(level);
        assert!(explore(&log, log.index + 1, 5) > 5_000);
    }
}

/// Level 10 must apply the entry as 0.1.0 does, and an older client needs its retention at every level.
#[test]
fn renewal_restarts_backup_only_for_older_clusters_and_clients() {
    for (level, directory, restarts) in [
        (legacy::OPERATIONS, Some("backup"), true),
        (legacy::LATE_BACKUP_RENEWALS, None, true),
        (legacy::LATE_BACKUP_RENEWALS, Some("backup"), false),
    ] {
        let mut log = OperationLog::new(level);
        let invocation = Invocation { directory: directory.map(Into::into), ..Invocation::default() };
        let first = FirstStep::Backup(retain(9));
        log.apply(AdminStep::Begin { since: log.index, invocation, first }.into()).unwrap();
        log.apply(ControlCommand::DeleteState(DeleteState { name: NAME.into() })).unwrap();
        log.apply(ControlCommand::RetainForBackup(retain(9))).unwrap();
        assert_eq!(log.state.admin_operations.by_token(9).is_some(), restarts);
        assert_eq!(log.state.messages_retained_until() > 0, restarts);

        // The CLI of 0.1.0 starts its next attempt with the same token.
        log.apply(begin(log.index, FirstStep::Backup(retain(9)))).unwrap();
        assert!(log.state.admin_operations.by_token(9).is_some());
    }
}

#[test]
fn outdated_client_starts_nothing() {
    let convert = || FirstStep::ToObjects(StartConversion { name: NAME.into(), token: 1 });
    let deletion = DeleteState { name: NAME.into() };
    let entries: [&dyn Fn(u64) -> ControlCommand; 3] = [
        &|since_index| begin(since_index, convert()),
        &|since_index| begin(since_index, FirstStep::Restore(partial())),
        &|since_index| AdminStep::DeleteState { since: since_index, deletion: deletion.clone() }.into(),
    ];
    for entry in entries {
        let mut log = OperationLog::new(legacy::OPERATIONS);
        let since_index = log.index;
        log.apply(log.deploy()).unwrap();
        let outdated_error = OperationError::Outdated { subject: NAME.into() };
        assert_eq!(log.apply(entry(since_index)), Err(outdated_error.into()));
        log.apply(entry(log.index)).unwrap();
    }
}

#[test]
fn deletion_predating_restore_end_is_rejected() {
    let mut log = OperationLog::new(legacy::OPERATIONS);
    log.apply(ControlCommand::RemoveWorkload(RemoveWorkload { name: NAME.into() })).unwrap();
    log.apply(restore(partial())).unwrap();
    let since_index = log.index;
    log.apply(restore(RestoreChange::End { restore: since_index })).unwrap();
    let deletion = AdminStep::DeleteState { since: since_index, deletion: DeleteState { name: NAME.into() } };
    assert_eq!(log.apply(deletion.into()), Err(OperationError::Outdated { subject: NAME.into() }.into()));
}

#[test]
fn conversion_keeps_host_and_versions() {
    let mut log = OperationLog::new(legacy::OPERATIONS);
    let with_host = |name: &str, replaces| {
        let mut spec = WorkloadSpec::new(BACKUP);
        spec.hosts = ["shop.example".parse().unwrap()].into();
        ControlCommand::DeployWorkload(DeployWorkload { name: name.into(), spec, replaces })
    };
    log.apply(with_host(NAME, log.index)).unwrap();
    let names = log.state.saved_names();
    log.apply(begin(log.index, FirstStep::ToObjects(StartConversion { name: NAME.into(), token: 1 })))
        .unwrap();
    assert_eq!(log.state.saved_names(), names);
    let rejection = log.apply(with_host("other", 0)).unwrap_err().to_string();
    assert!(rejection.contains("is in use by shop"), "{rejection}");
}

#[test]
fn level_raise_adopts_running_restore() {
    let mut log = OperationLog::new(FormatLevel(9));
    log.apply(restore(partial())).unwrap();
    let id = log.index;
    assert_eq!(*log.state.admin_operations, AdminOperations::default());
    let proven_nodes = log.state.members.keys().copied().collect();
    log.apply(ControlCommand::RaiseLevel(RaiseLevel { level: legacy::OPERATIONS, proven: proven_nodes }))
        .unwrap();
    assert!(log.state.admin_operations.check_unlocked(NAME).is_err());
    log.apply(restore(RestoreChange::End { restore: id })).unwrap();
    assert_eq!(log.state.admin_operations.end_reason(id), Some(EndReason::Completed));
}

#[test]
fn interrupted_backups_do_not_accumulate() {
    let mut log = OperationLog::new(legacy::OPERATIONS);
    let first = log.index + 1;
    for token in 0..=BACKUPS_MAX as u64 {
        log.apply(ControlCommand::RetainForBackup(retain(token))).unwrap();
    }
    assert_eq!(log.state.admin_operations.running().count(), BACKUPS_MAX);
    let expired_error = OperationError::Stale { id: first, ending: Some(EndReason::Expired) };
    assert_eq!(log.apply(AdminStep::Complete { operation: first }.into()), Err(expired_error.into()));
}

#[test]
fn aborted_backup_cannot_be_renewed() {
    let mut log = OperationLog::new(legacy::OPERATIONS);
    log.apply(ControlCommand::RetainForBackup(retain(9))).unwrap();
    log.apply(AdminStep::Abort { operation: log.index }.into()).unwrap();
    assert!(log.apply(ControlCommand::RetainForBackup(retain(9))).is_err());
    assert_eq!(log.state.messages_retained_until(), 0);
}

#[test]
fn superseded_backup_releases_messages() {
    let deletion = ControlCommand::DeleteState(DeleteState { name: NAME.into() });
    for command in [deletion, restore(partial())] {
        let mut log = OperationLog::new(legacy::OPERATIONS);
        let invocation = Invocation { directory: Some("backup".into()), ..Invocation::default() };
        let first = FirstStep::Backup(retain(9));
        log.apply(AdminStep::Begin { since: log.index, invocation, first }.into()).unwrap();
        assert_eq!(log.state.messages_retained_until(), 9);
        log.apply(command).unwrap();
        assert_eq!(log.state.messages_retained_until(), 0);
    }
}
