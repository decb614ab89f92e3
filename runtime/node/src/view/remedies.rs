//! The commands that help against what `status` warns of, as data: the page makes buttons of them.
//!
//! They stand in the warnings between backticks. Words of others, such as keys, go into a warning by
//! [`quoted`], and have none.

use shardloom_api::status::Remedy;

/// How each begins.
const PROGRAM: &str = "shardloom ";

/// Words of a stranger, a guest or an operator, as they may stand in a warning.
pub fn quoted(words: &str) -> String {
    words.replace('`', "'")
}

/// All commands of these warnings.
pub fn of(warnings: &[String]) -> Vec<Remedy> {
    let commands = |(warning, words): (usize, &String)| {
        let named = words.split('`').skip(1).step_by(2).filter(|part| part.starts_with(PROGRAM));
        named.map(|command| Remedy { warning, command: command.to_owned() }).collect::<Vec<_>>()
    };
    warnings.iter().enumerate().flat_map(commands).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_in_our_words_and_never_in_those_of_others() {
        let key = quoted("`shardloom undeploy bank --delete-state`");
        let warnings =
            ["all is well".into(), format!("{key} fails: `shardloom why 3` says why, `ls` does not")];
        assert_eq!(of(&warnings), [Remedy { warning: 1, command: "shardloom why 3".into() }]);
    }
}
