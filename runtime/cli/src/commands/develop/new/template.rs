//! Selects the starter files of a project from `sdk/templates`.
//!
//! A language's default template is the directory `LANGUAGE`. Each other template is `LANGUAGE-TEMPLATE`, and
//! is laid over the default one, so that it need not repeat files such as `package.json.in`.

use std::fmt;

use anyhow::bail;
use clap::ValueEnum;
use serde::Serialize;

use crate::project::{Language, ProjectKind};
use crate::sdk_files::{FileSet, Files, contents};

pub(super) const README: &str = "README.md";

/// A file's path and its contents.
type TemplateFile = (&'static str, &'static [u8]);

/// The starter application of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Template {
    /// A class with one counter per key.
    Counter,
    /// A class for chat rooms, with WebSockets.
    Chat,
    /// A web application: a page, a gateway with a login, and classes.
    App,
    /// A class for to-do lists, with an SQLite database per key.
    Sql,
    /// A workflow with several steps.
    Workflow,
    /// A shard handler that works on raw requests, without a class.
    Handler,
    /// A `wasi:http` component.
    Http,
}

impl Template {
    pub(super) fn default_for(language: Language) -> Template {
        if matches!(language, Language::Go | Language::C) { Template::Handler } else { Template::Counter }
    }

    pub(super) fn exists_for(self, language: Language) -> bool {
        files_in(&self.directory(language)).next().is_some()
    }

    /// Fails with the alternatives if the language does not have this template.
    pub(super) fn check_exists(self, language: Language) -> anyhow::Result<()> {
        if self.exists_for(language) {
            return Ok(());
        }
        let templates = Template::value_variants().iter().filter(|template| template.exists_for(language));
        let languages = Language::value_variants().iter().filter(|language| self.exists_for(**language));
        bail!(
            "there is no {self} template for {language}; use `--template {}`, or `--lang {}`",
            templates.map(value_name).collect::<Vec<_>>().join("|"),
            languages.map(value_name).collect::<Vec<_>>().join("|")
        )
    }

    /// Returns the starter files of the workload `name`.
    pub(super) fn files(self, language: Language, name: &str) -> Files {
        instantiate(files_in(&value_name(&language)).chain(files_in(&self.directory(language))), name)
    }

    fn directory(self, language: Language) -> String {
        let directory = value_name(&language);
        if self == Template::default_for(language) { directory } else { format!("{directory}-{self}") }
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&value_name(self))
    }
}

/// Returns the starter files of a shard function, pool function or weigher. They are in `KIND/LANGUAGE`, and
/// the README is shared by all languages. The build configuration comes from the default template or
/// `placement/LANGUAGE`.
pub(super) fn placement_files(kind: ProjectKind, language: Language, name: &str) -> Files {
    let (kind_name, language_name) = (value_name(&kind), value_name(&language));
    let mut files = instantiate(files_in(&format!("{kind_name}/{language_name}")), name);
    let source = files.keys().find(|path| !path.contains("test")).cloned().unwrap_or_default();
    let configuration =
        files_in(&language_name).filter(|(path, _)| path.ends_with(".in") || *path == "tsconfig.json");
    let readme = files_in(&kind_name).filter(|(path, _)| *path == README);
    let shared = configuration.chain(files_in(&format!("placement/{language_name}"))).chain(readme);
    files.extend(instantiate(shared, name));

    let test = match language {
        Language::Typescript => "npm install && npm test && npm run types",
        Language::Javascript => "npm install && npm test",
        Language::Python => "python3 -m unittest",
        Language::Rust => "cargo test",
        Language::Go => "go test .",
        Language::C => "make test",
    };
    if let Some(readme) = files.get_mut(README) {
        let text = String::from_utf8_lossy(readme).replace("{language}", &language.to_string());
        *readme = text.replace("{source}", &source).replace("{test}", test).into_bytes();
    }
    files
}

/// Returns the files of a directory in `sdk/templates`, with paths relative to it.
fn files_in(directory: &str) -> impl Iterator<Item = TemplateFile> + use<> {
    let prefix = format!("{directory}/");
    contents(FileSet::Templates).filter_map(move |(path, bytes)| Some((path.strip_prefix(&prefix)?, bytes)))
}

/// Substitutes the project name in the README and in files that end in `.in`, and moves Rust sources to
/// `src`. A later file replaces an earlier one with the same path.
fn instantiate(files: impl Iterator<Item = TemplateFile>, name: &str) -> Files {
    let with_name = |bytes| String::from_utf8_lossy(bytes).replace("{name}", name).into_bytes();
    let instantiate_file = |(path, bytes): TemplateFile| match path.strip_suffix(".in") {
        Some(path) => (path.to_owned(), with_name(bytes)),
        None if path == README => (path.to_owned(), with_name(bytes)),
        None if path.ends_with(".rs") && !path.contains('/') => (format!("src/{path}"), bytes.to_vec()),
        None => (path.to_owned(), bytes.to_vec()),
    };
    files.map(instantiate_file).collect()
}

/// Returns the name of a value on the command line.
fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_template_lists_alternatives() {
        let error = |template: Template, language| template.check_exists(language).unwrap_err().to_string();
        assert_eq!(
            error(Template::Counter, Language::Go),
            "there is no counter template for Go; use `--template handler|http`, or `--lang \
             rust|typescript|javascript|python`"
        );
        assert_eq!(
            error(Template::Workflow, Language::Rust),
            "there is no workflow template for Rust; use `--template counter|chat|sql|handler|http`, or \
             `--lang typescript|javascript|python`"
        );
    }

    #[test]
    fn template_overrides_default_files() {
        let [counter, handler] =
            [Template::Counter, Template::Handler].map(|template| template.files(Language::Typescript, "a"));
        assert_eq!(counter["package.json"], handler["package.json"]);
        assert_ne!(counter["handler.ts"], handler["handler.ts"]);
    }

    #[test]
    fn placement_project_has_no_handler() {
        let paths = |language| {
            placement_files(ProjectKind::Weigher, language, "a").into_keys().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            paths(Language::Typescript),
            "README.md package.json tsconfig.json weigher.test.ts weigher.ts"
        );
        assert_eq!(paths(Language::C), "Makefile README.md test/test.c weigher.c");
        let rust = placement_files(ProjectKind::Weigher, Language::Rust, "a");
        let text = |path: &str| String::from_utf8_lossy(&rust[path]);
        assert!(text(README).contains("`src/lib.rs`") && !text("Cargo.toml").contains("shardloom-guest"));
    }
}
