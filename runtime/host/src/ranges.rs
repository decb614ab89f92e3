//! `shardloom:shard/ranges`: scans of the plain state or of a bucket, in either direction.

use shardloom_objects::call::key_space;
use shardloom_objects::transaction::Transaction;

use crate::bindings::shard_handler::shardloom::shard::ranges as wit;
use crate::guest::Guest;
use crate::plain_store::to_guest_rows;

impl wit::Host for Guest {
    fn scan(
        &mut self,
        bucket: Option<String>,
        start: Vec<u8>,
        end: Option<Vec<u8>>,
        limit: u32,
        reverse: bool,
    ) -> wasmtime::Result<Result<Vec<(Vec<u8>, Vec<u8>)>, String>> {
        let space = match key_space(bucket.as_deref()) {
            Ok(space) => space,
            Err(rejection) => return Ok(Err(rejection.to_string())),
        };
        let scan = if reverse { Transaction::scan_reverse } else { Transaction::scan };
        let page =
            self.transaction.with(|call| scan(call, &space, &start, end.as_deref(), limit as usize))?;
        Ok(page.map(to_guest_rows).map_err(|closed| closed.to_string()))
    }
}
