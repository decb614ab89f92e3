//! Write batches. An accepted batch encodes to the same bytes.

use bytes::Bytes;
use shardloom_protocol::batch::{Change, LoggedBatch, WriteBatch};

pub(crate) fn run(input: &[u8]) -> bool {
    let freed_bytes = LoggedBatch::freed_bytes(input);
    let Ok(LoggedBatch { batch, growth }) = LoggedBatch::decode(Bytes::copy_from_slice(input)) else {
        return false;
    };
    assert_eq!(batch.encode(growth).as_deref(), Ok(input));
    assert_eq!(batch.encoded_bytes(), input.len());
    assert!(freed_bytes == 0 || batch.frees_space(growth));
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let changes = vec![
        Change { key: "set".into(), value: Some("value".into()) },
        Change { key: "deleted".into(), value: None },
    ];
    let reply = Some("reply".into());
    let batch = WriteBatch { request: 7, workload: "shop".into(), changes, reply, idempotency: None };
    vec![batch.encode(-3).expect("the batch is small").to_vec()]
}
