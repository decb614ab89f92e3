//! `shardloom:shard/messages`: the [messages](shardloom_objects::messages) that the call under way sends.

use shardloom_objects::key_layout::Space;
use shardloom_objects::messages::{Sent, encode};
use shardloom_objects::timers::{KEY_BYTES_MAX, METHOD_BYTES_MAX};

use crate::bindings::shard_handler::shardloom::shard::messages as wit;
use crate::guest::Guest;
use crate::stage::Closed;
use crate::transaction::Refused;
use wit::MessageError;

/// Whether a key can send or get messages.
fn check_key(what: &str, key: &str) -> Result<(), String> {
    if key.len() > KEY_BYTES_MAX {
        let bytes = key.len();
        return Err(format!("{what} has {bytes} bytes; with messages a key has at most {KEY_BYTES_MAX}"));
    }
    if key.contains('\0') {
        return Err(format!("{what} has a zero byte: it can have no messages"));
    }
    Ok(())
}

fn check_method(method: &str) -> Result<(), String> {
    match method.len() {
        0..=METHOD_BYTES_MAX => Ok(()),
        bytes => {
            Err(format!("the method of a message has at most {METHOD_BYTES_MAX} bytes, and this one {bytes}"))
        }
    }
}

impl wit::Host for Guest {
    fn send(
        &mut self,
        workload: Option<String>,
        key: String,
        method: String,
        body: Vec<u8>,
    ) -> wasmtime::Result<Result<(), MessageError>> {
        let checked = check_key("the message's key", &key)
            .and_then(|()| check_key("the call's key", &self.key))
            .and_then(|()| check_method(&method));
        if let Err(words) = checked {
            return Ok(Err(MessageError::Invalid(words)));
        }
        let workload = workload.unwrap_or_else(|| self.place.workload.to_string());
        let known = match self.recipients.check(&workload) {
            Ok(known) => known,
            Err(words) => return Ok(Err(MessageError::Refused(words))),
        };
        let sent = Sent { from: self.key.clone(), to: key, method, body: body.into(), known };
        let (row, space, number) = (encode(&sent)?, Space::outbox(&workload), self.sent.to_be_bytes());
        let sent =
            self.stage.within(|transaction| transaction.set_around(&space, &number, row, &sent.body))?;
        Ok(match sent {
            Ok(taken) => {
                self.sent += u32::from(taken.is_ok());
                taken.map_err(MessageError::from)
            }
            Err(Closed) => Err(MessageError::Closed),
        })
    }
}

impl From<Refused> for MessageError {
    fn from(refused: Refused) -> MessageError {
        match refused {
            Refused::TooLarge(words) => MessageError::TooLarge(words),
            Refused::Quota(_) => MessageError::QuotaExceeded,
        }
    }
}
