//! The compile child of the crate's own tests.

use std::process::ExitCode;

fn main() -> ExitCode {
    shardloom_host::compile_child_main()
}
