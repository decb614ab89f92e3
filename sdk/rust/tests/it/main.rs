//! What the SDK promises, as a handler's author sees it, on `shardloom world`.

mod feed;
mod questions;
