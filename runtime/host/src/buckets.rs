//! Per-instance `wasi:keyvalue` resources: open buckets, pending compare-and-swap operations, and the cursors
//! of the current call.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use shardloom_objects::call;
use shardloom_objects::key_layout::KeySpace;
use wasmtime::component::{Resource, ResourceTable};

use crate::limits::Limits;

/// Maximum cursors retained per call. Beyond this, some are evicted.
const CURSORS_MAX: usize = 1_000;

/// An open bucket.
#[allow(unreachable_pub, reason = "generated code exports it from modules of its own")]
#[derive(Debug, Clone)]
pub struct Bucket(KeySpace);

/// A pending compare-and-swap. It expects the value that the key had when the resource was created.
#[allow(unreachable_pub, reason = "generated code exports it from modules of its own")]
#[derive(Debug)]
pub struct Cas {
    pub(crate) space: KeySpace,
    pub(crate) key: String,
    /// The call that created this resource. A swap never succeeds in a later call.
    call: u64,
    /// The write in that call that produced the expected value, or 0 if there was none.
    stamp: u64,
}

/// The host-side state of an instance's buckets.
#[derive(Debug)]
pub(crate) struct Buckets {
    table: ResourceTable,
    /// The sequence number of the current call.
    call: u64,
    /// The last key of each page listed in this call, by cursor. A cursor is derived from its key, so
    /// different pages have different cursors.
    cursors: BTreeMap<u64, String>,
}

impl Buckets {
    pub(crate) fn new(limits: &Limits) -> Buckets {
        let mut table = ResourceTable::new();
        table.set_max_capacity(limits.handles as usize);
        Buckets { table, call: 0, cursors: BTreeMap::new() }
    }

    pub(crate) fn start_call(&mut self) {
        self.call += 1;
        self.cursors.clear();
    }

    /// Opens a bucket. Fails only if the name is too long or too many buckets are open.
    pub(crate) fn open(&mut self, name: &str) -> Result<Resource<Bucket>, String> {
        let space = call::bucket(name).map_err(|rejection| rejection.to_string())?;
        self.table.push(Bucket(space)).map_err(|error| error.to_string())
    }

    pub(crate) fn space(&self, bucket: &Resource<Bucket>) -> wasmtime::Result<KeySpace> {
        Ok(self.table.get(bucket)?.0.clone())
    }

    pub(crate) fn close(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        self.table.delete(bucket)?;
        Ok(())
    }

    /// Creates a compare-and-swap resource. `stamp` identifies the write that produced the key's current
    /// value.
    pub(crate) fn new_cas(
        &mut self,
        space: KeySpace,
        key: String,
        stamp: u64,
    ) -> Result<Resource<Cas>, String> {
        let cas = Cas { space, key, call: self.call, stamp };
        self.table.push(cas).map_err(|error| error.to_string())
    }

    pub(crate) fn get_cas(&self, cas: &Resource<Cas>) -> wasmtime::Result<&Cas> {
        Ok(self.table.get(cas)?)
    }

    pub(crate) fn take_cas(&mut self, cas: Resource<Cas>) -> wasmtime::Result<Cas> {
        Ok(self.table.delete(cas)?)
    }

    /// Returns whether `cas` was created in the current call and expects the write `stamp`.
    pub(crate) fn cas_matches(&self, cas: &Cas, stamp: u64) -> bool {
        (cas.call, cas.stamp) == (self.call, stamp)
    }

    /// Returns a cursor that refers to a page's last key until the call ends.
    pub(crate) fn new_cursor(&mut self, last: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        last.hash(&mut hasher);
        // JavaScript numbers have only 53 bits of precision.
        let cursor = hasher.finish() >> 11;
        if self.cursors.len() >= CURSORS_MAX {
            self.cursors.pop_first();
        }
        self.cursors.insert(cursor, last.to_owned());
        cursor
    }

    pub(crate) fn find_cursor(&self, cursor: u64) -> Result<String, String> {
        let position = self.cursors.get(&cursor).cloned();
        position
            .ok_or_else(|| "unknown cursor: a cursor is valid only in the call that created it".to_owned())
    }
}
