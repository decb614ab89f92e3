//! The frames on a peer stream, and the messages and shard maps in them. The frames do not depend on how the
//! stream is split into packets, and an accepted message survives another encoding.

use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::map_codec::{decode_changes, decode_map};
use shardloom_sharding::protocol::messages::PeerMessage;
use shardloom_transport::fuzzing::decode_stream;

const BODY_BYTES_MAX: usize = 1 << 20;

pub(crate) fn run(input: &[u8]) -> bool {
    let frames = decode_stream(input, input.len().max(1), BODY_BYTES_MAX);
    assert_eq!(decode_stream(input, 5, BODY_BYTES_MAX), frames);
    frames.iter().filter(|(_, body)| is_message(body)).count() > 0
}

fn is_message(body: &[u8]) -> bool {
    if let Ok(request) = PeerRequest::decode(body) {
        let encoded = request.encode().expect("a decoded request encodes");
        assert_eq!(PeerRequest::decode(&encoded), Ok(request));
        return true;
    }
    if let Ok(reply) = PeerReply::decode(body) {
        let encoded = reply.encode().expect("a decoded reply encodes");
        assert!(PeerReply::decode(&encoded).is_ok(), "{reply:?}");
        return true;
    }
    if let Ok(message) = envelope::decode::<PeerMessage>(MessageKind::Shard, body) {
        let encoded = envelope::encode(MessageKind::Shard, &message).expect("a decoded message encodes");
        assert_eq!(envelope::decode(MessageKind::Shard, &encoded), Ok(message));
        return true;
    }
    // Maps end in a checksum, which a fuzzer could not guess.
    let payload = &body[..body.len().saturating_sub(size_of::<u32>())];
    let map = [payload, &crc32fast::hash(payload).to_le_bytes()].concat();
    decode_map(&map).is_ok() || decode_changes(&map).is_ok()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut bodies = vec![
        include_bytes!("../../../runtime/sharding/tests/golden/map-v1.bin").to_vec(),
        include_bytes!("../../../runtime/sharding/tests/golden/changes-v1.bin").to_vec(),
    ];
    // In postcard, a variant's number followed by zeros is its smallest value. This finds one for most
    // variants, including those that are added later.
    for kind in [MessageKind::Server, MessageKind::ServerReply, MessageKind::Shard] {
        let header = envelope::encode(kind, &()).expect("an empty body encodes");
        for variant in 0..0x80 {
            let mut candidates = (0..128).map(|zeros| [&header[..], &[variant], &vec![0; zeros]].concat());
            bodies.extend(candidates.find(|body| is_message(body)));
        }
    }
    bodies.iter().map(|body| stream(body)).collect()
}

/// A shared stream with one request.
fn stream(body: &[u8]) -> Vec<u8> {
    let (length, id, kind, deadline_ms) = (body.len() as u32, 1_u64, 0, 1000_u32);
    let head = [&length.to_le_bytes()[..], &id.to_le_bytes(), &[kind], &deadline_ms.to_le_bytes()].concat();
    [b"SLPS\x01\x02\x00\x00", &head[..], body].concat()
}
