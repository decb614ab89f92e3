//! Tests of the host with real guests, child processes and disk.
//!
//! Each guest has its own module. `every_guest_has_a_test` checks the module list against `guests/`.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

mod admit;
mod bank;
mod by_busy_time;
mod by_geohash;
mod by_range;
mod by_region;
mod by_state_size;
mod by_tenant;
mod by_workload;
mod closing;
mod compile;
mod counter;
mod drifting_pool_function;
mod eager;
mod echo;
mod faulty;
mod faulty_pool_function;
mod faulty_shard_function;
mod faulty_state;
mod faulty_table;
mod faulty_weigher;
mod favour_tenants;
mod fixture;
mod gateway;
mod gateway_direct;
mod impure_shard_function;
mod isolation;
mod kv;
mod kv_wasi;
mod linked;
mod live;
mod log;
mod needs_clock;
mod newer_wasm;
mod posted;
mod rate_limiter;
mod room;
mod scripted;
mod shard_function_fuel;
mod sql;
mod state;
mod timed;
mod url_shortener;
mod web;
mod web_faulty;
mod web_grpc;
mod web_kv;
mod web_new;
mod web_session;
mod web_stream;
mod word_count;

#[test]
fn every_guest_has_a_test() {
    let modules = include_str!("main.rs");
    for guest in directories("guests") {
        let module = format!("\nmod {};\n", guest.replace('-', "_"));
        assert!(modules.contains(&module), "the guest {guest} needs a module here with its tests");
    }
    // The examples that use an SDK keep their tests in their own directories, and run them on the test host.
    // The client is tested against a cluster.
    let examples = [
        "agent",
        "booking",
        "editor",
        "inventory",
        "leaderboard",
        "rate-limiter",
        "session-store",
        "tracker",
        "typescript-client",
        "url-shortener",
    ];
    assert_eq!(directories("examples"), examples, "an example needs one too");
}

/// Returns the sorted names of the subdirectories of a repository directory.
fn directories(name: &str) -> Vec<String> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let mut names: Vec<String> = std::fs::read_dir(format!("{directory}/{name}"))
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().is_dir() && entry.file_name() != "target")
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}
