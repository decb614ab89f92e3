//! Handles to the state that a shard's calls run against. There is one handle per workload and epoch, shared
//! by all tasks.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use shardloom_control::workload_of_namespace;
use shardloom_host::{InstanceContext, StateError, StateView};
use shardloom_objects::expiry::{self, EXPIRY};
use shardloom_objects::object::ObjectState;
use shardloom_objects::outbox::{self, MessageNamer, PARKED};
use shardloom_objects::parts::{Parts, manifest_range, orphans};
use shardloom_objects::unexpired::UnexpiredView;
use shardloom_objects::{erasure, staged_restore};
use shardloom_protocol::batch::WriteBatch;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{Epoch, ShardId};
use tokio::sync::MutexGuard;

use super::shard_history::ShardHistory;
use super::shared_rows::SharedRows;
use crate::cluster::ClusterClient;
use crate::cluster::state::{ShardState, ShardWriteError};
use crate::cluster::workload_state::WorkloadState;
use crate::guests;
use crate::view::{View, Workload, WorkloadRevision};

/// The state that a workload's calls share on one shard, in one epoch.
pub struct StateHandle {
    pub shard: ShardId,
    pub epoch: Epoch,
    pub state: Arc<ShardState>,
    cluster: Weak<ClusterClient>,
    /// The namespace of the workload's rows in the shard's state.
    pub namespace: Arc<str>,
    /// The workload's rows, as a guest sees them.
    pub view: Arc<WorkloadState>,
    pub history: ShardHistory,
    /// Whether an instance has left the pool for one of these objects. Until then, their calls do not take
    /// the node's lock on resident instances.
    pub has_promotions: AtomicBool,
    /// Quota bytes reserved by calls in flight.
    reserved: Arc<AtomicU64>,
    /// The number of that namespace.
    generation: u64,
    /// Whether any message may be [parked](PARKED), once that is known.
    has_parked: Mutex<Option<bool>>,
    /// Set when a restore writes rows directly, which outdates everything that is cached here.
    stale: AtomicBool,
    /// Whether the workload's size was counted.
    counted: AtomicBool,
    /// Cached data about the rows that objects share.
    shared: tokio::sync::Mutex<SharedRows>,
    awaited_messages: Mutex<HashMap<u64, u64>>,
    /// The settings of the most recently created instance.
    setting: Mutex<Option<(WorkloadRevision, InstanceContext)>>,
    /// A summary of the runtime's own rows, loaded on first use.
    metadata: Mutex<Option<RowMetadata>>,
}

/// The kinds of metadata rows that exist alongside values. Most workloads have none, and pay for only one
/// scan.
#[derive(Debug, Default)]
struct RowMetadata {
    /// Whether any value may expire.
    has_expiry: bool,
    /// Whether any object may be marked as erased.
    has_erasures: bool,
    /// Whether any object may have a staged restore.
    has_restores: bool,
    /// Whether any value may be split into chunks.
    has_chunks: bool,
    /// Chunks that no value refers to, because their writer lost the shard before it wrote the value.
    orphaned_chunks: Vec<Parts>,
}

impl RowMetadata {
    /// Reads the summary at the start of an epoch.
    fn load(view: &dyn StateView) -> Result<RowMetadata, StateError> {
        let has_rows = |start: &[u8], end: &[u8]| Ok(!view.scan(start, Some(end), 1, 0)?.is_empty());
        if !has_rows(&[EXPIRY], &[EXPIRY + 1])? {
            return Ok(RowMetadata::default());
        }
        let orphaned_chunks = orphans(view)?;
        let (start, end) = manifest_range(&[], &[u8::MAX]);
        Ok(RowMetadata {
            has_expiry: expiry::is_used(view)?,
            has_erasures: erasure::is_any_marked(view)?,
            has_restores: staged_restore::is_any_marked(view)?,
            has_chunks: has_rows(&start, &end)?,
            orphaned_chunks,
        })
    }
}

impl StateHandle {
    /// Returns whether the handle is still valid for `epoch`, according to `view`.
    pub fn is_current(&self, epoch: Epoch, workload: &str, view: &View) -> bool {
        self.epoch == epoch && self.generation == view.erasures.generation(workload) && !self.is_stale()
    }

    /// Returns whether a reshard permits writes to this namespace. Every write checks this at the moment when
    /// it becomes visible, so nothing changes the state that a reshard copies.
    pub fn may_write(&self, view: &View) -> bool {
        view.last_reshard_step == 0 || {
            let name = workload_of_namespace(&self.namespace);
            !view.is_sealed(name) && !view.is_relocated_since(name, self.generation)
        }
    }

    /// Logs a batch that belongs to no call, if `condition` holds as well.
    pub async fn write_if(
        &self,
        batch: &WriteBatch,
        condition: impl Fn(&View) -> bool + Send + Sync,
    ) -> Result<(), ShardWriteError> {
        let is_allowed = |_| {
            self.cluster
                .upgrade()
                .map(|cluster| cluster.view())
                .is_some_and(|view| self.may_write(&view) && condition(&view))
        };
        self.state.write_when(batch, &is_allowed).await.map(drop)
    }

    /// Returns whether messages to a workload are parked. The caller must hold the shared rows lock.
    pub fn has_parked(&self, receiver: &str) -> Result<bool, StateError> {
        let mut has_any = self.has_parked.lock();
        if has_any.is_none() {
            *has_any = Some(outbox::find_undelivered(&*self.view, 0, |_, shard| shard == PARKED)?.is_some());
        }
        Ok(*has_any == Some(true) && outbox::has_parked(&*self.view, receiver)?)
    }

    /// Records that a message is about to be parked.
    pub fn record_parked(&self) {
        *self.has_parked.lock() = Some(true);
    }

    /// Makes the next call open the state again. Only for workloads that are not serving calls.
    pub fn invalidate(&self) {
        self.stale.store(true, Ordering::Release);
    }

    fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Acquire)
    }

    /// Waits until the shard is no longer served in this epoch.
    pub async fn epoch_ended(&self) {
        let mut committed = self.state.committed();
        while committed.changed().await.is_ok() {}
    }

    /// Returns the state view for one call to `key`. Values that expired up to `gone_until` may still be
    /// stored, and are hidden.
    pub fn view_for_key(&self, scope: StateScope, key: &str, gone_until: Option<u64>) -> Arc<dyn StateView> {
        let mut full_view: Arc<dyn StateView> = self.view.clone();
        if let Some(until) = gone_until {
            full_view = Arc::new(UnexpiredView::new(full_view, until));
        }
        match scope {
            StateScope::Shard => full_view,
            StateScope::Object => {
                Arc::new(ObjectState::with_reservations(full_view, key, Arc::clone(&self.reserved)))
            }
        }
    }

    /// Recounts the state size, once, if the recorded size is large enough that the guest's writes might be
    /// rejected. Builds whose calls overlapped recorded too large a size, and stored replies do not count
    /// towards the quota.
    pub async fn recount_if_near_quota(&self, workload: &Workload) {
        let limits = guests::limits(&workload.spec.limits);
        let bytes = self.view.bytes_without_history().saturating_add(limits.batch_bytes);
        if bytes <= limits.state_bytes {
            return;
        }
        if let Err(error) = self.count_quota_exempt().await {
            tracing::debug!(workload = workload.name, %error, "failed to measure stored replies");
        }
        if self.view.bytes_without_history().saturating_add(limits.batch_bytes) <= limits.state_bytes
            || self.counted.swap(true, Ordering::Relaxed)
        {
            return;
        }
        if let Err(error) = self.state.recount(&self.namespace).await {
            tracing::debug!(workload = workload.name, %error, "failed to measure state size");
        }
    }

    /// Measures the rows that do not count towards the quota, once, so that the view's size excludes them.
    pub async fn count_quota_exempt(&self) -> Result<(), StateError> {
        if self.view.has_counted_unmetered() {
            return Ok(());
        }
        let _shared = self.lock_shared_rows().await;
        self.view.count_unmetered().await
    }

    /// Locks the rows that all of the workload's objects share: stored replies with their count and clock,
    /// and pending messages. Hold the guard until the writes have a position in the log (rule 28).
    pub async fn lock_shared_rows(&self) -> MutexGuard<'_, SharedRows> {
        self.shared.lock().await
    }

    /// Like [`StateHandle::lock_shared_rows`], but returns `None` instead of waiting.
    pub fn try_lock_shared_rows(&self) -> Option<MutexGuard<'_, SharedRows>> {
        self.shared.try_lock().ok()
    }

    /// Returns the data that identifies the messages of the next batch. The caller must hold the shared rows
    /// lock.
    pub fn message_naming(&self, view: &View) -> MessageNamer {
        MessageNamer {
            epoch: self.epoch,
            last: self.state.last_write_position(),
            origin: view.origin_of(workload_of_namespace(&self.namespace)),
        }
    }

    /// Locks the map from ticket to message number, for queued messages whose status clients have requested.
    pub fn awaited_messages(&self) -> parking_lot::MutexGuard<'_, HashMap<u64, u64>> {
        self.awaited_messages.lock()
    }

    /// Runs `action` on the row metadata, loading it from the state on first use.
    fn with_metadata<T>(&self, action: impl FnOnce(&mut RowMetadata) -> T) -> Result<T, StateError> {
        let mut metadata = self.metadata.lock();
        let row_metadata = match metadata.take() {
            Some(row_metadata) => row_metadata,
            None => RowMetadata::load(&*self.view)?,
        };
        Ok(action(metadata.insert(row_metadata)))
    }

    /// Returns whether any of the workload's values on the shard may expire.
    pub fn may_expire(&self) -> Result<bool, StateError> {
        self.with_metadata(|metadata| metadata.has_expiry)
    }

    /// Returns whether an expiry, an erasure or a restore may have to be completed before a call.
    pub fn may_need_cleanup(&self) -> Result<bool, StateError> {
        self.with_metadata(|metadata| metadata.has_expiry || metadata.has_erasures || metadata.has_restores)
    }

    /// Returns whether any object may be marked as erased.
    pub fn may_have_erasures(&self) -> bool {
        self.with_metadata(|metadata| metadata.has_erasures).unwrap_or(true)
    }

    /// Records that an object is about to be marked as erased.
    pub fn record_erasure(&self) -> Result<(), StateError> {
        self.with_metadata(|metadata| metadata.has_erasures = true)
    }

    /// Returns whether any object may have a staged restore.
    pub fn may_have_restores(&self) -> bool {
        self.with_metadata(|metadata| metadata.has_restores).unwrap_or(true)
    }

    /// Returns whether an object is in the middle of the switch of a staged restore.
    pub fn is_switching(&self, key: &str) -> Result<bool, StateError> {
        Ok(self.may_have_restores() && staged_restore::is_switching(&*self.view, key)?)
    }

    /// Returns whether the pages of a committed call are still being moved into place.
    pub fn is_patching(&self, key: &str) -> Result<bool, StateError> {
        Ok(self.may_have_restores() && staged_restore::patch::is_in_progress(&*self.view, key)?)
    }

    /// Records that a staged restore is about to begin.
    pub fn record_restore(&self) -> Result<(), StateError> {
        self.with_metadata(|metadata| metadata.has_restores = true)
    }

    /// Records that a value with a TTL is about to be written.
    pub fn record_expiry(&self) -> Result<(), StateError> {
        self.with_metadata(|metadata| metadata.has_expiry = true)
    }

    /// Returns whether any value may be split into chunks.
    pub fn may_have_chunks(&self) -> Result<bool, StateError> {
        self.with_metadata(|metadata| metadata.has_chunks)
    }

    /// Records that a chunked value is about to be written.
    pub fn record_chunks(&self) -> Result<(), StateError> {
        self.with_metadata(|metadata| metadata.has_chunks = true)
    }

    /// Takes the chunks that an earlier epoch left without a value. Only the first caller gets them. Every
    /// call does this before it starts, so they never include chunks of this epoch.
    pub fn take_orphaned_chunks(&self) -> Result<Vec<Parts>, StateError> {
        self.with_metadata(|metadata| std::mem::take(&mut metadata.orphaned_chunks))
    }

    /// Returns the instance settings for `edition`. They are cached, because some instances live for only one
    /// request.
    pub fn setting<E>(
        &self,
        edition: WorkloadRevision,
        create_context: impl FnOnce() -> Result<InstanceContext, E>,
    ) -> Result<InstanceContext, E> {
        let mut cached_context = self.setting.lock();
        if let Some((_, setting)) =
            cached_context.as_ref().filter(|(cached_edition, _)| *cached_edition == edition)
        {
            return Ok(setting.clone());
        }
        Ok(cached_context.insert((edition, create_context()?)).1.clone())
    }
}

/// A shard's state handles, by workload. Each is retained until its epoch ends, because two handles for one
/// epoch would not share the lock on the shared rows.
#[derive(Default)]
pub struct StateHandles(Mutex<HashMap<String, Arc<StateHandle>>>);

impl StateHandles {
    /// Returns the workload's handle for this epoch or a later one, or `None` if the shard is not served in
    /// this epoch.
    pub fn open(
        &self,
        cluster: &Arc<ClusterClient>,
        shard: ShardId,
        epoch: Epoch,
        workload: &str,
        view: &View,
    ) -> Option<Arc<StateHandle>> {
        let generation = view.erasures.generation(workload);
        let mut handles = self.0.lock();
        let cached_handle = handles.get(workload).filter(|cached_handle| !cached_handle.is_stale());
        // Another task may have seen a newer epoch or deletion, which this task is about to see too.
        if let Some(newer) = cached_handle
            .filter(|cached_handle| (cached_handle.epoch, cached_handle.generation) >= (epoch, generation))
        {
            return Some(Arc::clone(newer));
        }
        let state = match cached_handle.filter(|cached_handle| cached_handle.epoch == epoch) {
            Some(cached_handle) => Arc::clone(&cached_handle.state),
            None => cluster.state_by_namespace(shard, epoch)?,
        };
        let namespace: Arc<str> = Arc::from(&*view.erasures.namespace(workload));
        let new_handle = Arc::new(StateHandle {
            shard,
            epoch,
            view: Arc::new(WorkloadState::new(Arc::clone(&state), Arc::clone(&namespace))),
            state,
            namespace,
            cluster: Arc::downgrade(cluster),
            generation,
            has_parked: Mutex::default(),
            history: ShardHistory::default(),
            has_promotions: AtomicBool::new(false),
            reserved: Arc::default(),
            stale: AtomicBool::new(false),
            counted: AtomicBool::new(false),
            shared: tokio::sync::Mutex::new(SharedRows::for_new_epoch()),
            awaited_messages: Mutex::default(),
            setting: Mutex::default(),
            metadata: Mutex::default(),
        });
        handles.insert(workload.to_owned(), Arc::clone(&new_handle));
        Some(new_handle)
    }

    /// Drops the handles of epochs before `epoch`.
    pub fn drop_before(&self, epoch: Epoch) {
        let mut handles = self.0.lock();
        handles.retain(|_, handles| handles.epoch >= epoch);
    }
}

impl std::fmt::Debug for StateHandles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OpenedStates")
    }
}
