//! A typed, ordered map over part of the state.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state::{self, State};
use crate::state_error::StateError;

/// A map from `K` to `V`, stored in the rows whose keys start with a prefix. Values are stored as JSON.
///
/// A `Map` can be a constant. If one map's prefix starts with another's, the two share rows. To avoid that,
/// end each prefix with a character that appears nowhere else in it, such as `/`.
///
/// In shard scope, all keys of a shard share one state. Use [`Map::of`] to give each key its own map, which
/// calls for other keys do not see.
///
/// ```
/// use shardloom_guest::{Call, Failure, Map, Reply, State};
///
/// const STOCK: Map<String, u32> = Map::new("stock/");
///
/// fn take(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     let item = call.text()?.to_owned();
///     let stock = STOCK.of(call.key());
///     let left = stock.get(state, &item)?.and_then(|count| count.checked_sub(1));
///     let left = left.ok_or_else(|| Failure::conflict("sold out"))?;
///     stock.insert(state, &item, &left)?;
///     Reply::json(&left)
/// }
///
/// let mut shard = shardloom_guest::testing::Shard::new(take);
/// assert_eq!(shard.call("berlin", "take", "tea"), Err(Failure::conflict("sold out")));
/// ```
pub struct Map<K, V> {
    prefix: &'static str,
    /// The bytes that follow the prefix in every row key. They encode the owning key of a per-key map.
    owner_prefix: Vec<u8>,
    marker: PhantomData<fn(K) -> V>,
}

/// A key of a [`Map`]. Its byte encoding must sort in the same order as the keys.
pub trait Key: Sized {
    /// Encodes the key as bytes.
    fn encode(&self) -> Vec<u8>;

    /// Decodes a key. Returns `None` if `bytes` is not an output of [`Key::encode`].
    fn decode(bytes: &[u8]) -> Option<Self>;
}

impl<K: Key, V: Serialize + DeserializeOwned> Map<K, V> {
    /// Creates a map over the rows whose keys start with `prefix`.
    pub const fn new(prefix: &'static str) -> Map<K, V> {
        Map { prefix, owner_prefix: Vec::new(), marker: PhantomData }
    }

    /// Returns the map for one key of the shard, which shares no rows with the maps of other keys. Do not mix
    /// per-key maps with the parent map: they do not contain its rows, but its `iter` finds all of theirs.
    pub fn of(&self, key: &str) -> Map<K, V> {
        // The length separates two keys where one is a prefix of the other.
        let length = (key.len() as u64).to_be_bytes();
        Map {
            prefix: self.prefix,
            owner_prefix: [&self.owner_prefix, &length[..], key.as_bytes()].concat(),
            marker: PhantomData,
        }
    }

    /// Returns the value of `key`, or `None` if there is none.
    ///
    /// # Errors
    /// Returns [`StateError::Damaged`] if the value cannot be deserialized as `V`.
    pub fn get(&self, state: &State, key: &K) -> Result<Option<V>, StateError> {
        state.json(self.row_key(key))
    }

    /// Writes the value of `key`, replacing any existing value.
    ///
    /// # Errors
    /// Same as [`State::set_json`].
    pub fn insert(&self, state: &mut State, key: &K, value: &V) -> Result<(), StateError> {
        state.set_json(self.row_key(key), value)
    }

    /// Removes `key`. A missing key is not an error.
    ///
    /// # Errors
    /// Same as [`State::delete`].
    pub fn remove(&self, state: &mut State, key: &K) -> Result<(), StateError> {
        state.delete(self.row_key(key))
    }

    /// Iterates over all entries in key order, or in descending order with `rev`. Yields
    /// [`StateError::Damaged`] for an entry that cannot be decoded.
    pub fn iter<'a>(
        &self,
        state: &'a State,
    ) -> impl DoubleEndedIterator<Item = Result<(K, V), StateError>> + use<'a, K, V> {
        let (prefix, row_prefix) = (self.prefix, self.row_prefix());
        state.scan_prefix(&row_prefix).map(move |(row, value)| {
            let key = K::decode(&row[row_prefix.len()..]);
            let key = key.ok_or_else(|| StateError::Damaged(format!("a key in {prefix:?} is corrupt")))?;
            Ok((key, state::decode(&value)?))
        })
    }

    fn row_key(&self, key: &K) -> Vec<u8> {
        [self.row_prefix(), key.encode()].concat()
    }

    /// Returns the prefix of all row keys in this map.
    fn row_prefix(&self) -> Vec<u8> {
        [self.prefix.as_bytes(), &self.owner_prefix].concat()
    }
}

impl<K, V> std::fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Map").field(&self.prefix).field(&self.owner_prefix).finish()
    }
}

impl Key for String {
    fn encode(&self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<String> {
        String::from_utf8(bytes.to_vec()).ok()
    }
}

impl Key for Vec<u8> {
    fn encode(&self) -> Vec<u8> {
        self.clone()
    }

    fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
        Some(bytes.to_vec())
    }
}

impl Key for u64 {
    /// Uses big-endian, so that byte order matches numeric order.
    fn encode(&self) -> Vec<u8> {
        self.to_be_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<u64> {
        bytes.try_into().ok().map(u64::from_be_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::testing::Shard;
    use crate::{Call, Failure, Reply};

    const NUMBERED: Map<u64, String> = Map::new("n/");

    fn numbers(call: &Call, state: &mut State) -> Result<Reply, Failure> {
        match call.method() {
            "insert" => NUMBERED.insert(state, &call.json()?, &call.key().to_owned())?,
            "remove" => NUMBERED.remove(state, &call.json()?)?,
            "spoil" => state.set("n/short", "\"x\"")?,
            _ => {}
        }
        Reply::json(&NUMBERED.iter(state).collect::<Result<Vec<_>, _>>()?)
    }

    #[test]
    fn integer_keys_sort_numerically() {
        let mut shard = Shard::new(numbers);
        for number in ["300", "2", "70000"] {
            shard.call("k", "insert", number).unwrap();
        }
        let all = shard.call("k", "remove", "300").unwrap();
        assert_eq!(all.body, br#"[[2,"k"],[70000,"k"]]"#);
    }

    #[test]
    fn malformed_row_is_an_error() {
        let mut shard = Shard::new(numbers);
        assert_matches!(shard.call("k", "spoil", ""), Err(Failure::Failed(_)));
        assert_eq!(shard.rows().count(), 0);
    }

    const NOTES: Map<String, String> = Map::new("notes/");

    fn notes(call: &Call, state: &mut State) -> Result<Reply, Failure> {
        let key_notes = NOTES.of(call.key());
        if call.method() == "keep" {
            key_notes.insert(state, &call.text()?.to_owned(), &call.key().to_owned())?;
        }
        Reply::json(&key_notes.iter(state).collect::<Result<Vec<_>, _>>()?)
    }

    #[test]
    fn per_key_maps_are_isolated() {
        let mut shard = Shard::new(notes);
        let keys = ["ada", "ad", "", "ada/a", "bob"];
        for key in keys {
            shard.call(key, "keep", "a note").unwrap();
        }
        assert_eq!(shard.rows().count(), keys.len());
        for key in keys {
            let reply = shard.call(key, "", "").unwrap();
            assert_eq!(reply.body, format!(r#"[["a note","{key}"]]"#).as_bytes());
        }
    }

    #[test]
    fn excludes_rows_of_other_prefixes() {
        let mut shard = Shard::new(numbers).with_row("m", "1").with_row("n", "1").with_row("n0", "1");
        assert_eq!(shard.call("k", "", "").unwrap().body, b"[]");
    }
}
