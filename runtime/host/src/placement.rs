//! `shardloom:shard/placement`: the pool of an instance's shard, and the zone and labels of its node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::bindings::placement::shardloom::shard::placement as wit;
use crate::guest::Guest;

/// The place of an instance in the cluster's topology.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// `None` if the instance serves no shard.
    pub pool: Option<String>,
    pub zone: String,
    pub labels: BTreeMap<String, String>,
}

/// Looks up an instance's [`Placement`] each time that the guest requests it. Cheap to clone.
#[derive(Clone)]
pub struct PlacementSource(Arc<dyn Fn() -> Placement + Send + Sync>);

impl PlacementSource {
    pub fn new(lookup: impl Fn() -> Placement + Send + Sync + 'static) -> PlacementSource {
        PlacementSource(Arc::new(lookup))
    }
}

impl fmt::Debug for PlacementSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlacementSource").finish_non_exhaustive()
    }
}

impl wit::Host for Guest {
    fn current(&mut self) -> wit::Location {
        let Placement { pool, zone, labels } = (self.info.placement.0)();
        wit::Location { pool, zone, labels: labels.into_iter().collect() }
    }
}
