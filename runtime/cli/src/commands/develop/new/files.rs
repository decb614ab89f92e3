//! The files of a new project: a starter template, the SDK for its language, and the WIT files.
//!
//! All of them are embedded in the binary, so the SDK always matches the cluster's version and nothing has to
//! be downloaded.

use super::embedded::{
    C, C_HTTP_TEMPLATE, C_TEMPLATE, EmbeddedFile, GO, GO_HTTP_TEMPLATE, GO_TEMPLATE, JAVASCRIPT,
    JAVASCRIPT_HTTP_TEMPLATE, JAVASCRIPT_TEMPLATE, PYTHON, PYTHON_HTTP_TEMPLATE, PYTHON_TEMPLATE, RUST,
    RUST_HTTP_TEMPLATE, RUST_TEMPLATE, TYPESCRIPT_HTTP_TEMPLATE, TYPESCRIPT_TEMPLATE, WIT,
};
use super::placement;
use crate::project::{Language, Project, ProjectKind};

pub(super) struct ProjectFile {
    /// The path, relative to the project directory.
    pub(super) path: String,
    pub(super) text: String,
}

/// The directory of the SDK, for languages in which it is a separate package.
const SDK: &str = "shardloom-guest";

/// The SDK file that holds the path of this binary, so that tests can start it as their host even if it is
/// not on `PATH`.
const PROGRAM_FILE: &str = ".shardloom-program";

/// Returns all files of a new project except its manifest.
pub(super) fn files(project: &Project, http: bool) -> Vec<ProjectFile> {
    let mut files = ProjectFilesBuilder { name: &project.name, files: Vec::new() };
    let is_workload = project.kind == ProjectKind::Workload;
    if let Some(template) = placement::template(project.kind, project.language) {
        files.add_template(&[("README.md", &template.readme())]);
        files.add_template(template.files);
    } else {
        files.add_template(template(project.language, http));
    }
    match project.language {
        Language::Rust | Language::C if !is_workload => files.add_under("wit", WIT),
        Language::Python if !is_workload => {
            files.add_under("", placement::PYTHON);
            files.add_under("wit", WIT);
        }
        Language::Rust if http => {
            files.add_under(
                "src",
                &[("lib.rs", include_str!("../../../../../../sdk/templates/rust-http/lib.rs"))],
            );
            files.add_under("wit", WIT);
        }
        Language::Rust => {
            files
                .add_under("src", &[("lib.rs", include_str!("../../../../../../sdk/templates/rust/lib.rs"))]);
            files.add_under(SDK, RUST);
            files.add_program_path(SDK);
            files.add_under(&format!("{SDK}/wit"), WIT);
        }
        Language::Typescript | Language::Javascript => {
            files.add_under(SDK, JAVASCRIPT);
            files.add_program_path(SDK);
            files.add_under("wit", WIT);
        }
        Language::Python => {
            files.add_under("", PYTHON);
            files.add_program_path("");
            files.add_under("wit", WIT);
        }
        Language::C => {
            files.add_under("", C);
            files.add_under("wit", WIT);
        }
        Language::Go => {
            files.add_under(SDK, GO);
            files.add_program_path(SDK);
        }
    }
    files.add(
        ".gitignore".into(),
        format!("*.wasm\n/target\n/node_modules\n/.venv\n__pycache__\n{PROGRAM_FILE}\n"),
    );
    files.files
}

/// Returns the starter files of a workload.
fn template(language: Language, http: bool) -> &'static [EmbeddedFile] {
    match (language, http) {
        (Language::Rust, false) => RUST_TEMPLATE,
        (Language::Rust, true) => RUST_HTTP_TEMPLATE,
        (Language::Typescript, false) => TYPESCRIPT_TEMPLATE,
        (Language::Typescript, true) => TYPESCRIPT_HTTP_TEMPLATE,
        (Language::Javascript, false) => JAVASCRIPT_TEMPLATE,
        (Language::Javascript, true) => JAVASCRIPT_HTTP_TEMPLATE,
        (Language::Python, false) => PYTHON_TEMPLATE,
        (Language::Python, true) => PYTHON_HTTP_TEMPLATE,
        (Language::C, false) => C_TEMPLATE,
        (Language::C, true) => C_HTTP_TEMPLATE,
        (Language::Go, false) => GO_TEMPLATE,
        (Language::Go, true) => GO_HTTP_TEMPLATE,
    }
}

struct ProjectFilesBuilder<'a> {
    name: &'a str,
    files: Vec<ProjectFile>,
}

impl ProjectFilesBuilder<'_> {
    /// Adds top-level template files. Substitutes the project name in the README and in files that end in
    /// `.in`.
    fn add_template(&mut self, embedded_files: &[(&str, &str)]) {
        for (path, text) in embedded_files {
            let (path, is_template) = match path.strip_suffix(".in") {
                Some(path) => (path, true),
                None => (*path, *path == "README.md"),
            };
            let text = if is_template { text.replace("{name}", self.name) } else { (*text).to_owned() };
            self.add(path.to_owned(), text);
        }
    }

    fn add_program_path(&mut self, sdk: &str) {
        if let Ok(program) = std::env::current_exe() {
            self.add(join_path(sdk, PROGRAM_FILE), format!("{}\n", program.display()));
        }
    }

    /// Adds files verbatim under `prefix`.
    fn add_under(&mut self, prefix: &str, embedded_files: &[EmbeddedFile]) {
        for (path, text) in embedded_files {
            self.add(join_path(prefix, path), (*text).to_owned());
        }
    }

    fn add(&mut self, path: String, text: String) {
        self.files.push(ProjectFile { path, text });
    }
}

fn join_path(prefix: &str, path: &str) -> String {
    if prefix.is_empty() { path.to_owned() } else { format!("{prefix}/{path}") }
}
