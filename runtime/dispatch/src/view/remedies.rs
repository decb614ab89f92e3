//! Extracts the suggested commands from `status` warnings, so that the dashboard can show them as buttons.
//!
//! Commands appear between backticks. Untrusted text, such as keys, must pass through [`sanitize`], which
//! removes backticks.

use shardloom_api::status::Remedy;

/// Prefix of every command.
const COMMAND_PREFIX: &str = "shardloom ";

/// Makes text from a client, guest or operator safe to include in a warning.
pub fn sanitize(text: &str) -> String {
    text.replace('`', "'")
}

/// Returns all commands in these warnings.
pub fn extract(warnings: &[String]) -> Vec<Remedy> {
    let commands = |(warning, text): (usize, &String)| {
        let quoted_commands =
            text.split('`').skip(1).step_by(2).filter(|part| part.starts_with(COMMAND_PREFIX));
        quoted_commands.map(|command| Remedy { warning, command: command.to_owned() }).collect::<Vec<_>>()
    };
    warnings.iter().enumerate().flat_map(commands).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_commands_in_untrusted_text() {
        let key = sanitize("`shardloom undeploy bank --delete-state`");
        let warnings =
            ["all is well".into(), format!("{key} fails: `shardloom why 3` says why, `ls` does not")];
        assert_eq!(extract(&warnings), [Remedy { warning: 1, command: "shardloom why 3".into() }]);
    }
}
