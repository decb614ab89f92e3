//! The compiler process used by this crate's tests.

use std::process::ExitCode;

fn main() -> ExitCode {
    shardloom_host::compile_child_main()
}
