//! Restores of backups. What a restore brings back is noted name by name, and takes effect all at once at its
//! end: until then nothing is deployed, so that no call sees half a state.
//!
//! ```text
//! Begin --> Name, as often as there are names --> (rows, through the logs of the shards) --> End
//!   '--> GiveUp, at any time: the state of all these names is deleted
//! ```
//!
//! `BeginPartial` stands for `Begin` and all its names, in a cluster that goes on. It deletes what these names keep. Those of
//! them that are deployed stay so, without calls: others can still send them messages, which wait for the end.
//!
//! A restore is named by the index of its first entry. Whoever begins the same backup again goes on with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::kept::{KeptCanary, KeptName, KeptVersion, KeptWorkload};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;

use crate::admin_operations::{Ending, OperationKind};
use crate::events::Event;
use crate::level::{self, Level};
use crate::operation::{About, Entry, Operation, said};
use crate::outcome::{Outcome, Refused};
use crate::restores::{Restore, RestoreChange, RestoreRefused};
use crate::state::ControlState;
use crate::versions::{Canary, VERSIONS_KEPT, Workload, WorkloadVersion, can_be_canary};
use crate::workloads::STATES_PAUSE_SINCE;

/// A step of the restore of a backup.
impl Operation for RestoreChange {
    fn level(&self) -> Level {
        let needs = match self {
            RestoreChange::Name { kept, .. } => level::of_kept(kept),
            RestoreChange::BeginPartial { names, .. } => {
                names.values().map(level::of_kept).fold(Level(9), Level::max)
            }
            _ => Level(4),
        };
        needs.max(Level(4))
    }

    fn apply(&self, state: &mut ControlState, entry: &mut Entry) -> Result<Outcome, Refused> {
        match self {
            RestoreChange::Begin { backup } => state.begin_restore(entry, *backup)?,
            RestoreChange::BeginPartial { backup, names, undeployed_after } => {
                if state.check_partial_restore(*backup, names, *undeployed_after)? {
                    let workloads = Some(names.keys().cloned().collect());
                    state.start_operation(entry, OperationKind::Restore { backup: *backup, workloads })?;
                    state.begin_partial_restore(entry.index, *backup, names);
                }
            }
            RestoreChange::Name { restore, name, kept } => state.note_name(*restore, name, kept)?,
            RestoreChange::End { restore } => state.end_restore(entry.index, *restore)?,
            RestoreChange::GiveUp { restore } => state.give_up_restore(entry.index, *restore)?,
        }
        Ok(Outcome::Done)
    }

    fn changes_access(&self) -> bool {
        matches!(self, RestoreChange::End { .. } | RestoreChange::BeginPartial { .. })
    }

    fn about(&self) -> Option<About> {
        match self {
            RestoreChange::Begin { backup } => Some(("start restoring a backup".into(), Some(*backup))),
            RestoreChange::BeginPartial { backup, names, .. } => {
                let names: Vec<&str> = names.keys().map(String::as_str).collect();
                Some((format!("replace the state of {} from a backup", names.join(", ")), Some(*backup)))
            }
            RestoreChange::Name { .. } => None,
            RestoreChange::End { .. } => said("finish restoring a backup"),
            RestoreChange::GiveUp { .. } => said("abort the restore"),
        }
    }
}

impl ControlState {
    fn begin_restore(&mut self, entry: &Entry, backup: Digest) -> Result<(), Refused> {
        if self.level_4.restores.is_partial() {
            return Err(self.another_restore());
        }
        if let Some(name) = self.workloads.keys().next() {
            return Err(RestoreRefused::Deployed { name: name.clone() }.into());
        }
        match &self.level_4.restores.under_way {
            Some(under_way) if under_way.backup == backup => Ok(()),
            Some(_) => Err(self.another_restore()),
            None => {
                self.start_operation(entry, OperationKind::Restore { backup, workloads: None })?;
                self.supersede_backups(entry.index);
                let begun = Restore { number: entry.index, backup, names: BTreeMap::new() };
                Arc::make_mut(&mut self.level_4.restores).under_way = Some(begun);
                Ok(())
            }
        }
    }

    pub(super) fn give_up_restore(&mut self, index: u64, restore: u64) -> Result<(), Refused> {
        self.level_4.restores.of(restore)?;
        let secrets = self.level_4.restores.is_partial().then(|| self.level_8.secrets.clone());
        let given_up = Arc::make_mut(&mut self.level_4.restores).under_way.take();
        // There was no state when it began, so all that there is has come with it.
        for name in given_up.into_iter().flat_map(|restore| restore.names.into_keys()) {
            self.delete_state(index, &name);
        }
        // They have not come with it, and the next try needs them.
        if let Some(secrets) = secrets {
            self.level_8.secrets = secrets;
        }
        self.end_restore_operation(index, restore, Ending::Aborted);
        Ok(())
    }

    fn note_name(&mut self, restore: u64, name: &str, kept: &KeptName) -> Result<(), Refused> {
        self.check_name(name, kept, &self.level_4.restores.of(restore)?.names)?;
        if self.level_4.restores.is_partial() {
            return Err(RestoreRefused::Another.into());
        }
        if let Some(under_way) = &mut Arc::make_mut(&mut self.level_4.restores).under_way {
            under_way.names.insert(name.to_owned(), kept.clone());
        }
        Ok(())
    }

    /// Whether a name could come back beside these others.
    pub(super) fn check_name(
        &self,
        name: &str,
        kept: &KeptName,
        others: &BTreeMap<String, KeptName>,
    ) -> Result<(), Refused> {
        if let KeptName::Deployed(workload) = kept {
            if !fits(name, workload, self.founding.shard_count) {
                return Err(RestoreRefused::Malformed { name: name.to_owned() }.into());
            }
            if !workload.require_labels.is_empty() {
                let mut then = self.later.exclusions.clone();
                for (other, kept) in others {
                    if let KeptName::Deployed(other_workload) = kept {
                        then.require(other, other_workload.require_labels.clone());
                    }
                }
                then.check(name, &workload.require_labels, &self.members)?;
            }
        }
        Ok(())
    }

    fn end_restore(&mut self, index: u64, restore: u64) -> Result<(), Refused> {
        if self.level_4.restores.ended.is_some_and(|(ended, _)| ended == restore)
            || self.level_4.restores.partial.ended == restore && restore > 0
        {
            return Ok(());
        }
        let Restore { backup, names, .. } = self.level_4.restores.of(restore)?.clone();
        if self.level() >= STATES_PAUSE_SINCE {
            self.level_6.paused.extend(names.keys().cloned());
        }
        let mut workloads = Vec::new();
        for (name, kept) in names {
            let kept = self.with_what_runs(&name, kept);
            if self.workloads.contains_key(&name) {
                self.undeploy(index, &name)?;
                self.forget_left(&name);
            }
            let newest = self.retired.get(&name).copied().unwrap_or(0);
            let scope = kept.scope_left();
            match kept {
                KeptName::Deployed(kept) => {
                    let labels = kept.require_labels.clone();
                    let Some(mut workload) = begin_again(index, kept) else {
                        return Err(RestoreRefused::Malformed { name }.into());
                    };
                    workload.newest = workload.newest.max(newest);
                    workloads.push((name, workload, labels));
                }
                KeptName::Undeployed(left) | KeptName::ObjectsLeft(left) => {
                    if scope == StateScope::Object {
                        self.level_5.objects_left.insert(name.clone());
                    }
                    self.left_by.insert(name.clone(), left.shard_function);
                    if let Some(key_from) = left.key_from {
                        self.level_3.keys_left_by.insert(name.clone(), key_from);
                    }
                    self.retired.insert(name, left.newest.max(newest));
                }
                KeptName::Rows => {}
            }
        }
        let count = workloads.len() as u32;
        for (name, workload, labels) in workloads {
            self.later.exclusions.require(&name, labels);
            self.forget_left(&name);
            self.retired.remove(&name);
            if self.level() >= Level(6) {
                // Where the backup was made, its timers may go on: a copy must not do again what the original does.
                self.level_6.paused.insert(name.clone());
            }
            self.workloads.insert(name, workload);
        }
        let restores = Arc::make_mut(&mut self.level_4.restores);
        match restores.is_partial() {
            true => restores.partial.ended = restore,
            false => restores.ended = Some((restore, backup)),
        }
        restores.under_way = None;
        self.end_restore_operation(index, restore, Ending::Completed);
        self.tell(index, Event::BackupRestored { backup, workloads: count });
        Ok(())
    }
}

/// The workload as it was, deployed by this entry; none if a version that runs is missing.
pub(super) fn begin_again(index: u64, kept: KeptWorkload) -> Option<Workload> {
    let version = |kept: KeptVersion| {
        let KeptVersion { version, before, spec } = kept;
        (version, Arc::new(WorkloadVersion { version, deployed: index, before, spec }))
    };
    let mut others: BTreeMap<u64, Arc<WorkloadVersion>> = kept.versions.into_iter().map(version).collect();
    let current = others.remove(&kept.current)?;
    let canary = match kept.canary {
        None => None,
        Some(KeptCanary { version, share, shards }) => {
            Some(Canary { tried: others.remove(&version)?, share, shards })
        }
    };
    Some(Workload { current, since: index, activation: index, newest: kept.newest, canary, others })
}

/// Whether the workload could have stood so in a control log, with so many shards.
fn fits(name: &str, kept: &KeptWorkload, shard_count: u32) -> bool {
    let ascending = kept.versions.windows(2).all(|pair| pair[0].version < pair[1].version);
    let none_newer = kept.versions.last().is_some_and(|last| last.version <= kept.newest);
    let Some(current) = kept.version(kept.current) else { return false };
    let canary_fits = kept.canary.as_ref().is_none_or(|canary| {
        let on_shards = canary.shards.windows(2).all(|pair| pair[0] < pair[1])
            && canary.shards.last().is_some_and(|last| *last < ShardId(shard_count));
        let tried = kept.version(canary.version).filter(|tried| tried.version != current.version);
        on_shards && tried.is_some_and(|tried| can_be_canary(name, &current.spec, &tried.spec).is_ok())
    });
    kept.versions.len() <= VERSIONS_KEPT && ascending && none_newer && canary_fits
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::kept::LeftName;
    use shardloom_protocol::workload::WorkloadSpec;
    use shardloom_sharding::ids::Term;

    use super::*;
    use crate::author::Author;
    use crate::command::ControlCommand;
    use crate::exclusions::LabelsRefused;
    use crate::operations::*;
    use crate::versions::VersionChange;

    const BACKUP: Digest = Digest([7; 32]);

    /// A cluster, and the index of its last entry.
    struct Cluster(Option<ControlState>, u64);

    impl Cluster {
        fn new() -> Cluster {
            let mut cluster = Cluster(None, 0);
            cluster.apply(ControlCommand::Found(Box::new(Founding::example()))).unwrap();
            if let Some(state) = &mut cluster.0 {
                state.later.level = Level(4);
            }
            cluster
        }

        fn apply(&mut self, command: ControlCommand) -> Result<Outcome, Refused> {
            self.1 += 1;
            ControlState::apply(&mut self.0, self.1, Term(1), command.by(Author::Token("ci".into()))).0
        }

        fn restore(&mut self, change: RestoreChange) -> Result<Outcome, Refused> {
            self.apply(ControlCommand::Restore(Box::new(change)))
        }

        /// Notes all names of another cluster.
        fn note(&mut self, names: BTreeMap<String, KeptName>) -> u64 {
            self.restore(RestoreChange::Begin { backup: BACKUP }).unwrap();
            let restore = self.state().level_4.restores.under_way.as_ref().unwrap().number;
            for (name, kept) in names {
                self.restore(RestoreChange::Name { restore, name, kept }).unwrap();
            }
            restore
        }

        fn deploy(
            &mut self,
            name: &str,
            component: u8,
            function: Option<Digest>,
        ) -> Result<Outcome, Refused> {
            let replaces = self.state().workloads.get(name).map_or(0, |workload| workload.activation);
            let spec = spec(component, function);
            self.apply(ControlCommand::DeployWorkload(DeployWorkload { name: name.into(), spec, replaces }))
        }

        fn state(&self) -> &ControlState {
            self.0.as_ref().unwrap()
        }
    }

    fn spec(component: u8, shard_function: Option<Digest>) -> WorkloadSpec {
        WorkloadSpec { shard_function, ..WorkloadSpec::of(Digest([component; 32])) }
    }

    /// With a workload of three versions, the last a canary, and one that was undeployed.
    fn original() -> Cluster {
        let mut cluster = Cluster::new();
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
    fn all_that_is_known_of_names_comes_back_with_one_entry_and_is_the_same() {
        let names = original().state().kept_names();
        let mut cluster = Cluster::new();
        let restore = cluster.note(names.clone());
        assert!(cluster.state().workloads.is_empty() && cluster.state().left_by.is_empty());
        cluster.restore(RestoreChange::End { restore }).unwrap();
        let state = cluster.state();
        assert_eq!(state.kept_names(), names);
        let workload = &state.workloads["w"];
        assert_eq!((workload.activation, workload.current.version), (cluster.1, 2));
        assert_eq!(workload.canary.as_ref().map(|canary| canary.tried.version), Some(3));
        let told = state.events.after(cluster.1 - 1, 9).events;
        assert_eq!(told, [(cluster.1, Event::BackupRestored { backup: BACKUP, workloads: 1 })]);
        // Who has lost the answer asks again; a deploy counts on where the backup was.
        cluster.restore(RestoreChange::End { restore }).unwrap();
        assert_eq!(cluster.deploy("gone", 4, None), Ok(Outcome::Deployed { version: 2 }));
    }

    /// One with four versions of `w`, and `other`.
    fn of_two() -> Cluster {
        let mut cluster = Cluster::new();
        cluster.0.as_mut().unwrap().later.level = Level(9);
        for (name, component) in [("w", 5), ("w", 6), ("w", 7), ("w", 8), ("other", 9)] {
            cluster.deploy(name, component, None).unwrap();
        }
        cluster
    }

    fn of_w(kept: KeptName, undeployed_after: Option<u64>) -> RestoreChange {
        RestoreChange::BeginPartial { backup: BACKUP, names: [("w".into(), kept)].into(), undeployed_after }
    }

    /// The same, once a restore of `w` alone has begun.
    fn partial(kept: KeptName) -> (Cluster, u64) {
        let (mut cluster, begin) = (of_two(), of_w(kept, None));
        cluster.restore(begin.clone()).unwrap();
        let restore = cluster.1;
        cluster.restore(begin).unwrap();
        let erasures = &cluster.state().level_3.erasures;
        assert_eq!(
            [erasures.last("w"), erasures.last("other")],
            [restore, 0],
            "once, though it was begun twice"
        );
        (cluster, restore)
    }

    #[test]
    fn one_name_comes_back_while_others_go_on() {
        let (mut cluster, restore) = partial(original().state().kept_names().remove("w").unwrap());
        let waits = Err(Refused::Restore(RestoreRefused::UnderWay));
        assert_eq!(cluster.deploy("w", 1, None), waits);
        assert_eq!(
            cluster.apply(ControlCommand::SetPaused(SetPaused { name: "w".into(), paused: false })),
            waits
        );
        cluster.deploy("other", 1, None).unwrap();
        let whole = cluster.restore(RestoreChange::Begin { backup: BACKUP });
        assert_eq!(whole, Err(Refused::Restore(RestoreRefused::Another)));
        for _ in 0..2 {
            cluster.restore(RestoreChange::End { restore }).unwrap();
        }
        let state = cluster.state();
        assert_eq!((state.workloads["w"].current.version, state.workloads["w"].newest), (2, 4));
        assert_eq!(state.level_6.paused, ["w".to_owned()].into());
        let last = ["w", "other"].map(|name| state.level_4.restores.last_of(name));
        assert_eq!(last, [Some((restore, BACKUP)), None]);
    }

    #[test]
    fn what_is_deployed_goes_on_over_a_state_alone_if_it_finds_it() {
        let left =
            |shard_function| KeptName::Undeployed(LeftName { newest: 1, shard_function, key_from: None });
        let (mut cluster, restore) = partial(left(None));
        cluster.restore(RestoreChange::End { restore }).unwrap();
        assert_eq!(cluster.state().workloads["w"].current.version, 4);
        let refused = of_two().restore(of_w(left(Some(Digest([3; 32]))), None));
        assert_eq!(refused, Err(RestoreRefused::Elsewhere { name: "w".into() }.into()));
    }

    #[test]
    fn a_state_that_may_have_changed_since_its_undeploy_is_not_replaced() {
        let mut cluster = of_two();
        let since = Err(RestoreRefused::DeployedSince { name: "w".into() }.into());
        assert_eq!(cluster.restore(of_w(KeptName::Rows, Some(4))), since);
        cluster.0.as_mut().unwrap().undeploy(cluster.1, "w").unwrap();
        assert_eq!(cluster.restore(of_w(KeptName::Rows, Some(3))), since);
        cluster.restore(of_w(KeptName::Rows, Some(4))).unwrap();
    }

    #[test]
    fn nothing_is_deployed_while_a_backup_is_restored() {
        let mut cluster = Cluster::new();
        let restore = cluster.note(original().state().kept_names());
        let refused = cluster.deploy("x", 1, None);
        assert_eq!(refused, Err(Refused::Restore(RestoreRefused::UnderWay)));
        let other = cluster.restore(RestoreChange::Begin { backup: Digest([8; 32]) });
        assert_eq!(other, Err(Refused::Restore(RestoreRefused::Another)));
        cluster.restore(RestoreChange::Begin { backup: BACKUP }).unwrap();
        assert_eq!(cluster.state().level_4.restores.of(restore).unwrap().names.len(), 2, "it goes on");
        let delete = |name: &str| ControlCommand::DeleteState(DeleteState { name: name.into() });
        let refused = cluster.apply(delete("w"));
        assert_eq!(refused, Err(Refused::Restore(RestoreRefused::Comes { name: "w".into() })));
        cluster.apply(delete("another")).unwrap();
        cluster.restore(RestoreChange::GiveUp { restore }).unwrap();
        assert_eq!(cluster.state().level_3.erasures.last("w"), cluster.1, "what has come of it is nobody's");
        let over = cluster.restore(RestoreChange::End { restore });
        assert_eq!(over, Err(Refused::Restore(RestoreRefused::Over)));
        cluster.deploy("x", 1, None).unwrap();
        let refused = cluster.restore(RestoreChange::Begin { backup: BACKUP });
        assert_eq!(refused, Err(Refused::Restore(RestoreRefused::Deployed { name: "x".into() })));
    }

    #[test]
    fn a_backup_that_contradicts_itself_or_asks_for_labels_that_nobody_has_is_refused_before_its_end() {
        let names = original().state().kept_names();
        let mut cluster = Cluster::new();
        let restore = cluster.note(BTreeMap::new());
        let mut refused = |change: fn(&mut KeptWorkload)| {
            let KeptName::Deployed(mut kept) = names["w"].clone() else { panic!("w is deployed") };
            change(&mut kept);
            let (name, kept) = ("w".to_owned(), KeptName::Deployed(kept));
            cluster.restore(RestoreChange::Name { restore, name, kept }).unwrap_err()
        };
        let malformed = Refused::Restore(RestoreRefused::Malformed { name: "w".into() });
        assert_eq!(refused(|kept| kept.current = 9), malformed);
        assert_eq!(refused(|kept| kept.newest = 1), malformed);
        assert_eq!(refused(|kept| kept.versions.swap(0, 1)), malformed);
        assert_eq!(refused(|kept| kept.canary.as_mut().unwrap().shards.push(ShardId(4))), malformed);
        assert_eq!(refused(|kept| kept.canary.as_mut().unwrap().version = 2), malformed);
        let nobody = refused(|kept| drop(kept.require_labels.insert("disk".into(), "nvme".into())));
        assert!(matches!(nobody, Refused::Labels(LabelsRefused::Nobody { .. })), "{nobody}");
    }
}
