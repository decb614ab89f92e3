//! `shardloom:shard/expiry`: values that [expire](shardloom_objects::expiry), as the guest writes them.

use shardloom_objects::key_layout::{BUCKET_NAME_BYTES_MAX, Space};

use crate::bindings::shard_handler::shardloom::shard::expiry as wit;
use crate::guest::Guest;
use crate::stage::Closed;
use wit::StoreError;

impl wit::Host for Guest {
    fn set(
        &mut self,
        bucket: Option<String>,
        key: Vec<u8>,
        value: Vec<u8>,
        after: u64,
    ) -> wasmtime::Result<Result<(), StoreError>> {
        let is_bucket = bucket.is_some();
        let Some(space) = bucket.map_or_else(|| Some(Space::plain()), |name| Space::bucket(&name)) else {
            let words = format!("the name of a bucket has at most {BUCKET_NAME_BYTES_MAX} bytes");
            return Ok(Err(StoreError::TooLarge(words)));
        };
        if is_bucket && std::str::from_utf8(&key).is_err() {
            return Ok(Err(StoreError::TooLarge(
                "the key of a bucket is text, and this one is not UTF-8".into(),
            )));
        }
        let time = self.clock.now().saturating_add(after);
        let set = self.stage.within(|transaction| transaction.set_until(&space, &key, value, time))?;
        Ok(match set {
            Ok(taken) => taken.map_err(StoreError::from),
            Err(Closed) => Err(StoreError::Closed),
        })
    }
}
