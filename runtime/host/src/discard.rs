//! `shardloom:shard/transaction`: drops the changes of the current call.

use shardloom_objects::transaction::Transaction;

use crate::bindings::class::shardloom::shard::transaction as wit;
use crate::guest::Guest;

impl wit::Host for Guest {
    fn discard(&mut self) -> wasmtime::Result<()> {
        self.has_discarded = true;
        self.detach_database();
        Ok(self.transaction.with(Transaction::discard)???)
    }
}
