//! A typed value in the state.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state::{self, State};
use crate::state_error::StateError;

/// A value of type `T`, stored as JSON in one row. Declare it as a constant, so that all methods agree on its
/// key and type. For a collection, use a [`Map`](crate::Map).
pub struct Item<T> {
    key: &'static str,
    marker: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> Item<T> {
    /// Creates an item that is stored under `key`.
    pub const fn new(key: &'static str) -> Item<T> {
        Item { key, marker: PhantomData }
    }

    /// Returns the value, or `None` if there is none.
    ///
    /// # Errors
    /// Same as [`State::json`].
    pub fn get(&self, state: &State) -> Result<Option<T>, StateError> {
        state.json(self.key)
    }

    /// Writes the value.
    ///
    /// # Errors
    /// Same as [`State::set_json`].
    pub fn set(&self, state: &mut State, value: &T) -> Result<(), StateError> {
        state.set_json(self.key, value)
    }

    /// Writes the value with a TTL, after which it is deleted.
    ///
    /// # Errors
    /// Same as [`State::set_json`].
    pub fn set_for(&self, state: &mut State, value: &T, ttl: Duration) -> Result<(), StateError> {
        state.set_for(self.key, state::encode(value)?, ttl)
    }

    /// Deletes the value. A missing value is not an error.
    ///
    /// # Errors
    /// Same as [`State::delete`].
    pub fn remove(&self, state: &mut State) -> Result<(), StateError> {
        state.delete(self.key)
    }
}

impl<T> fmt::Debug for Item<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Item").field(&self.key).finish()
    }
}
