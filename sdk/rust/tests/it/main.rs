//! Tests of the SDK's public API, on `shardloom world`.

mod feed;
mod http;
mod queries;
