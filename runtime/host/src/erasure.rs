//! `shardloom:shard/erasure`: [erases](shardloom_objects::erasure) the object of the current call.

use crate::bindings::shard_handler::shardloom::shard::erasure as wit;
use crate::guest::Guest;
use crate::plain_store::to_store_result;

impl wit::Host for Guest {
    fn erase(&mut self) -> wasmtime::Result<Result<(), wit::StoreError>> {
        Ok(to_store_result(self.transaction.with(|call| call.erase(&self.key))?))
    }
}
