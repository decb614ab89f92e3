//! `shardloom:shard/questions`: sends [queries](shardloom_objects::queries) from the current call to other
//! objects.

use shardloom_objects::queries;
use shardloom_protocol::live::ObjectName;

use crate::bindings::shard_handler::shardloom::shard::questions as wit;
use crate::gateway::{GuestQuery, GuestQueryError};
use crate::guest::Guest;
use wit::AskError;

impl wit::Host for Guest {
    async fn ask(
        &mut self,
        workload: Option<String>,
        key: String,
        method: String,
        body: Vec<u8>,
    ) -> wasmtime::Result<Result<Vec<u8>, AskError>> {
        // Queries require a running call, but remain allowed after a streamed response has started.
        let _ = self.transaction.with(|_| Ok(()))?;
        if let Err(rejection) = self.purpose.check_may_query() {
            return Ok(Err(AskError::Refused(rejection.to_string())));
        }
        if let Err(rejection) = queries::check(&key, &method, &body) {
            return Ok(Err(AskError::Invalid(rejection.to_string())));
        }
        let Some(gateway) = &self.gateway else {
            return Ok(Err(AskError::Refused("queries are not available in this context".into())));
        };
        let workload = match workload.map(|name| self.resolve(name)).transpose() {
            Ok(workload) => workload,
            Err(reason) => return Ok(Err(AskError::Refused(reason))),
        };
        let from = ObjectName { workload: self.info.workload.to_string(), key: self.key.clone() };
        let to = ObjectName { workload: workload.unwrap_or_else(|| from.workload.clone()), key };
        let reply = gateway.query(GuestQuery { from, to, method, body }).await;
        self.saw_transient_error |=
            matches!(reply, Err(GuestQueryError::NotDeployed(_) | GuestQueryError::Failed(_)));
        Ok(reply.map_err(|error| match error {
            GuestQueryError::Invalid(message) => AskError::Invalid(message),
            GuestQueryError::NotAllowed(message) | GuestQueryError::NotDeployed(message) => {
                AskError::Refused(message)
            }
            GuestQueryError::Declined(message) => AskError::Declined(message),
            GuestQueryError::Failed(message) => AskError::Failed(message),
        }))
    }
}
