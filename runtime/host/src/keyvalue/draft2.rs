//! `wasi:keyvalue@0.2.0-draft2`, which has string cursors, signed numbers and compare-and-swap.

use wasmtime::component::Resource;

use super::KeyPage;
use crate::bindings::shard_handler::wasi::keyvalue0_2_0_draft2::{atomics, batch, store};
use crate::buckets::{Bucket, Cas};
use crate::guest::Guest;
use atomics::CasError;
use store::{Error, KeyResponse};

impl store::Host for Guest {
    fn open(&mut self, identifier: String) -> wasmtime::Result<Result<Resource<Bucket>, Error>> {
        Ok(self.buckets.open(&identifier).map_err(Error::Other))
    }
}

impl store::HostBucket for Guest {
    fn get(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
    ) -> wasmtime::Result<Result<Option<Vec<u8>>, Error>> {
        let value = self.get_value(&bucket, &key)?;
        Ok(value.map(|value| value.map(Vec::from)).map_err(Error::Other))
    }

    fn set(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
    ) -> wasmtime::Result<Result<(), Error>> {
        Ok(self.put(&bucket, &key, value)?.map_err(Error::Other))
    }

    fn delete(&mut self, bucket: Resource<Bucket>, key: String) -> wasmtime::Result<Result<(), Error>> {
        Ok(self.remove(&bucket, &key)?.map_err(Error::Other))
    }

    fn exists(&mut self, bucket: Resource<Bucket>, key: String) -> wasmtime::Result<Result<bool, Error>> {
        Ok(self.get_value(&bucket, &key)?.map(|value| value.is_some()).map_err(Error::Other))
    }

    /// The cursor is the last key of the previous page, so it never expires.
    fn list_keys(
        &mut self,
        bucket: Resource<Bucket>,
        cursor: Option<String>,
    ) -> wasmtime::Result<Result<KeyResponse, Error>> {
        let respond = |page: KeyPage| {
            let cursor = page.keys.last().filter(|_| page.more).cloned();
            KeyResponse { keys: page.keys, cursor }
        };
        Ok(self.keys_after(&bucket, cursor.as_deref())?.map(respond).map_err(Error::Other))
    }

    fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        self.buckets.close(bucket)
    }
}

impl atomics::Host for Guest {
    fn increment(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        delta: i64,
    ) -> wasmtime::Result<Result<i64, Error>> {
        Ok(self.add(&bucket, &key, |number: i64| number.checked_add(delta))?.map_err(Error::Other))
    }

    fn swap(&mut self, cas: Resource<Cas>, value: Vec<u8>) -> wasmtime::Result<Result<(), CasError>> {
        let cas = self.buckets.take_cas(cas)?;
        let store_error = |message| CasError::StoreError(Error::Other(message));
        match self.is_unchanged(&cas)? {
            Ok(true) => return Ok(self.write_value(&cas.space, &cas.key, Some(value))?.map_err(store_error)),
            Ok(false) => {}
            Err(message) => return Ok(Err(store_error(message))),
        }
        let newest = self.new_cas(cas.space, cas.key)?;
        Ok(Err(newest.map_or_else(store_error, CasError::CasFailed)))
    }
}

impl atomics::HostCas for Guest {
    fn new(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
    ) -> wasmtime::Result<Result<Resource<Cas>, Error>> {
        let space = self.buckets.space(&bucket)?;
        Ok(self.new_cas(space, key)?.map_err(Error::Other))
    }

    fn current(&mut self, cas: Resource<Cas>) -> wasmtime::Result<Result<Option<Vec<u8>>, Error>> {
        let Cas { space, key, .. } = self.buckets.get_cas(&cas)?;
        let (space, key) = (space.clone(), key.clone());
        let value = self.with_transaction(|transaction| transaction.get(&space, key.as_bytes()))?;
        Ok(value.map(|value| value.map(Vec::from)).map_err(Error::Other))
    }

    fn drop(&mut self, cas: Resource<Cas>) -> wasmtime::Result<()> {
        self.buckets.take_cas(cas).map(drop)
    }
}

impl batch::Host for Guest {
    fn get_many(
        &mut self,
        bucket: Resource<Bucket>,
        keys: Vec<String>,
    ) -> wasmtime::Result<Result<Vec<(String, Option<Vec<u8>>)>, Error>> {
        Ok(self.get_values(&bucket, keys)?.map_err(Error::Other))
    }

    fn set_many(
        &mut self,
        bucket: Resource<Bucket>,
        pairs: Vec<(String, Vec<u8>)>,
    ) -> wasmtime::Result<Result<(), Error>> {
        Ok(self.put_all(&bucket, pairs)?.map_err(Error::Other))
    }

    fn delete_many(
        &mut self,
        bucket: Resource<Bucket>,
        keys: Vec<String>,
    ) -> wasmtime::Result<Result<(), Error>> {
        Ok(self.remove_all(&bucket, keys)?.map_err(Error::Other))
    }
}
