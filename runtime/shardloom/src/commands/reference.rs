//! Generates `docs/reference/cli.md` from the clap definitions, and tests that the page is up to date.

use clap::{Arg, Command};

use super::{definition, help};

/// The page, relative to the crate root, where Cargo runs tests.
const PATH: &str = "../../docs/reference/cli.md";
/// If this variable is set, the test rewrites the page instead of comparing it.
const UPDATE: &str = "SHARDLOOM_UPDATE_GOLDEN";
/// The line width of the manual.
const COLUMNS_MAX: usize = 120;

const INTRODUCTION: &str = "\
This page lists every `shardloom` command. Run `shardloom COMMAND --help` to read the same text in a
terminal, or `shardloom COMMAND -h` for a summary.

Commands authenticate with the token in `SHARDLOOM_ADMIN_TOKEN`, or with the token saved by `shardloom login`.
They exit with 0 on success, 1 on failure and 2 on a usage error. `shardloom node` has additional exit codes.";

#[test]
fn cli_reference_is_up_to_date() {
    let page = page();
    if std::env::var_os(UPDATE).is_some() {
        std::fs::write(PATH, page).unwrap();
        return;
    }
    let golden = std::fs::read_to_string(PATH).unwrap();
    let difference = page.lines().zip(golden.lines()).find(|(generated, golden)| generated != golden);
    assert!(page == golden, "{PATH} is out of date: run this test with {UPDATE}=1\n{difference:#?}");
}

fn page() -> String {
    let mut program = definition();
    program.build();
    let index = help::groups(&program).map(|(heading, commands)| {
        let names = commands.iter().map(|command| command.get_name());
        let links: Vec<String> = names.map(|name| format!("[`{name}`](#shardloom-{name})")).collect();
        wrap(&format!("- {heading}: {}", links.join(", ")), "  ")
    });
    let globals = program.get_arguments().filter(|argument| argument.is_global_set());
    let mut blocks = vec![
        "# CLI reference".to_owned(),
        format!(
            "<!-- Generated from the clap definitions. Do not edit. To update, run:\n\
             {UPDATE}=1 cargo test -p shardloom --bins cli_reference -->"
        ),
        paragraphs(INTRODUCTION),
        index.collect::<Vec<_>>().join("\n"),
        "## Global options".to_owned(),
        "Every command accepts these options, as well as `--help` and `--version`.".to_owned(),
        list(globals),
    ];
    for (heading, commands) in help::groups(&program) {
        blocks.push(format!("## {heading}"));
        for command in commands {
            section(command, "shardloom", "###", &mut blocks);
        }
    }
    blocks.join("\n\n") + "\n"
}

/// Appends the blocks for a command and its subcommands.
fn section(command: &Command, parent: &str, level: &str, blocks: &mut Vec<String>) {
    let path = format!("{parent} {}", command.get_name());
    blocks.push(format!("{level} {path}"));
    let description = command.get_long_about().or(command.get_about());
    blocks.extend(description.map(|description| paragraphs(&sentence(&description.to_string()))));

    let usage = command.clone().render_usage().to_string();
    let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    blocks.push(format!("```text\n{usage}\n\n{examples}\n```"));

    let is_own = |argument: &&Arg| {
        let is_built_in = ["help", "version"].contains(&argument.get_id().as_str());
        !argument.is_global_set() && !argument.is_hide_set() && !is_built_in
    };
    let arguments =
        || command.get_positionals().chain(command.get_arguments().filter(is_flag)).filter(is_own);
    let mut headings = Vec::new();
    for heading in arguments().map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    // Arguments without a heading come first, as in the help.
    headings.sort_by_key(Option::is_some);
    for heading in headings {
        blocks.extend(heading.map(|heading| format!("{heading}:")));
        blocks.push(list(arguments().filter(|argument| argument.get_help_heading() == heading)));
    }

    for child in command.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help")
    {
        section(child, &path, &format!("{level}#"), blocks);
    }
}

fn is_flag(argument: &&Arg) -> bool {
    !argument.is_positional()
}

fn list<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    arguments.map(|argument| wrap(&item(argument), "  ")).collect::<Vec<_>>().join("\n")
}

/// Returns the list item for an argument: its syntax, help, values, default and environment variable.
fn item(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.unwrap_or_else(|| panic!("{argument} has no help")).to_string();
    // A default that is applied after parsing is written at the end of the help text.
    let help_and_default = help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: "));
    let (help, mut default) = match help_and_default {
        Some((help, default)) if default.contains(' ') => (help, Some(default.to_owned())),
        Some((help, default)) => (help, Some(format!("`{default}`"))),
        None => (help.as_str(), None),
    };
    if argument.get_action().takes_values()
        && let Some(value) = argument.get_default_values().first().filter(|value| !value.is_empty())
    {
        default = Some(format!("`{}`", value.to_string_lossy()));
    }

    let short_flag = argument.get_short().map(|short_flag| format!("-{short_flag}, ")).unwrap_or_default();
    let mut parts = vec![format!("- `{short_flag}{argument}`: {}", sentence(help))];
    let values = argument.get_possible_values().into_iter().map(|value| match value.get_help() {
        Some(help) => format!("`{}` ({help})", value.get_name()),
        None => format!("`{}`", value.get_name()),
    });
    let values: Vec<String> = values.collect();
    if !values.is_empty() {
        parts.push(format!("Values: {}.", values.join(", ")));
    }
    parts.extend(default.map(|default| format!("Default: {default}.")));
    parts.extend(argument.get_env().map(|name| format!("Environment: `{}`.", name.to_string_lossy())));
    parts.join(" ")
}

/// Restores the final period, which clap removes from one-paragraph help.
fn sentence(text: &str) -> String {
    format!("{}.", text.strip_suffix('.').unwrap_or(text))
}

fn paragraphs(text: &str) -> String {
    text.split("\n\n").map(|paragraph| wrap(paragraph, "")).collect::<Vec<_>>().join("\n\n")
}

/// Wraps text into one paragraph without breaking code spans. `indent` precedes every line but the first.
fn wrap(text: &str, indent: &str) -> String {
    let mut is_code = false;
    let words = text.split(|letter: char| {
        is_code ^= letter == '`';
        letter.is_whitespace() && !is_code
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words.filter(|word| !word.is_empty()) {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= COLUMNS_MAX => line.push_str(&format!(" {word}")),
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}
