//! Restores of backups. A restore records its workloads one by one, and they all take effect together when it
//! ends. Nothing is deployed until then, so no call sees partial state.
//!
//! ```text
//! Begin --> Name, as often as there are names --> (rows, through the logs of the shards) --> End
//!   '--> GiveUp, at any time: the state of all these names is deleted
//! ```
//!
//! `BeginPartial` replaces `Begin` and all `Name` steps in a cluster that keeps running. The named workloads
//! accept no calls, and messages to them wait. Their rows go to new namespaces, to which `End` switches, so
//! `GiveUp` returns to the old state. Below level 12, the switch was part of `BeginPartial`.
//!
//! A restore is identified by the index of its first entry. Beginning the same backup again resumes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::placement::KeyPlacement;
use shardloom_protocol::saved::{SavedCanary, SavedVersion, SavedWorkload, SavedWorkloadState};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;

use crate::admin_operations::{EndReason, OperationKind};
use crate::events::Event;
use crate::legacy;
use crate::level::{self, FormatLevel};
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::restores::{Restore, RestoreChange, RestoreError};
use crate::state::ControlState;
use crate::versions::{Canary, VERSIONS_RETAINED_MAX, Workload, WorkloadVersion, check_canary};

impl Operation for RestoreChange {
    fn level(&self) -> FormatLevel {
        let required_level = match self {
            RestoreChange::Name { name, kept: saved, .. } => level::required_by_saved((name, saved)),
            RestoreChange::BeginPartial { names, .. } => {
                names.iter().map(level::required_by_saved).fold(FormatLevel(9), FormatLevel::max)
            }
            _ => FormatLevel(4),
        };
        required_level.max(FormatLevel(4))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        match self {
            RestoreChange::Begin { backup } => state.begin_restore(context, *backup)?,
            RestoreChange::BeginPartial { backup, names, undeployed_after } => {
                if state.check_partial_restore(*backup, names, *undeployed_after)? {
                    let workloads = Some(names.keys().cloned().collect());
                    state.start_operation(context, OperationKind::Restore { backup: *backup, workloads })?;
                    state.begin_partial_restore(context.index, *backup, names);
                }
            }
            RestoreChange::Name { restore, name, kept: saved } => state.record_name(*restore, name, saved)?,
            RestoreChange::End { restore } => state.end_restore(context.index, *restore)?,
            RestoreChange::GiveUp { restore } => state.abort_restore(context.index, *restore)?,
        }
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        matches!(self, RestoreChange::End { .. } | RestoreChange::BeginPartial { .. })
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        match self {
            RestoreChange::Begin { backup } => Some(("start restoring a backup".into(), Some(*backup))),
            RestoreChange::BeginPartial { backup, names, .. } => {
                let names: Vec<&str> = names.keys().map(String::as_str).collect();
                Some((format!("replace the state of {} from a backup", names.join(", ")), Some(*backup)))
            }
            RestoreChange::Name { .. } => None,
            RestoreChange::End { .. } => plain_summary("finish restoring a backup"),
            RestoreChange::GiveUp { .. } => plain_summary("abort the restore"),
        }
    }
}

impl ControlState {
    fn begin_restore(&mut self, context: &ApplyContext, backup: Digest) -> Result<(), ControlRejection> {
        if self.restores.is_partial() {
            return Err(self.restore_conflict_error());
        }
        if let Some(name) = self.workloads.keys().next() {
            return Err(RestoreError::Deployed { name: name.clone() }.into());
        }
        match &self.restores.under_way {
            Some(under_way) if under_way.backup == backup => Ok(()),
            Some(_) => Err(self.restore_conflict_error()),
            None => {
                self.start_operation(context, OperationKind::Restore { backup, workloads: None })?;
                self.supersede_backups(context.index);
                let restore = Restore { number: context.index, backup, names: BTreeMap::new() };
                Arc::make_mut(&mut self.restores).under_way = Some(restore);
                Ok(())
            }
        }
    }

    pub(super) fn abort_restore(&mut self, index: u64, restore: u64) -> Result<(), ControlRejection> {
        self.restores.running(restore)?;
        if self.restores.staged().is_some() {
            self.discard_staged_restore();
            return self.abort_staged_operation(index);
        }
        let secrets = self.restores.is_partial().then(|| self.secrets.clone());
        let aborted_restore = Arc::make_mut(&mut self.restores).under_way.take();
        // There was no state when the restore began, so all existing state came from it.
        for name in aborted_restore.into_iter().flat_map(|restore| restore.names.into_keys()) {
            self.delete_state(index, &name);
        }
        // The secrets did not come from the backup, and the next attempt needs them.
        if let Some(secrets) = secrets {
            self.secrets = secrets;
        }
        self.end_restore_operation(index, restore, EndReason::Aborted);
        Ok(())
    }

    fn record_name(
        &mut self,
        restore: u64,
        name: &str,
        saved_name: &SavedWorkloadState,
    ) -> Result<(), ControlRejection> {
        self.check_restorable(name, saved_name, &self.restores.running(restore)?.names)?;
        if self.restores.is_partial() {
            return Err(RestoreError::Another.into());
        }
        if let Some(under_way) = &mut Arc::make_mut(&mut self.restores).under_way {
            under_way.names.insert(name.to_owned(), saved_name.clone());
        }
        Ok(())
    }

    /// Checks that a workload can be restored together with `other_names`.
    pub(super) fn check_restorable(
        &self,
        name: &str,
        saved_name: &SavedWorkloadState,
        other_names: &BTreeMap<String, SavedWorkloadState>,
    ) -> Result<(), ControlRejection> {
        let layout = saved_name.layout();
        let placement = KeyPlacement { layout, key_from: None, state_scope: StateScope::Object };
        placement.check_pools(name, &self.pools).map_err(|reason| ControlRejection::Version { reason })?;
        if let SavedWorkloadState::Deployed(workload) = saved_name {
            if !is_consistent(name, workload, self.pools.shard_count()) {
                return Err(RestoreError::Malformed { name: name.to_owned() }.into());
            }
            if !workload.require_labels.is_empty() {
                let mut exclusions = self.exclusions.clone();
                for (other, saved_name) in other_names {
                    if let SavedWorkloadState::Deployed(other_workload) = saved_name {
                        exclusions.set_required_labels(other, other_workload.require_labels.clone());
                    }
                }
                self.check_required_labels(&exclusions, name, layout.pools, &workload.require_labels)?;
            }
        }
        Ok(())
    }

    fn end_restore(&mut self, index: u64, restore: u64) -> Result<(), ControlRejection> {
        if self.restores.ended.is_some_and(|(restore_id, _)| restore_id == restore)
            || self.restores.partial.ended == restore && restore > 0
        {
            return Ok(());
        }
        let running_restore = self.restores.running(restore)?.clone();
        if self.restores.staged().is_some() {
            self.switch_namespaces(&running_restore);
        }
        let Restore { backup, names, .. } = running_restore;
        if self.level() >= legacy::STATES_PAUSE {
            self.paused.extend(names.keys().cloned());
        }
        let mut workloads = Vec::new();
        for (name, saved_name) in names {
            let saved_name = self.with_deployed_versions(&name, saved_name);
            if self.workloads.contains_key(&name) {
                self.undeploy(index, &name)?;
                self.clear_undeployed_placement(&name);
            }
            let newest = self.retired.get(&name).copied().unwrap_or(0);
            let (scope, mut rules) = (saved_name.remaining_scope(), saved_name.remaining_rules());
            let layout = saved_name.layout().to_layout();
            match saved_name {
                SavedWorkloadState::Deployed(saved_name) => {
                    let labels = saved_name.require_labels.clone();
                    let Some(mut workload) = workload_from_saved(index, saved_name) else {
                        return Err(RestoreError::Malformed { name }.into());
                    };
                    workload.newest = workload.newest.max(newest);
                    workloads.push((name, workload, labels));
                }
                SavedWorkloadState::Undeployed(remains)
                | SavedWorkloadState::ObjectsLeft(remains)
                | SavedWorkloadState::Protected { remains, .. } => {
                    rules.keep(&self.lasting_rules(&name));
                    self.leave_rules(&name, rules);
                    if scope == StateScope::Object {
                        self.objects_left.insert(name.clone());
                    }
                    self.leave_layout(&name, layout);
                    if let Some(key_from) = remains.key_from {
                        self.keys_left_by.insert(name.clone(), key_from);
                    }
                    self.retired.insert(name, remains.newest.max(newest));
                }
                SavedWorkloadState::Rows => {}
            }
        }
        let count = workloads.len() as u32;
        for (name, workload, labels) in workloads {
            if self.level() >= FormatLevel(6) {
                // The timers may still run in the cluster that was backed up. A copy must not repeat the
                // original's work.
                self.paused.insert(name.clone());
            }
            self.reinstate(name, workload, labels);
        }
        let restores = Arc::make_mut(&mut self.restores);
        match restores.is_partial() {
            true => restores.partial.ended = restore,
            false => restores.ended = Some((restore, backup)),
        }
        (restores.under_way, restores.staging.is_active) = (None, false);
        self.end_restore_operation(index, restore, EndReason::Completed);
        self.record_event(index, Event::BackupRestored { backup, workloads: count });
        Ok(())
    }
}

/// Rebuilds a saved workload as if the entry `index` had deployed it. Returns `None` if a running version is
/// missing.
pub(super) fn workload_from_saved(index: u64, saved: SavedWorkload) -> Option<Workload> {
    let version = |saved: SavedVersion| {
        let SavedVersion { version, before, spec } = saved;
        (version, Arc::new(WorkloadVersion { version, deployed: index, before, spec }))
    };
    let mut other_versions: BTreeMap<u64, Arc<WorkloadVersion>> =
        saved.versions.into_iter().map(version).collect();
    let current = other_versions.remove(&saved.current)?;
    let canary = match saved.canary {
        None => None,
        Some(SavedCanary { version, share, shards }) => {
            Some(Canary { tried: other_versions.remove(&version)?, share, shards })
        }
    };
    Some(Workload {
        current,
        since: index,
        activation: index,
        newest: saved.newest,
        canary,
        others: other_versions,
    })
}

/// Returns whether a saved workload could have come from a valid control log with `shard_count` shards.
fn is_consistent(name: &str, saved_workload: &SavedWorkload, shard_count: u32) -> bool {
    let is_ascending = saved_workload.versions.windows(2).all(|pair| pair[0].version < pair[1].version);
    let none_newer = saved_workload.versions.last().is_some_and(|last| last.version <= saved_workload.newest);
    let Some(current) = saved_workload.version(saved_workload.current) else { return false };
    let canary_fits = saved_workload.canary.as_ref().is_none_or(|canary| {
        let on_shards = canary.shards.windows(2).all(|pair| pair[0] < pair[1])
            && canary.shards.last().is_some_and(|last| *last < ShardId(shard_count));
        let candidate =
            saved_workload.version(canary.version).filter(|candidate| candidate.version != current.version);
        on_shards
            && candidate.is_some_and(|candidate| check_canary(name, &current.spec, &candidate.spec).is_ok())
    });
    saved_workload.versions.len() <= VERSIONS_RETAINED_MAX && is_ascending && none_newer && canary_fits
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::saved::UndeployedWorkload;
    use shardloom_protocol::workload::WorkloadSpec;
    use shardloom_sharding::ids::Term;

    use super::*;
    use crate::author::Author;
    use crate::command::ControlCommand;
    use crate::exclusions::LabelsError;
    use crate::operations::*;
    use crate::versions::VersionChange;

    const BACKUP: Digest = Digest([7; 32]);

    /// The control state, and the index of its last entry.
    struct RestoreFixture(Option<ControlState>, u64);

    impl RestoreFixture {
        fn new() -> RestoreFixture {
            let mut cluster = RestoreFixture(None, 0);
            cluster.apply(ControlCommand::Found(Box::new(BootstrapConfig::example()))).unwrap();
            if let Some(state) = &mut cluster.0 {
                state.level = FormatLevel(4);
            }
            cluster
        }

        fn apply(&mut self, command: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
            self.1 += 1;
            ControlState::apply(&mut self.0, self.1, Term(1), command.by(Author::Token("ci".into()))).0
        }

        fn restore(&mut self, change: RestoreChange) -> Result<ControlOutcome, ControlRejection> {
            self.apply(ControlCommand::Restore(Box::new(change)))
        }

        /// Begins a restore, and records all workloads of another cluster.
        fn begin_with_names(&mut self, names: BTreeMap<String, SavedWorkloadState>) -> u64 {
            self.restore(RestoreChange::Begin { backup: BACKUP }).unwrap();
            let restore = self.state().restores.under_way.as_ref().unwrap().number;
            for (name, saved) in names {
                self.restore(RestoreChange::Name { restore, name, kept: saved }).unwrap();
            }
            restore
        }

        fn deploy(
            &mut self,
            name: &str,
            component: u8,
            function: Option<Digest>,
        ) -> Result<ControlOutcome, ControlRejection> {
            let replaced_activation =
                self.state().workloads.get(name).map_or(0, |workload| workload.activation);
            let spec = spec(component, function);
            self.apply(ControlCommand::DeployWorkload(DeployWorkload {
                name: name.into(),
                spec,
                replaces: replaced_activation,
            }))
        }

        fn state(&self) -> &ControlState {
            self.0.as_ref().unwrap()
        }
    }

    fn spec(component: u8, shard_function: Option<Digest>) -> WorkloadSpec {
        WorkloadSpec { shard_function, ..WorkloadSpec::new(Digest([component; 32])) }
    }

    /// Returns a cluster with one undeployed workload, and one workload with three versions, the last of
    /// which is a canary.
    fn original() -> RestoreFixture {
        let mut cluster = RestoreFixture::new();
        cluster.deploy("w", 1, None).unwrap();
        cluster.deploy("w", 2, None).unwrap();
        let change = VersionChange::Canary { spec: Box::new(spec(3, None)), share: "50%".parse().unwrap() };
        cluster
            .apply(ControlCommand::ChangeVersion(ChangeVersion { name: "w".into(), base: 3, change }))
            .unwrap();
        cluster.deploy("gone", 4, Some(Digest([9; 32]))).unwrap();
        cluster.apply(ControlCommand::RemoveWorkload(RemoveWorkload { name: "gone".into() })).unwrap();
        cluster
    }

    #[test]
    fn restore_recreates_workloads_atomically() {
        let names = original().state().saved_names();
        let mut cluster = RestoreFixture::new();
        let restore = cluster.begin_with_names(names.clone());
        assert!(cluster.state().workloads.is_empty() && cluster.state().left_by.is_empty());
        cluster.restore(RestoreChange::End { restore }).unwrap();
        let state = cluster.state();
        assert_eq!(state.saved_names(), names);
        let workload = &state.workloads["w"];
        assert_eq!((workload.activation, workload.current.version), (cluster.1, 2));
        assert_eq!(workload.canary.as_ref().map(|canary| canary.tried.version), Some(3));
        let events = state.events.after(cluster.1 - 1, 9).events;
        assert_eq!(events, [(cluster.1, Event::BackupRestored { backup: BACKUP, workloads: 1 })]);
        // A client that lost the reply retries. A deploy continues the version numbers of the backup.
        cluster.restore(RestoreChange::End { restore }).unwrap();
        assert_eq!(cluster.deploy("gone", 4, None), Ok(ControlOutcome::Deployed { version: 2 }));
    }

    /// Returns a cluster with four versions of `w`, and the workload `other`.
    fn two_workloads() -> RestoreFixture {
        let mut cluster = RestoreFixture::new();
        cluster.0.as_mut().unwrap().level = FormatLevel(9);
        for (name, component) in [("w", 5), ("w", 6), ("w", 7), ("w", 8), ("other", 9)] {
            cluster.deploy(name, component, None).unwrap();
        }
        cluster
    }

    fn begin_restore_of_w(saved_name: SavedWorkloadState, undeployed_after: Option<u64>) -> RestoreChange {
        RestoreChange::BeginPartial {
            backup: BACKUP,
            names: [("w".into(), saved_name)].into(),
            undeployed_after,
        }
    }

    /// Returns the same cluster after a restore of only `w` has begun.
    fn partial(saved_name: SavedWorkloadState) -> (RestoreFixture, u64) {
        let (mut cluster, begin) = (two_workloads(), begin_restore_of_w(saved_name, None));
        cluster.restore(begin.clone()).unwrap();
        let restore = cluster.1;
        cluster.restore(begin).unwrap();
        let erasures = &cluster.state().erasures;
        assert_eq!(
            [erasures.last("w"), erasures.last("other")],
            [restore, 0],
            "once, though it was begun twice"
        );
        (cluster, restore)
    }

    #[test]
    fn partial_restore_leaves_others_running() {
        let (mut cluster, restore) = partial(original().state().saved_names().remove("w").unwrap());
        let in_progress_error = Err(ControlRejection::Restore(RestoreError::UnderWay));
        assert_eq!(cluster.deploy("w", 1, None), in_progress_error);
        assert_eq!(
            cluster.apply(ControlCommand::SetPaused(SetPaused { name: "w".into(), paused: false })),
            in_progress_error
        );
        cluster.deploy("other", 1, None).unwrap();
        let full_restore = cluster.restore(RestoreChange::Begin { backup: BACKUP });
        assert_eq!(full_restore, Err(ControlRejection::Restore(RestoreError::Another)));
        for _ in 0..2 {
            cluster.restore(RestoreChange::End { restore }).unwrap();
        }
        let state = cluster.state();
        assert_eq!((state.workloads["w"].current.version, state.workloads["w"].newest), (2, 4));
        assert_eq!(state.paused, ["w".to_owned()].into());
        let last = ["w", "other"].map(|name| state.restores.last_for_workload(name));
        assert_eq!(last, [Some((restore, BACKUP)), None]);
    }

    #[test]
    fn state_only_restore_requires_same_placement() {
        let undeployed_name = |shard_function| {
            SavedWorkloadState::Undeployed(UndeployedWorkload { newest: 1, shard_function, key_from: None })
        };
        let (mut cluster, restore) = partial(undeployed_name(None));
        cluster.restore(RestoreChange::End { restore }).unwrap();
        assert_eq!(cluster.state().workloads["w"].current.version, 4);
        let rejection =
            two_workloads().restore(begin_restore_of_w(undeployed_name(Some(Digest([3; 32]))), None));
        assert_eq!(rejection, Err(RestoreError::Elsewhere { name: "w".into() }.into()));
    }

    #[test]
    fn restore_rejected_after_redeploy() {
        let mut cluster = two_workloads();
        let redeployed_error = Err(RestoreError::DeployedSince { name: "w".into() }.into());
        assert_eq!(cluster.restore(begin_restore_of_w(SavedWorkloadState::Rows, Some(4))), redeployed_error);
        cluster.0.as_mut().unwrap().undeploy(cluster.1, "w").unwrap();
        assert_eq!(cluster.restore(begin_restore_of_w(SavedWorkloadState::Rows, Some(3))), redeployed_error);
        cluster.restore(begin_restore_of_w(SavedWorkloadState::Rows, Some(4))).unwrap();
    }

    #[test]
    fn restore_blocks_deploys() {
        let mut cluster = RestoreFixture::new();
        let restore = cluster.begin_with_names(original().state().saved_names());
        let rejection = cluster.deploy("x", 1, None);
        assert_eq!(rejection, Err(ControlRejection::Restore(RestoreError::UnderWay)));
        let second_restore = cluster.restore(RestoreChange::Begin { backup: Digest([8; 32]) });
        assert_eq!(second_restore, Err(ControlRejection::Restore(RestoreError::Another)));
        cluster.restore(RestoreChange::Begin { backup: BACKUP }).unwrap();
        assert_eq!(cluster.state().restores.running(restore).unwrap().names.len(), 2, "resumed");
        let delete = |name: &str| ControlCommand::DeleteState(DeleteState { name: name.into() });
        let rejection = cluster.apply(delete("w"));
        assert_eq!(rejection, Err(ControlRejection::Restore(RestoreError::Comes { name: "w".into() })));
        cluster.apply(delete("another")).unwrap();
        cluster.restore(RestoreChange::GiveUp { restore }).unwrap();
        assert_eq!(cluster.state().erasures.last("w"), cluster.1, "what has come of it is nobody's");
        let end_result = cluster.restore(RestoreChange::End { restore });
        assert_eq!(end_result, Err(ControlRejection::Restore(RestoreError::Over)));
        cluster.deploy("x", 1, None).unwrap();
        let rejection = cluster.restore(RestoreChange::Begin { backup: BACKUP });
        assert_eq!(rejection, Err(ControlRejection::Restore(RestoreError::Deployed { name: "x".into() })));
    }

    #[test]
    fn invalid_backup_is_rejected_early() {
        let names = original().state().saved_names();
        let mut cluster = RestoreFixture::new();
        let restore = cluster.begin_with_names(BTreeMap::new());
        let mut rejection = |change: fn(&mut SavedWorkload)| {
            let SavedWorkloadState::Deployed(mut saved) = names["w"].clone() else { panic!("w is deployed") };
            change(&mut saved);
            let (name, saved) = ("w".to_owned(), SavedWorkloadState::Deployed(saved));
            cluster.restore(RestoreChange::Name { restore, name, kept: saved }).unwrap_err()
        };
        let malformed_error = ControlRejection::Restore(RestoreError::Malformed { name: "w".into() });
        assert_eq!(rejection(|saved| saved.current = 9), malformed_error);
        assert_eq!(rejection(|saved| saved.newest = 1), malformed_error);
        assert_eq!(rejection(|saved| saved.versions.swap(0, 1)), malformed_error);
        assert_eq!(
            rejection(|saved| saved.canary.as_mut().unwrap().shards.push(ShardId(4))),
            malformed_error
        );
        assert_eq!(rejection(|saved| saved.canary.as_mut().unwrap().version = 2), malformed_error);
        let nobody = rejection(|saved| drop(saved.require_labels.insert("disk".into(), "nvme".into())));
        assert!(matches!(nobody, ControlRejection::Labels(LabelsError::Nobody { .. })), "{nobody}");
    }
}
