//! `shardloom:shard/partial-commits`: commits a call's changes while the call continues.

use std::sync::Arc;

use shardloom_objects::queries::InvocationKind;
use wasmtime::format_err;

use crate::bindings::partial_commits::shardloom::shard::partial_commits as wit;
use crate::event_host::EventHost;
use crate::guest::Guest;

impl Guest {
    /// Returns `None` unless the current call is an event of a Durable Object.
    pub(crate) fn current_event(&self) -> Option<Arc<dyn EventHost>> {
        self.event_host.clone().filter(|_| self.purpose == InvocationKind::Call)
    }
}

impl wit::Host for Guest {
    async fn commit(&mut self) -> wasmtime::Result<()> {
        let event = self.current_event();
        let event = event.ok_or_else(|| format_err!("only a Durable Object can commit a part of a call"))?;
        // SQLite holds the pages of an open SQL transaction, so they are not among these writes.
        let writes = self.transaction.with(|transaction| {
            let part = transaction.take();
            transaction.has_open_sql_transaction = part.has_open_sql_transaction;
            Ok(part.into_writes())
        })??;
        if writes.is_empty() {
            return Ok(());
        }
        // The guest must not continue without the writes that it has made.
        let is_durable = event.commit(writes).await;
        wasmtime::ensure!(is_durable, "the call's earlier writes cannot be committed");
        self.transaction.release_buffers();
        Ok(())
    }
}
