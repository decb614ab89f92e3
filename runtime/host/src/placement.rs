//! `shardloom:shard/placement`: the pool of an instance's shard, and the zone and labels of its node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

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

    pub(crate) fn current(&self) -> Placement {
        (self.0)()
    }
}

impl fmt::Debug for PlacementSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlacementSource").finish_non_exhaustive()
    }
}
