//! Which components a node keeps: it fetches the `wanted` ones, and removes the [`unused`] ones.

pub mod unused;
pub(crate) mod wanted;
