//! The top-level help, with commands grouped by task. clap itself can only print one flat list.

use clap::Command;

/// Headings and their commands, in display order. Every visible command belongs to exactly one group.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Develop", &["new", "build", "dev", "sdk", "inspect", "test-host"]),
    ("Deploy workloads", &["deploy", "releases", "promote", "rollback", "undeploy", "workloads", "secrets"]),
    ("Call workloads", &["call", "send", "query", "workflow", "bench"]),
    (
        "Manage objects",
        &[
            "objects",
            "state",
            "sql",
            "migrate",
            "history",
            "erase",
            "timers",
            "messages",
            "pause",
            "resume",
            "fence",
            "unfence",
            "to-objects",
        ],
    ),
    ("Monitor", &["status", "health", "top", "logs", "events", "audit"]),
    ("Manage the cluster", &["node", "nodes", "endpoints", "settings", "step-down"]),
    (
        "Place shards",
        &[
            "shards",
            "why",
            "plan",
            "rebalance",
            "weigher",
            "shard-function",
            "pools",
            "pool",
            "pool-function",
            "reshard",
        ],
    ),
    ("Back up and recover", &["backup", "backups", "restore", "operations", "repair", "salvage"]),
    ("Access and setup", &["login", "token", "certificates", "completion"]),
];

/// Returns each heading with the definitions of its commands.
pub(super) fn groups(program: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    GROUPS.into_iter().map(|(heading, names)| {
        (heading, names.iter().filter_map(|name| program.find_subcommand(name)).collect())
    })
}

/// Replaces the flat command list in the help of `program` with the groups.
pub(super) fn with_groups(program: Command) -> Command {
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let width = name_width(&program);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, commands) in groups(&program) {
        template.push_str(&format!("\n{header}{heading}:{header:#}\n"));
        for command in commands {
            let (name, summary) = (command.get_name(), summary(command));
            let padding = " ".repeat(width.saturating_sub(name.len()));
            template.push_str(&format!("  {literal}{name}{literal:#}{padding}  {summary}\n"));
        }
    }
    template.push_str(&format!("\n{header}Options:{header:#}\n{{options}}\n\n"));
    template.push_str("Run `shardloom help COMMAND` for details and examples.");
    program.help_template(template)
}

fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set())
}

fn name_width(parent: &Command) -> usize {
    visible(parent).map(|command| command.get_name().len()).max().unwrap_or_default()
}

fn summary(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::definition;

    /// The width of a default terminal.
    const COLUMNS_MAX: usize = 80;

    #[test]
    fn each_command_has_one_group() {
        let program = definition();
        let mut commands: Vec<&str> = visible(&program).map(Command::get_name).collect();
        let mut grouped_commands: Vec<&str> =
            GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        commands.sort_unstable();
        grouped_commands.sort_unstable();
        assert_eq!(grouped_commands, commands);
    }

    #[test]
    fn help_lists_each_command_once() {
        let help = definition().render_long_help().to_string();
        let program = definition();
        let width = name_width(&program);
        for command in visible(&program) {
            let expected = format!("  {:width$}  {}", command.get_name(), summary(command));
            assert_eq!(help.lines().filter(|line| *line == expected).count(), 1, "{expected}\n{help}");
        }
        assert!(help.contains("--server") && !help.contains("__compile"), "{help}");
    }

    #[test]
    fn every_summary_fits_on_one_line() {
        fn check(parent: &Command) {
            let width = name_width(parent);
            for command in visible(parent) {
                let line = format!("  {:width$}  {}", command.get_name(), summary(command));
                assert!(line.chars().count() <= COLUMNS_MAX, "too wide: {line}");
                check(command);
            }
        }
        check(&definition());
    }
}
