//! Decodes the pages of sled's tree from its log.
//!
//! ```text
//! node: next (varint), merging child (varint), merging (1), prefix length (1),
//!       lower bound, upper bound (exclusive), 0: leaf | 1: index (1),
//!       count (varint), keys without the prefix, values | pages
//! link: 0, key, value: set | 1, key: remove
//!       | 2, child: merge started | 3: merge finished | 4: merged into the previous page
//! ```
//!
//! Keys and values are length-prefixed. An empty upper bound means that the page is unbounded.

use std::collections::BTreeMap;

use super::sled_log::read_varint;

/// A leaf of the tree, with the rows in `lo..hi`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leaf {
    pub(super) lo: Vec<u8>,
    pub(super) hi: Vec<u8>,
    prefix_bytes: usize,
    /// Rows by full key.
    pub(super) rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Reads a length-prefixed byte string.
fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_varint(input)?).ok()?;
    let (field, rest) = input.split_at_checked(length)?;
    *input = rest;
    Some(field)
}

/// Decodes a node. Returns `None` if it is malformed or an index node.
pub(super) fn decode_leaf(mut body: &[u8]) -> Option<Leaf> {
    let input = &mut body;
    read_varint(input)?;
    read_varint(input)?;
    let ([_merging, prefix_bytes], rest) = input.split_first_chunk()?;
    *input = rest;
    let (lo, hi) = (read_bytes(input)?, read_bytes(input)?);
    let prefix = lo.get(..usize::from(*prefix_bytes))?;
    let (0, rest) = input.split_first()? else { return None };
    *input = rest;
    let count = usize::try_from(read_varint(input)?).ok().filter(|count| *count <= input.len())?;
    let keys: Vec<&[u8]> = (0..count).map(|_| read_bytes(input)).collect::<Option<_>>()?;
    let values: Vec<&[u8]> = (0..count).map(|_| read_bytes(input)).collect::<Option<_>>()?;
    let row = |(key, value): (&[u8], &[u8])| ([prefix, key].concat(), value.to_vec());
    let rows = keys.into_iter().zip(values).map(row).collect();
    Some(Leaf { lo: lo.to_vec(), hi: hi.to_vec(), prefix_bytes: prefix.len(), rows })
}

impl Leaf {
    /// Applies a link to the leaf. Ignores links that do not affect its rows.
    pub(super) fn apply_link(&mut self, mut link: &[u8]) -> Option<()> {
        let input = &mut link;
        let (kind, rest) = input.split_first()?;
        *input = rest;
        if *kind > 1 {
            return Some(());
        }
        let key = [&self.lo[..self.prefix_bytes], read_bytes(input)?].concat();
        match kind {
            0 => drop(self.rows.insert(key, read_bytes(input)?.to_vec())),
            _ => drop(self.rows.remove(&key)),
        }
        Some(())
    }
}
