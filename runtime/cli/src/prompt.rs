//! Confirmation prompts for irreversible or surprising actions.

use std::io::{self, IsTerminal};

use anyhow::ensure;

use crate::output;

/// Whether to prompt the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PromptMode {
    /// A user is at a terminal.
    Interactive,
    /// A script is running the command, or `--yes` was given.
    NonInteractive,
}

impl PromptMode {
    /// Determines the mode from the terminal and the `--yes` flag.
    pub(crate) fn detect(yes: bool) -> Self {
        let is_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
        if is_terminal && !yes { Self::Interactive } else { Self::NonInteractive }
    }

    /// The guard for every change that loses data or weakens access. A command calls it after it has resolved
    /// its target and validated its input. At a terminal it asks for confirmation, and elsewhere it warns.
    pub(crate) fn guard(self, consequences: &str) -> anyhow::Result<()> {
        if self == Self::Interactive {
            return confirm(consequences);
        }
        output::print_stderr(format!("shardloom: warning: {consequences}"));
        Ok(())
    }
}

/// Like [`PromptMode::guard`], but a script must pass `--yes`. Only for cases that no released script can
/// reach.
pub(crate) fn require_consent(yes: bool, consequences: &str) -> anyhow::Result<()> {
    let mode = PromptMode::detect(yes);
    ensure!(
        yes || mode == PromptMode::Interactive,
        "{consequences}\nNothing was changed. To proceed, pass --yes"
    );
    mode.guard(consequences)
}

/// Describes the consequences and asks for confirmation. Fails if the user declines.
fn confirm(consequences: &str) -> anyhow::Result<()> {
    output::print_stderr(format!(
        "{consequences}\nContinue? Type y or yes to confirm, or anything else to abort:"
    ));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(is_yes(&answer), "cancelled; nothing was changed");
    Ok(())
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_y_or_yes() {
        assert!([("yes\n"), "Y", " YES "].into_iter().all(is_yes));
        assert!(!["", "\n", "no", "yesterday", "y e s"].into_iter().any(is_yes));
    }
}
