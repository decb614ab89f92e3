//! `shardloom:shard/messages`: sends [messages](shardloom_objects::messages) from the current call.

use shardloom_objects::limits::{BODY_BYTES_MAX, MessageSize, Rejection};
use shardloom_objects::messages::SentMessage;

use crate::bindings::shard_handler::shardloom::shard::messages as wit;
use crate::guest::Guest;
use crate::recipients::RecipientError;
use crate::transaction_slot::TransactionClosed;
use wit::MessageError;

impl wit::Host for Guest {
    fn send(
        &mut self,
        workload: Option<String>,
        key: String,
        method: String,
        body: Vec<u8>,
    ) -> wasmtime::Result<Result<(), MessageError>> {
        let workload = match workload.map(|name| self.resolve(name)).transpose() {
            Ok(workload) => workload,
            Err(reason) => return Ok(Err(MessageError::Refused(reason))),
        };
        let workload = workload.as_deref().unwrap_or(&self.info.workload);
        if body.len() > BODY_BYTES_MAX as usize
            && self.gateway.as_ref().is_some_and(|gateway| !gateway.supports_large_messages())
        {
            let size = MessageSize { workload, key: &key, method: &method, body_bytes: body.len() };
            let reason = format!("the limit is {BODY_BYTES_MAX} until the cluster's upgrade is finished");
            return Ok(Err(MessageError::TooLarge(size.rejection(&reason).to_string())));
        }
        let sent_message =
            SentMessage { from: self.key.clone(), to: key, method, body: body.into(), known: 0 };
        let control_index = self.recipients.check(workload);
        self.saw_transient_error |= matches!(control_index, Err(RecipientError::NotDeployed(_)));
        let control_index = control_index.map_err(|error| error.to_string());
        Ok(match self.transaction.with(|call| call.send(workload, sent_message, control_index))? {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Rejection::Invalid(message))) => Err(MessageError::Invalid(message)),
            Ok(Err(Rejection::NotGranted(message))) => Err(MessageError::Refused(message)),
            Ok(Err(Rejection::TooLarge(message))) => Err(MessageError::TooLarge(message)),
            Ok(Err(Rejection::Quota(_) | Rejection::ObjectQuota(_))) => Err(MessageError::QuotaExceeded),
            Err(TransactionClosed) => Err(MessageError::Closed),
        })
    }
}
