//! Maintains a node's stored components: fetches the `required` ones and removes the [`unused`] ones.

pub(crate) mod required;
pub mod unused;
