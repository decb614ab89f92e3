//! The shard map: each shard's owner and replicas, and the epoch that set them.
//!
//! There is one dense row per shard, so the lookup on every request reads one row and one table entry. Node
//! and disk IDs are long, so a row stores 16-bit slots of a table instead (`table`).

mod table;

use std::fmt;

use table::ReplicaTable;
pub(crate) use table::{SLOTS_MAX, ShardCounts, Slot};

use crate::ids::{Epoch, NodeId, Replica, ShardId};

/// Maximum number of shards in a cluster. This keeps a map entry in the control log to hundreds of kilobytes.
pub const SHARD_COUNT_MAX: u32 = 65_536;

/// Maximum number of shards that a map and its encoding can hold. It limits the memory that decoding
/// allocates. It exceeds [`SHARD_COUNT_MAX`] so that the planner and the codec can be measured beyond that.
pub const MAP_SHARDS_MAX: u32 = 2 * SHARD_COUNT_MAX;

/// The number of consecutive shards that share an entry of `ShardMap::epoch_sums`.
const BLOCK_SHARDS: usize = 64;

/// Maximum number of replicas per shard. Five tolerate two failures. A row stores them inline.
pub const REPLICAS_MAX: usize = 5;

/// The caller's epoch for a shard differs from this map's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the shard is at epoch {current}")]
pub struct StaleEpoch {
    /// The shard's epoch in this map, or 0 if it was never set or does not exist.
    pub current: Epoch,
}

/// An invalid assignment. The map is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AssignError {
    /// The shard number is out of range.
    #[error("shard {shard} does not exist: the cluster has {shard_count} shards")]
    UnknownShard { shard: ShardId, shard_count: u32 },
    /// More replicas than [`REPLICAS_MAX`].
    #[error("shard {shard} has {replicas} replicas; the limit is {REPLICAS_MAX}")]
    TooManyReplicas {
        shard: ShardId,
        /// The number of replicas given.
        replicas: usize,
    },
    /// Two replicas are on the same node, and would fail together.
    #[error("shard {shard} has two replicas on node {node}")]
    TwoReplicasOnNode {
        shard: ShardId,
        /// The duplicate node.
        node: NodeId,
    },
    /// The owner holds none of the replicas.
    #[error("shard {shard} has no replica on its owner {owner}")]
    OwnerWithoutReplica { shard: ShardId, owner: NodeId },
    /// A proposal may assign each shard only once.
    #[error("shard {shard} is assigned twice")]
    ShardTwice { shard: ShardId },
    /// The map already has as many distinct replicas as 16-bit slots allow.
    #[error("the shard map has reached its limit of {SLOTS_MAX} node and disk pairs")]
    TableFull,
}

/// One shard's assignment. `replicas[..replica_count]` are table slots: the owner's first, then the others in
/// ascending order of their replicas. Because only one order is valid, equal maps have equal bytes.
#[derive(Clone, Copy)]
pub(crate) struct MapRow {
    pub(crate) epoch: Epoch,
    pub(crate) replicas: [Slot; REPLICAS_MAX],
    pub(crate) owner: Slot,
    pub(crate) replica_count: u8,
}

impl MapRow {
    pub(crate) const UNSET: MapRow =
        MapRow { epoch: Epoch(0), replicas: [Slot::NONE; REPLICAS_MAX], owner: Slot::NONE, replica_count: 0 };

    pub(crate) fn slots(&self) -> &[Slot] {
        &self.replicas[..usize::from(self.replica_count)]
    }
}

/// The owner and replicas of each shard.
#[derive(Clone)]
pub struct ShardMap {
    rows: Vec<MapRow>,
    table: ReplicaTable,
    /// The wrapping sum of the epochs in each block of shards. Committed epochs only grow, so the sum changes
    /// whenever a shard in the block does.
    epoch_sums: Vec<u64>,
    newest_epoch: Epoch,
}

impl ShardMap {
    /// Creates the map of a new cluster, in which no shard is assigned.
    ///
    /// # Panics
    /// If the count is above [`MAP_SHARDS_MAX`]. The caller must check it when it creates a cluster.
    pub fn new(shard_count: u32) -> ShardMap {
        assert!(shard_count <= MAP_SHARDS_MAX, "{shard_count} shards, of at most {MAP_SHARDS_MAX}");
        ShardMap {
            rows: vec![MapRow::UNSET; shard_count as usize],
            table: ReplicaTable::default(),
            epoch_sums: vec![0; (shard_count as usize).div_ceil(BLOCK_SHARDS)],
            newest_epoch: Epoch(0),
        }
    }

    /// Appends `count` unassigned shards. The caller must keep the total within [`MAP_SHARDS_MAX`].
    pub fn add_shards(&mut self, count: u32) {
        self.rows.resize(self.rows.len() + count as usize, MapRow::UNSET);
        self.epoch_sums.resize(self.rows.len().div_ceil(BLOCK_SHARDS), 0);
    }

    /// Returns a map of only these shards, which are numbered in the given order.
    pub fn select(&self, shards: &[ShardId]) -> ShardMap {
        let (replicas, indices) = self.table.sorted();
        let mut counts = vec![ShardCounts::default(); replicas.len()];
        let mut select_row = |shard: &ShardId| {
            let mut row = self.rows[shard.index()];
            for slot in &mut row.replicas[..usize::from(row.replica_count)] {
                *slot = Slot(indices[slot.index()]);
                counts[slot.index()].held += 1;
            }
            if row.owner != Slot::NONE {
                row.owner = Slot(indices[row.owner.index()]);
                counts[row.owner.index()].owned += 1;
            }
            row
        };
        let rows = shards.iter().map(&mut select_row).collect();
        ShardMap::from_parts(rows, &replicas, &counts)
    }

    pub fn shard_count(&self) -> u32 {
        self.rows.len() as u32
    }

    /// Returns all shards in ascending order.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = ShardId> + use<> {
        (0..self.shard_count()).map(ShardId)
    }

    /// Returns the shard's owner if `epoch` is current. Every request goes through this check.
    ///
    /// Fails with the shard's epoch if that differs, or if the shard has no owner.
    #[inline]
    pub fn lookup(&self, shard: ShardId, epoch: Epoch) -> Result<NodeId, StaleEpoch> {
        match self.rows.get(shard.index()) {
            Some(row) if row.epoch == epoch => match self.table.get(row.owner) {
                Some(owner) => Ok(owner.node),
                None => Err(StaleEpoch { current: epoch }),
            },
            Some(row) => Err(StaleEpoch { current: row.epoch }),
            None => Err(StaleEpoch { current: Epoch(0) }),
        }
    }

    /// Returns the shard's owner, if it has one.
    #[inline]
    pub fn owner(&self, shard: ShardId) -> Option<NodeId> {
        self.owner_replica(shard).map(|replica| replica.node)
    }

    /// Returns the owner's own replica of the shard, if the shard has an owner.
    #[inline]
    pub fn owner_replica(&self, shard: ShardId) -> Option<Replica> {
        self.rows.get(shard.index()).and_then(|row| self.table.get(row.owner))
    }

    /// Returns the epoch that last assigned the shard, or 0 if none has.
    #[inline]
    pub fn epoch(&self, shard: ShardId) -> Epoch {
        self.rows.get(shard.index()).map_or(Epoch(0), |row| row.epoch)
    }

    /// Returns the newest epoch that has assigned any shard, or 0 if none has.
    pub fn newest_epoch(&self) -> Epoch {
        self.newest_epoch
    }

    /// Returns the shards that were assigned since `earlier`, an earlier committed map of the same cluster,
    /// in ascending order. Blocks of unchanged shards are skipped.
    pub fn changed_since<'a>(&'a self, earlier: &'a ShardMap) -> impl Iterator<Item = ShardId> + 'a {
        let blocks = 0..self.epoch_sums.len();
        let blocks = blocks.filter(|block| self.epoch_sums.get(*block) != earlier.epoch_sums.get(*block));
        let indices = blocks.flat_map(|block| block * BLOCK_SHARDS..(block + 1) * BLOCK_SHARDS);
        indices.map(|index| ShardId(index as u32)).filter(|shard| self.epoch(*shard) != earlier.epoch(*shard))
    }

    /// Returns the shard's replicas: the owner's first, the others in ascending order.
    pub fn replicas(&self, shard: ShardId) -> impl ExactSizeIterator<Item = Replica> + '_ {
        let slots = self.rows.get(shard.index()).map_or(&[][..], MapRow::slots);
        slots.iter().map(|slot| self.table.at(*slot))
    }

    /// Returns how many shards the node owns.
    pub fn owned(&self, node: NodeId) -> u32 {
        self.table.iter().filter(|row| row.replica.node == node).map(|row| row.uses.owned).sum()
    }

    /// Returns how many shards have a replica on the node, on any of its disks.
    pub fn replica_count(&self, node: NodeId) -> u32 {
        self.table.iter().filter(|row| row.replica.node == node).map(|row| row.uses.held).sum()
    }

    /// Returns every replica in the map in ascending order, with the number of shards that it owns and holds.
    pub fn holders(&self) -> Vec<ReplicaHolder> {
        let mut holders: Vec<ReplicaHolder> = self
            .table
            .iter()
            .filter(|row| row.uses.held > 0)
            .map(|row| ReplicaHolder { replica: row.replica, owned: row.uses.owned, held: row.uses.held })
            .collect();
        holders.sort_unstable_by_key(|holder| holder.replica);
        holders
    }

    /// Assigns one shard. The replicas may be in any order. On error, the map is unchanged.
    pub fn assign(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        owner: Option<NodeId>,
        replicas: &[Replica],
    ) -> Result<(), AssignError> {
        let shard_count = self.shard_count();
        let Some(row) = self.rows.get_mut(shard.index()) else {
            return Err(AssignError::UnknownShard { shard, shard_count });
        };
        let mut ordered_replicas = [Replica::default(); REPLICAS_MAX];
        let ordered_replicas = canonical_order(shard, owner, replicas, &mut ordered_replicas)?;

        let mut next = MapRow { epoch, replica_count: ordered_replicas.len() as u8, ..MapRow::UNSET };
        for (index, replica) in ordered_replicas.iter().enumerate() {
            let existing_slot =
                row.slots().get(index).copied().filter(|slot| self.table.at(*slot) == *replica);
            let slot = match existing_slot.or_else(|| self.table.hold(*replica)) {
                Some(slot) => slot,
                None => {
                    next.replicas[..index].iter().for_each(|slot| self.table.release(*slot));
                    return Err(AssignError::TableFull);
                }
            };
            if existing_slot.is_some() {
                self.table.hold_slot(slot);
            }
            next.replicas[index] = slot;
        }
        if owner.is_some() {
            next.owner = next.replicas[0];
            self.table.own(next.owner);
        }
        if row.owner != Slot::NONE {
            self.table.disown(row.owner);
        }
        for slot in row.slots() {
            self.table.release(*slot);
        }
        let sum = &mut self.epoch_sums[shard.index() / BLOCK_SHARDS];
        *sum = sum.wrapping_sub(row.epoch.0).wrapping_add(epoch.0);
        self.newest_epoch = self.newest_epoch.max(epoch);
        *row = next;
        Ok(())
    }

    /// Builds a map from rows whose slots are indices into `replicas`. `shard_counts` has the shard counts of
    /// each replica.
    pub(crate) fn from_parts(
        rows: Vec<MapRow>,
        replicas: &[Replica],
        shard_counts: &[ShardCounts],
    ) -> ShardMap {
        let mut newest_epoch = Epoch(0);
        let mut add = |sum: u64, row: &MapRow| {
            newest_epoch = newest_epoch.max(row.epoch);
            sum.wrapping_add(row.epoch.0)
        };
        let epoch_sums = rows.chunks(BLOCK_SHARDS).map(|block| block.iter().fold(0, &mut add)).collect();
        ShardMap { rows, table: ReplicaTable::from_sorted(replicas, shard_counts), epoch_sums, newest_epoch }
    }

    pub(crate) fn rows(&self) -> &[MapRow] {
        &self.rows
    }

    pub(crate) fn table(&self) -> &ReplicaTable {
        &self.table
    }
}

/// The shard counts of one replica in a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaHolder {
    /// The node and its disk.
    pub replica: Replica,
    /// The number of shards that the node owns with this disk.
    pub owned: u32,
    /// The number of shards that have a replica on this disk, including owned ones.
    pub held: u32,
}

/// Sorts replicas with the owner's first and the others ascending, and validates the set.
pub(crate) fn canonical_order<'a>(
    shard: ShardId,
    owner: Option<NodeId>,
    replicas: &[Replica],
    ordered_replicas: &'a mut [Replica; REPLICAS_MAX],
) -> Result<&'a [Replica], AssignError> {
    let Some(ordered_replicas) = ordered_replicas.get_mut(..replicas.len()) else {
        return Err(AssignError::TooManyReplicas { shard, replicas: replicas.len() });
    };
    ordered_replicas.copy_from_slice(replicas);
    ordered_replicas.sort_unstable();
    if let Some(duplicate) = ordered_replicas.windows(2).find(|pair| pair[0].node == pair[1].node) {
        return Err(AssignError::TwoReplicasOnNode { shard, node: duplicate[0].node });
    }
    if let Some(owner) = owner {
        let index = ordered_replicas.iter().position(|replica| replica.node == owner);
        let index = index.ok_or(AssignError::OwnerWithoutReplica { shard, owner })?;
        ordered_replicas[..=index].rotate_right(1);
    }
    Ok(ordered_replicas)
}

/// Two maps are equal if they assign every shard identically, regardless of their history.
impl PartialEq for ShardMap {
    fn eq(&self, other: &ShardMap) -> bool {
        self.shard_count() == other.shard_count()
            && self.shards().all(|shard| {
                self.epoch(shard) == other.epoch(shard)
                    && self.owner(shard) == other.owner(shard)
                    && self.replicas(shard).eq(other.replicas(shard))
            })
    }
}

impl Eq for ShardMap {}

impl fmt::Debug for ShardMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.shards().map(|shard| {
            (shard, (self.epoch(shard), self.owner(shard), self.replicas(shard).collect::<Vec<_>>()))
        });
        f.debug_map().entries(entries).finish()
    }
}
