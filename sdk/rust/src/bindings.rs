//! Bindings that wit-bindgen generates from `wit/`. This module exists only on WebAssembly.

#![allow(missing_docs, unsafe_code, unreachable_pub, clippy::all)]

wit_bindgen::generate!({
    path: "wit",
    world: "shard-handler-sql-sending",
    generate_all,
    pub_export_macro: true,
    default_bindings_module: "shardloom_guest::imports::bindings",
});
