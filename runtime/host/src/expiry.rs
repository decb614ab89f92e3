//! `shardloom:shard/expiry`: writes values with a [TTL](shardloom_objects::expiry).

use crate::bindings::shard_handler::shardloom::shard::expiry as wit;
use crate::guest::Guest;
use crate::plain_store::to_store_result;

impl wit::Host for Guest {
    fn set(
        &mut self,
        bucket: Option<String>,
        key: Vec<u8>,
        value: Vec<u8>,
        after: u64,
    ) -> wasmtime::Result<Result<(), wit::StoreError>> {
        let time = self.clock.now().saturating_add(after);
        Ok(to_store_result(
            self.transaction.with(|call| call.set_expiring(bucket.as_deref(), &key, value, time))?,
        ))
    }
}
