//! `shardloom completion`: generates shell completions and man pages from the CLI definition.

use clap::{Args, ValueEnum};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use serde_json::json;

use crate::global::Global;

/// Generate shell completions or man pages.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom completion bash > ~/.local/share/bash-completion/completions/shardloom
  shardloom completion zsh > ~/.zfunc/_shardloom
  shardloom completion fish > ~/.config/fish/completions/shardloom.fish
  shardloom completion man | man -l -")]
pub struct Completion {
    /// Shell to generate completions for. Use `man` to print the man pages for all commands, concatenated.
    format: CompletionFormat,
}

#[derive(Clone, Copy, ValueEnum)]
enum CompletionFormat {
    Bash,
    Zsh,
    Fish,
    Man,
}

impl Completion {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let definition = clap::Command::clone(&global.definition.0);
        let text = match self.format {
            CompletionFormat::Bash => script(definition, Shell::Bash),
            CompletionFormat::Zsh => script(definition, Shell::Zsh),
            CompletionFormat::Fish => script(definition, Shell::Fish),
            CompletionFormat::Man => manual(definition)?,
        };
        global.output().print(&json!({ "text": text }), || text.clone())
    }
}

fn script(mut definition: clap::Command, shell: Shell) -> String {
    let name = definition.get_name().to_owned();
    let hidden: Vec<String> = hidden_names(&definition);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut definition, name, &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    if !matches!(shell, Shell::Bash) {
        // The zsh script has a line for each flag, including hidden ones.
        let is_hidden =
            |line: &str| hidden.iter().any(|hidden_name| line.starts_with(&format!("'{hidden_name}=")));
        return script.lines().filter(|line| !is_hidden(line)).map(|line| line.to_owned() + "\n").collect();
    }
    // The bash script lists hidden flags and commands along with the others.
    let remove_hidden = |line: &str| {
        let Some((start, words)) = line.split_once("opts=\"") else { return line.to_owned() };
        let words = words
            .trim_end_matches('"')
            .split(' ')
            .filter(|word| !hidden.iter().any(|hidden_name| hidden_name == word));
        format!("{start}opts=\"{}\"", words.collect::<Vec<_>>().join(" "))
    };
    script.lines().map(|line| remove_hidden(line) + "\n").collect()
}

/// Returns the hidden top-level flags and commands.
fn hidden_names(definition: &clap::Command) -> Vec<String> {
    let flags = definition.get_arguments().filter(|flag| flag.is_hide_set());
    let flags = flags.filter_map(|flag| flag.get_long()).map(|long| format!("--{long}"));
    let commands = definition.get_subcommands().filter(|command| command.is_hide_set());
    flags.chain(commands.map(|command| command.get_name().to_owned())).collect()
}

/// Renders one man page for the program and one for each command.
fn manual(mut definition: clap::Command) -> anyhow::Result<String> {
    definition.build();
    let mut pages = Vec::new();
    let mut stack = vec![&definition];
    while let Some(command) = stack.pop() {
        render_page(command, &mut pages)?;
        let visible = command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name() != "help");
        stack.extend(visible.collect::<Vec<_>>().into_iter().rev());
    }
    Ok(String::from_utf8(pages)?)
}

fn render_page(command: &clap::Command, out: &mut Vec<u8>) -> anyhow::Result<()> {
    let source = format!("shardloom {}", command.get_version().unwrap_or_default());
    let man = Man::new(command.clone()).manual("Shardloom").source(source);
    man.render_title(out)?;
    man.render_name_section(out)?;
    man.render_synopsis_section(out)?;
    man.render_description_section(out)?;
    man.render_options_section(out)?;
    if command.get_subcommands().any(|subcommand| !subcommand.is_hide_set()) {
        man.render_subcommands_section(out)?;
    }
    if let Some(examples) = command.get_after_help() {
        // Keep the lines verbatim, so that the commands can be copied.
        let mut roff = Roff::default();
        roff.control("SH", ["EXAMPLES"]).control("nf", []);
        for line in examples.to_string().lines().filter(|line| !matches!(*line, "Example:" | "Examples:")) {
            roff.text([roman(line)]);
        }
        roff.control("fi", []).to_writer(out)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Command;

    #[derive(Parser)]
    #[command(name = "shardloom", version, propagate_version = true)]
    struct Program {
        #[command(flatten)]
        global: Global,
        #[command(subcommand)]
        command: Command,
    }

    fn definition() -> clap::Command {
        let program = Program::try_parse_from(["shardloom", "completion", "bash"]).unwrap();
        assert!(matches!(program.command, Command::Completion(_)));
        clap::Command::clone(&program.global.definition.0)
    }

    #[test]
    fn completes_only_visible_commands() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = script(definition(), shell);
            for word in ["deploy", "rebalance", "state-scope"] {
                assert!(script.contains(word), "{shell} does not complete {word}");
            }
            let offers =
                |line: &&str| line.contains("--definition") && !line.trim().ends_with("--definition)");
            assert_eq!(script.lines().find(offers), None, "{shell}");
        }
    }

    #[test]
    fn manual_has_pages_with_examples() {
        let manual = manual(definition()).unwrap();
        let titles: Vec<&str> = manual.lines().filter(|line| line.starts_with(".TH ")).collect();
        assert!(titles[0].starts_with(".TH shardloom 1"), "{titles:?}");
        assert!(titles.iter().any(|title| title.starts_with(".TH shardloom-token-create 1")), "{titles:?}");
        assert!(manual.contains("\n  shardloom deploy "), "{manual}");
        assert!(!manual.contains("definition"), "the hidden flag is shown");
    }
}
