//! The parts of `wasi:keyvalue` that both drafts share, implemented on the workload's state.
//!
//! A bucket is a part of the state and is covered by the call's transaction, like `store`. Operations that
//! the proposal calls eventually consistent are linearizable here, and a batch commits atomically with its
//! call. Any name opens a bucket. Numbers are stored as decimal text, as on other hosts that implement the
//! proposal.

mod draft;
mod draft2;

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use shardloom_objects::StateError;
use shardloom_objects::call::KeyPage;
use shardloom_objects::key_layout::KeySpace;
use shardloom_objects::limits::BATCH_BYTES_MAX;
use shardloom_objects::transaction::Transaction;
use wasmtime::component::{HasSelf, Linker, Resource};

use crate::bindings::shard_handler::wasi;
use crate::buckets::{Bucket, Cas};
use crate::guest::Guest;

/// Maximum keys in one `batch` operation. The guest's clock does not tick while the host works on its behalf.
const BATCH_KEYS_MAX: usize = 1_000;

/// The result of a bucket operation. The inner error is a message for the guest, and the outer error aborts
/// the call.
type BucketResult<T> = wasmtime::Result<Result<T, String>>;

/// Links both drafts.
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    use wasi::{keyvalue0_2_0_draft as draft, keyvalue0_2_0_draft2 as draft2};
    draft::store::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    draft::atomics::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    draft::batch::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    draft2::store::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    draft2::atomics::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    draft2::batch::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)
}

impl Guest {
    /// Runs an operation in the call's transaction. Fails if the transaction has ended.
    fn with_transaction<T>(
        &self,
        operation: impl FnOnce(&mut Transaction) -> Result<T, StateError>,
    ) -> BucketResult<T> {
        Ok(self.transaction.with(operation)?.map_err(|error| error.to_string()))
    }

    fn get_value(&mut self, bucket: &Resource<Bucket>, key: &str) -> BucketResult<Option<Bytes>> {
        let space = self.buckets.space(bucket)?;
        self.with_transaction(|transaction| transaction.get(&space, key.as_bytes()))
    }

    fn write_value(&mut self, space: &KeySpace, key: &str, value: Option<Vec<u8>>) -> BucketResult<()> {
        let result = self.with_transaction(|transaction| match value {
            Some(value) => transaction.set(space, key.as_bytes(), value),
            None => transaction.delete(space, key.as_bytes()),
        })?;
        Ok(result.and_then(|result| result.map_err(|rejection| rejection.to_string())))
    }

    fn put(&mut self, bucket: &Resource<Bucket>, key: &str, value: Vec<u8>) -> BucketResult<()> {
        let space = self.buckets.space(bucket)?;
        self.write_value(&space, key, Some(value))
    }

    fn remove(&mut self, bucket: &Resource<Bucket>, key: &str) -> BucketResult<()> {
        let space = self.buckets.space(bucket)?;
        self.write_value(&space, key, None)
    }

    /// Returns the next page of keys after `last`.
    fn keys_after(&mut self, bucket: &Resource<Bucket>, last: Option<&str>) -> BucketResult<KeyPage> {
        let space = self.buckets.space(bucket)?;
        self.with_transaction(|call| call.keys(&space, last))
    }

    /// Adds to a number that is stored as decimal text.
    fn add<N: Default + Display + FromStr>(
        &mut self,
        bucket: &Resource<Bucket>,
        key: &str,
        add: impl FnOnce(N) -> Option<N>,
    ) -> BucketResult<N> {
        let space = self.buckets.space(bucket)?;
        let sum = self.with_transaction(|call| call.add(&space, key, add))?;
        Ok(sum.and_then(|sum| sum.map_err(|rejection| rejection.to_string())))
    }

    /// Reads values in the order of the keys.
    fn get_values(
        &mut self,
        bucket: &Resource<Bucket>,
        keys: Vec<String>,
    ) -> BucketResult<Vec<(String, Option<Vec<u8>>)>> {
        if let Err(message) = check_batch(keys.len()) {
            return Ok(Err(message));
        }
        let (mut values, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let value = match self.get_value(bucket, &key)? {
                Ok(value) => value,
                Err(message) => return Ok(Err(message)),
            };
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes as u64 > BATCH_BYTES_MAX {
                return Ok(Err(format!(
                    "the values total more than {BATCH_BYTES_MAX} bytes: request fewer keys"
                )));
            }
            values.push((key, value.map(Vec::from)));
        }
        Ok(Ok(values))
    }

    fn put_all(&mut self, bucket: &Resource<Bucket>, pairs: Vec<(String, Vec<u8>)>) -> BucketResult<()> {
        if let Err(message) = check_batch(pairs.len()) {
            return Ok(Err(message));
        }
        for (key, value) in pairs {
            if let Err(message) = self.put(bucket, &key, value)? {
                return Ok(Err(message));
            }
        }
        Ok(Ok(()))
    }

    fn remove_all(&mut self, bucket: &Resource<Bucket>, keys: Vec<String>) -> BucketResult<()> {
        if let Err(message) = check_batch(keys.len()) {
            return Ok(Err(message));
        }
        for key in keys {
            if let Err(message) = self.remove(bucket, &key)? {
                return Ok(Err(message));
            }
        }
        Ok(Ok(()))
    }

    /// Creates a compare-and-swap resource that expects the key's current value.
    fn new_cas(&mut self, space: KeySpace, key: String) -> BucketResult<Resource<Cas>> {
        let stamp = self.with_transaction(|transaction| Ok(transaction.stamp(&space, key.as_bytes())))?;
        Ok(stamp.and_then(|stamp| self.buckets.new_cas(space, key, stamp)))
    }

    /// Returns whether the key still has the value that `cas` expects. This is false if the current call has
    /// written the key since, or if another call created `cas`.
    fn is_unchanged(&mut self, cas: &Cas) -> BucketResult<bool> {
        let stamp =
            self.with_transaction(|transaction| Ok(transaction.stamp(&cas.space, cas.key.as_bytes())))?;
        Ok(stamp.map(|stamp| self.buckets.cas_matches(cas, stamp)))
    }
}

fn check_batch(keys: usize) -> Result<(), String> {
    if keys <= BATCH_KEYS_MAX {
        return Ok(());
    }
    Err(format!("the batch has {keys} keys; the limit is {BATCH_KEYS_MAX}"))
}
