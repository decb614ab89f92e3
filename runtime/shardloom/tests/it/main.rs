//! Runs the binary. `cargo test` builds a package's binary only if the package has an integration test, and
//! the tests in `tests/cluster` need it.

use std::process::Command;

#[test]
fn version_shows_commit_if_known() {
    let output = Command::new(env!("CARGO_BIN_EXE_shardloom")).arg("--version").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let suffix = text.trim_end().strip_prefix(concat!("shardloom ", env!("CARGO_PKG_VERSION"))).expect(&text);

    let is_checkout = Command::new("git")
        .args(["--git-dir", "../../.git", "cat-file", "-e", "HEAD:runtime/shardloom/Cargo.toml"])
        .output()
        .is_ok_and(|output| output.status.success());
    if is_checkout {
        // `HEAD` may have moved since the build, so only the format is checked.
        let commit = suffix.strip_prefix(" (").and_then(|rest| rest.strip_suffix(')')).expect(&text);
        assert!(commit.len() == 8 && commit.bytes().all(|byte| byte.is_ascii_hexdigit()), "{text}");
    } else {
        assert_eq!(suffix, "");
    }
}
