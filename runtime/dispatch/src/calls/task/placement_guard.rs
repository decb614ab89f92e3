//! Keeps writes reachable, and reads current, while a deploy changes how keys map to shards.
//!
//! The invariant: a batch is logged only on the shard where the workload's current placement looks for its
//! keys, and where any placement that a deploy in progress may still commit looks for them. A call that
//! cannot promise the latter makes that deploy fail before it writes. A client's call makes the same promise
//! before it runs, because this node may not know yet that another shard has the key.

use std::time::Duration;

use shardloom_api::calendar::now_unix_ms;
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetMovable;
use shardloom_objects::inbox;
use shardloom_protocol::layout::LayoutRef;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::placement::KeyPlacement;
use tokio::time::{Instant, timeout_at};

use super::call::CallContext;
use crate::access::{ClusterAction, Identity, check_access};
use crate::calls::lookup::shard_by_layout;
use crate::cluster::state::ShardWriteError;
use crate::view::View;

/// Maximum time that a call waits for a deploy that may move its key. The deploy then fails. A deploy of a
/// workload without state finishes within it.
const DEPLOY_WAIT_MAX: Duration = Duration::from_secs(1);

impl CallContext<'_> {
    /// Waits until the call's key is certain to belong to this shard. Fails if the call must be routed again.
    pub(super) async fn await_placement(&self, view: &View) -> Result<(), ShardWriteError> {
        let (cluster, name) = (&self.services.cluster, &self.call.workload.name);
        if !self.is_kept_by_lock(view).await {
            let deadline = (Instant::now() + DEPLOY_WAIT_MAX).min(self.call.deadline.into());
            cluster.view_when(|view| !view.movable.contains(name), deadline).await;
        }
        while !self.check_placement(&cluster.view()).await? {}
        Ok(())
    }

    /// Returns whether the call was routed with the current placement, and no deploy is about to change it.
    pub(super) fn is_placement_stable(&self, view: &View) -> bool {
        let routed = self.call.workload.spec.placement();
        self.placement(view).is_some_and(|current| current.is_compatible_with(routed))
            && !view.movable.contains(&self.call.workload.name)
    }

    /// Returns whether a call may write although the placement is not stable. If not, the call has stopped a
    /// deploy, and must check again with a newer view. Fails if the call must be routed again.
    pub(super) async fn check_placement(&self, view: &View) -> Result<bool, ShardWriteError> {
        let (name, routed) = (&self.call.workload.name, self.call.workload.spec.placement());
        let current = self.placement(view).ok_or(ShardWriteError::NotServed)?;
        let is_reachable = current.is_compatible_with(routed)
            || current.is_comparable_with(routed) && self.is_placed_here(view, current.layout).await;
        if !is_reachable {
            return Err(ShardWriteError::NotServed);
        }
        if !view.movable.contains(name) || self.is_kept_by_lock(view).await {
            return Ok(true);
        }
        self.pin_keys().await?;
        Ok(false)
    }

    /// Returns whether a new shard function is being compared that also maps the call's keys to this shard.
    async fn is_kept_by_lock(&self, view: &View) -> bool {
        let Some(lock) = view.function_locks.get(&self.call.workload.name) else { return false };
        now_unix_ms() < lock.until && self.is_placed_here(view, lock.layout()).await
    }

    /// Returns whether a decision to write that was made with `checked` is still valid in `now`.
    pub(super) fn has_same_placement(&self, checked: &View, now: &View) -> bool {
        let name = &self.call.workload.name;
        self.placement(checked) == self.placement(now)
            && checked.movable.contains(name) == now.movable.contains(name)
            && checked.function_locks.get(name) == now.function_locks.get(name)
            && !self.call.is_deleted(now)
    }

    /// Returns the workload's placement, or `None` if it was undeployed.
    fn placement<'a>(&self, view: &'a View) -> Option<KeyPlacement<'a>> {
        view.workloads.get(&self.call.workload.name).map(|workload| workload.spec.placement())
    }

    /// Returns whether `layout` maps all keys for which the call writes to the call's shard.
    async fn is_placed_here(&self, view: &View, layout: LayoutRef<'_>) -> bool {
        let keys = match &self.input.operation {
            // An undecodable delivery is rejected before it writes.
            Operation::Deliver(delivery) => inbox::destination_keys(delivery).unwrap_or_default(),
            _ => [self.key().to_owned()].into(),
        };
        for key in keys {
            let shard = shard_by_layout(&self.services.guests, view, layout, &key).await;
            if shard != Ok(self.handle.shard) {
                return false;
            }
        }
        true
    }

    /// Pins the workload's keys to their shards. The deploy that was about to move them detects this.
    async fn pin_keys(&self) -> Result<(), ShardWriteError> {
        let deadline = self.call.deadline.into();
        let command =
            ControlCommand::SetMovable(SetMovable { name: self.call.workload.name.clone(), movable: false });
        let view = self.services.cluster.view();
        let authorization =
            check_access(&Identity::Node(self.services.node), ClusterAction::PinKeys, &view.access)
                .expect("it is for nodes");
        match timeout_at(deadline, self.services.cluster.write(&authorization, command)).await {
            Ok(Ok(response)) => {
                self.services.cluster.view_when(|view| view.applied >= response.index, deadline).await;
                Ok(())
            }
            // The call counts as not run, so the router retries it until its deadline.
            Ok(Err(_)) | Err(_) => Err(ShardWriteError::NotServed),
        }
    }
}
