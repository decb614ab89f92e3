//! Converts the pages of a database into an object's rows.

use bytes::Bytes;
use shardloom_backup::files::RowSink;
use shardloom_objects::sql_pages::{self, HEAD_KEY, Head, PAGE_BYTES, Page};
use shardloom_protocol::shard_file::StateRow;

/// Passes the rows of a database to `sink`, in key order. `read_page` is called with consecutive numbers from
/// 1. The database gets a new stamp.
pub(super) fn encode(
    page_count: u32,
    mut read_page: impl FnMut(u32, &mut Page) -> anyhow::Result<()>,
    sink: &mut RowSink<'_>,
) -> anyhow::Result<()> {
    let space = sql_pages::key_space();
    let mut send = |key: &[u8], row: Option<Bytes>| {
        row.map_or(Ok(()), |value| sink(StateRow { key: space.key(key), value }))
    };
    let (mut head, mut page) = (Head::new(rand::random()), [0; PAGE_BYTES]);
    for number in 1..=page_count {
        read_page(number, &mut page)?;
        send(&sql_pages::page_key(number), head.add_page(number, &page))?;
    }
    send(HEAD_KEY, Some(head.encode()))
}
