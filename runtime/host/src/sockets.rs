//! `shardloom:shard/sockets`: the current object's [sockets](shardloom_objects::sockets) with hooks.

use shardloom_objects::call::ImportResult;
use shardloom_objects::transaction::Transaction;
use shardloom_protocol::live::{CloseFrame, FeedEvent, ObjectName};

use crate::bindings::class::shardloom::shard::{ephemeral_frames, sockets as wit};
use crate::feed::{FeedResult, to_feed_result};
use crate::guest::Guest;

impl wit::Host for Guest {
    fn send(&mut self, id: String, frame: wit::Frame) -> FeedResult {
        let result = self.change_sockets("send", |call, key| Ok(call.send_frame(key, &id, frame.into())))?;
        if result.is_err() && self.transaction.with(|call| Ok(call.has_stranded_socket()))?? {
            wasmtime::bail!("the call's messages exceed event_bytes, and too many sockets would miss theirs");
        }
        Ok(result)
    }

    fn broadcast(&mut self, frame: wit::Frame, except: Vec<String>) -> FeedResult {
        self.change_sockets("broadcast", |call, key| Ok(call.broadcast_frame(key, &except, frame.into())))
    }

    fn close(&mut self, id: String, code: u16, reason: String) -> FeedResult {
        self.change_sockets("close", |call, key| call.close_socket(key, &id, CloseFrame { code, reason }))
    }

    fn attach(&mut self, id: String, data: Vec<u8>) -> FeedResult {
        self.change_sockets("attach", |call, key| call.attach_to_socket(key, &id, data.into()))
    }

    fn attachment(&mut self, id: String) -> wasmtime::Result<Option<Vec<u8>>> {
        Ok(self.transaction.with(|call| call.socket_attachment(&self.key, &id))??.map(Vec::from))
    }

    fn list(&mut self, after: Option<String>, limit: u32) -> wasmtime::Result<Vec<wit::Socket>> {
        let page =
            self.transaction.with(|call| call.sockets(&self.key, after.as_deref(), limit as usize))??;
        Ok(page
            .into_iter()
            .map(|(id, data)| wit::Socket { id: id.to_string(), attachment: data.into() })
            .collect())
    }
}

impl ephemeral_frames::Host for Guest {
    fn send(&mut self, id: String, frame: wit::Frame) -> FeedResult {
        self.send_ephemeral_frame(Some(&id), &[], frame.into())
    }

    fn broadcast(&mut self, frame: wit::Frame, except: Vec<String>) -> FeedResult {
        self.send_ephemeral_frame(None, &except, frame.into())
    }
}

impl Guest {
    fn send_ephemeral_frame(&self, id: Option<&str>, except: &[String], frame: FeedEvent) -> FeedResult {
        let mut sockets = None;
        let result = self.change_sockets("hint", |call, key| {
            Ok(call
                .check_ephemeral_frame(key, id, except, &frame)
                .map(|recipients| sockets = Some(recipients)))
        })?;
        if let (Some(_), Some(gateway)) = (&sockets, &self.gateway) {
            let object = ObjectName { workload: self.info.workload.to_string(), key: self.key.clone() };
            gateway.send_ephemeral(self.info.shard, self.info.epoch, object, frame, sockets);
        }
        Ok(result)
    }

    fn change_sockets(
        &self,
        operation: &str,
        change: impl FnOnce(&mut Transaction, &str) -> ImportResult<()>,
    ) -> FeedResult {
        Ok(to_feed_result(self.transaction.with(|call| match self.purpose.check_allowed(operation) {
            Ok(()) => change(call, &self.key),
            rejection => Ok(rejection),
        })?))
    }
}

impl From<wit::Frame> for FeedEvent {
    fn from(frame: wit::Frame) -> FeedEvent {
        match frame {
            wit::Frame::Text(text) => FeedEvent::text("", text),
            wit::Frame::Binary(bytes) => FeedEvent::binary("", bytes),
        }
    }
}
