//! Makes the commands that a message suggests work when pasted: they reach the same cluster as the command
//! that printed it, and no value in them is read as an option.

use std::borrow::Cow;
use std::path::Path;
use std::sync::OnceLock;

use crate::shell::quote;

/// The start of a command in a message of the CLI or of a node.
const COMMAND_START: &str = "`shardloom ";
/// The starts of the commands that contact no cluster.
const LOCAL_COMMANDS: [&str; 8] =
    ["build", "dev", "new", "node`", "node -", "repair control", "salvage", "sdk"];

/// It is global because messages are printed where no options are at hand.
static TARGET: OnceLock<Vec<TargetFlag>> = OnceLock::new();

/// A global option that selects the cluster.
pub(crate) struct TargetFlag {
    pub(crate) name: &'static str,
    /// Empty for a switch.
    pub(crate) value: String,
    /// Whether the value is from the environment, which the next command probably shares.
    pub(crate) is_inherited: bool,
}

pub(crate) fn set_target(flags: Vec<TargetFlag>) {
    TARGET.get_or_init(|| flags);
}

/// Returns all target flags, each after a space. They suit a command that may be pasted into another shell.
pub(crate) fn target_flags() -> String {
    format_flags(|_| true)
}

/// Adds the target flags from the command line to each command in backticks.
pub(crate) fn retarget(message: &str) -> Cow<'_, str> {
    let flags = format_flags(|flag| !flag.is_inherited);
    if flags.is_empty() { message.into() } else { insert_flags(message, &flags).into() }
}

/// Returns the shell words that end a command about one object. No option can follow them.
pub(crate) fn object(workload: &str, key: &str) -> String {
    [workload, key].map(quote).join(if key.starts_with('-') { " -- " } else { " " })
}

/// Returns an option and its value as shell words.
pub(crate) fn option(name: &str, value: &str) -> String {
    format!("{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, quote(value))
}

/// Returns a path as a shell word.
pub(crate) fn path(path: &Path) -> String {
    let text = path.to_string_lossy();
    quote(&format!("{}{text}", if text.starts_with('-') { "./" } else { "" }))
}

fn format_flags(is_included: impl Fn(&TargetFlag) -> bool) -> String {
    let format = |TargetFlag { name, value, .. }: &TargetFlag| match value.is_empty() {
        true => format!(" {name}"),
        false => format!(" {name}={}", quote(value)),
    };
    TARGET.get().into_iter().flatten().filter(|flag| is_included(flag)).map(format).collect()
}

fn insert_flags(message: &str, flags: &str) -> String {
    let mut parts = message.split(COMMAND_START);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let words = part.split('`').next().unwrap_or_default().split(' ');
        let has_target = words.take_while(|word| *word != "--").any(|word| word.starts_with("--server"));
        let is_local = LOCAL_COMMANDS.iter().any(|start| part.starts_with(start));
        text.extend([COMMAND_START.trim_end(), if has_target || is_local { "" } else { flags }, " ", part]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_not_read_as_options() {
        assert_eq!([object("w", "a b"), object("w", "-rf")], ["w 'a b'", "w -- -rf"]);
        assert_eq!([option("--column", "a"), option("--column", "-a")], ["--column a", "--column=-a"]);
        assert_eq!(["a", "-a b"].map(|name| path(Path::new(name))), ["a", "'./-a b'"]);
        let message = format!("`shardloom sql {}`", object("w", "--server"));
        assert_eq!(insert_flags(&message, " --server=c"), "`shardloom --server=c sql w -- --server`");
    }

    #[test]
    fn flags_reach_only_cluster_commands() {
        let message = "run `shardloom node add a`, `shardloom dev` or `shardloom status --server b`";
        assert_eq!(
            insert_flags(message, " --server=c"),
            "run `shardloom --server=c node add a`, `shardloom dev` or `shardloom status --server b`"
        );
    }
}
