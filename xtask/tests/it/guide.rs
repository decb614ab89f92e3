//! Checks the help text of `cargo xtask` against the contributor guide.

use std::process::Command;

#[test]
fn guide_lists_every_command() {
    let help = Command::new(env!("CARGO_BIN_EXE_xtask")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let command_list = help.split("Commands:").nth(1).unwrap().split("Options:").next().unwrap();
    // Continuation lines of a description are indented further.
    let entries =
        command_list.lines().filter_map(|line| line.strip_prefix("  ")).filter(|line| !line.starts_with(' '));
    let commands: Vec<&str> = entries.filter_map(|line| line.split_whitespace().next()).collect();
    assert!(commands.contains(&"test"), "{help}");
    let guide = include_str!("../../../CONTRIBUTING.md");
    for command in commands.into_iter().filter(|command| *command != "help") {
        assert!(
            guide.contains(&format!("`cargo xtask {command}")),
            "CONTRIBUTING.md does not name {command}"
        );
    }
}
