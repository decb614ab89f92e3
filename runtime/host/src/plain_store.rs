//! `shardloom:shard/store`: point reads, writes and ordered scans of the workload's state.

use shardloom_objects::key_layout::KeySpace;
use shardloom_objects::limits::Rejection;
use shardloom_objects::scan::ScanPage;

use crate::bindings::shard_handler::shardloom::shard::store;
use crate::guest::Guest;
use crate::transaction_slot::TransactionClosed;
use store::StoreError;

impl store::Host for Guest {
    fn get(&mut self, key: Vec<u8>) -> wasmtime::Result<Option<Vec<u8>>> {
        let value = self.transaction.with(|transaction| transaction.get(&KeySpace::plain(), &key))??;
        Ok(value.map(Vec::from))
    }

    fn set(&mut self, key: Vec<u8>, value: Vec<u8>) -> wasmtime::Result<Result<(), StoreError>> {
        Ok(to_store_result(
            self.transaction.with(|transaction| transaction.set(&KeySpace::plain(), &key, value))?,
        ))
    }

    fn delete(&mut self, key: Vec<u8>) -> wasmtime::Result<Result<(), StoreError>> {
        Ok(to_store_result(
            self.transaction.with(|transaction| transaction.delete(&KeySpace::plain(), &key))?,
        ))
    }

    fn scan(
        &mut self,
        start: Vec<u8>,
        end: Option<Vec<u8>>,
        limit: u32,
    ) -> wasmtime::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let (end, limit) = (end.as_deref(), limit as usize);
        let page = self
            .transaction
            .with(|transaction| transaction.scan(&KeySpace::plain(), &start, end, limit))??;
        Ok(to_guest_rows(page))
    }
}

pub(crate) fn to_guest_rows(page: ScanPage) -> Vec<(Vec<u8>, Vec<u8>)> {
    page.rows.into_iter().map(|(key, value)| (Vec::from(key), Vec::from(value))).collect()
}

/// Converts the result of a write for the guest. Reads have no error type, so a failed read traps instead.
pub(crate) fn to_store_result(
    result: Result<Result<(), Rejection>, TransactionClosed>,
) -> Result<(), StoreError> {
    result.map_err(|TransactionClosed| StoreError::Closed)?.map_err(StoreError::from)
}

impl From<Rejection> for StoreError {
    fn from(rejection: Rejection) -> StoreError {
        match rejection {
            // This is the only variant in the interface that carries a message.
            Rejection::TooLarge(message) | Rejection::Invalid(message) | Rejection::NotGranted(message) => {
                StoreError::TooLarge(message)
            }
            Rejection::Quota(_) | Rejection::ObjectQuota(_) => StoreError::QuotaExceeded,
        }
    }
}
