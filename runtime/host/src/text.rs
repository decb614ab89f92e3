//! `shardloom:shard/text`: conversions between strings and UTF-8. The canonical ABI does the work.

use crate::bindings::text::shardloom::shard::text;
use crate::guest::Guest;

impl text::Host for Guest {
    fn encode(&mut self, text: String) -> Vec<u8> {
        text.into_bytes()
    }

    fn decode(&mut self, bytes: Vec<u8>) -> Option<String> {
        String::from_utf8(bytes).ok()
    }
}
