//! `shardloom:shard/expiry`: values that [expire](shardloom_objects::expiry), as the guest writes them.

use crate::bindings::shard_handler::shardloom::shard::expiry as wit;
use crate::guest::Guest;
use crate::plain_store::taken;

impl wit::Host for Guest {
    fn set(
        &mut self,
        bucket: Option<String>,
        key: Vec<u8>,
        value: Vec<u8>,
        after: u64,
    ) -> wasmtime::Result<Result<(), wit::StoreError>> {
        let time = self.clock.now().saturating_add(after);
        Ok(taken(self.stage.within(|call| call.set_expiring(bucket.as_deref(), &key, value, time))?))
    }
}
