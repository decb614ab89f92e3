//! `shardloom:shard/erasure`: the call under way has its object [erased](shardloom_objects::erasure).

use crate::bindings::shard_handler::shardloom::shard::erasure as wit;
use crate::guest::Guest;
use crate::plain_store::taken;

impl wit::Host for Guest {
    fn erase(&mut self) -> wasmtime::Result<Result<(), wit::StoreError>> {
        Ok(taken(self.stage.within(|call| call.erase(&self.key))?))
    }
}
