//! The templates of shard functions and weighers.

use super::embedded::EmbeddedFile;
use crate::project::{Language, ProjectKind};

/// Embeds a file of `sdk/` under a path in the new project.
macro_rules! embed {
    ($path:literal, $source:literal) => {
        ($path, include_str!(concat!("../../../../../../sdk/", $source)))
    };
}

/// The part of the Python SDK that builds these components.
pub(super) const PYTHON: &[EmbeddedFile] = &[
    embed!("shardloom_componentize.py", "python/shardloom_componentize.py"),
    embed!("shardloom_late.py", "python/shardloom_late.py"),
    embed!("shardloom_placement_adapter.py", "python/shardloom_placement_adapter.py"),
    embed!("shardloom_placement_build.py", "python/shardloom_placement_build.py"),
];

/// The starter files for one kind and language.
pub(super) struct PlacementTemplate {
    language: Language,
    /// The README of the kind, with placeholders for the details of a language.
    readme: &'static str,
    /// The first file is the main source file.
    pub(super) files: &'static [EmbeddedFile],
}

/// Returns `None` for a workload.
pub(super) fn template(kind: ProjectKind, language: Language) -> Option<PlacementTemplate> {
    let ((_, readme), files) = match kind {
        ProjectKind::Workload => return None,
        ProjectKind::ShardFunction => {
            (embed!("README.md", "templates/shard-function/README.md"), shard_function_files(language))
        }
        ProjectKind::Weigher => (embed!("README.md", "templates/weigher/README.md"), weigher_files(language)),
    };
    Some(PlacementTemplate { language, readme, files })
}

impl PlacementTemplate {
    pub(super) fn readme(&self) -> String {
        let test = match self.language {
            Language::Typescript => "npm install && npm test && npm run types",
            Language::Javascript => "npm install && npm test",
            Language::Python => "python3 -m unittest",
            Language::Rust => "cargo test",
            Language::Go => "go test .",
            Language::C => "make test",
        };
        let (source, _) = self.files[0];
        let readme = self.readme.replace("{language}", &self.language.to_string());
        readme.replace("{source}", source).replace("{test}", test)
    }
}

fn shard_function_files(language: Language) -> &'static [EmbeddedFile] {
    match language {
        Language::Typescript => &[
            embed!("shard-function.ts", "templates/shard-function/typescript/shard-function.ts"),
            embed!("shard-function.test.ts", "templates/shard-function/typescript/shard-function.test.ts"),
            embed!("package.json.in", "templates/typescript/package.json.in"),
            embed!("tsconfig.json", "templates/typescript/tsconfig.json"),
        ],
        Language::Javascript => &[
            embed!("shard-function.js", "templates/shard-function/javascript/shard-function.js"),
            embed!("shard-function.test.js", "templates/shard-function/javascript/shard-function.test.js"),
            embed!("package.json.in", "templates/javascript/package.json.in"),
        ],
        Language::Python => &[
            embed!("shard_function.py", "templates/shard-function/python/shard_function.py"),
            embed!("test_shard_function.py", "templates/shard-function/python/test_shard_function.py"),
        ],
        Language::Rust => &[
            embed!("src/lib.rs", "templates/shard-function/rust/lib.rs"),
            embed!("Cargo.toml.in", "templates/placement/Cargo.toml.in"),
        ],
        Language::Go => &[
            embed!("main.go", "templates/shard-function/go/main.go"),
            embed!("main_test.go", "templates/shard-function/go/main_test.go"),
            embed!("go.mod.in", "templates/go/go.mod.in"),
        ],
        Language::C => &[
            embed!("shard_function.c", "templates/shard-function/c/shard_function.c"),
            embed!("test/test.c", "templates/shard-function/c/test.c"),
            embed!("Makefile", "templates/placement/Makefile"),
            embed!("shardloom_shard_function.h", "c/shardloom_shard_function.h"),
        ],
    }
}

fn weigher_files(language: Language) -> &'static [EmbeddedFile] {
    match language {
        Language::Typescript => &[
            embed!("weigher.ts", "templates/weigher/typescript/weigher.ts"),
            embed!("weigher.test.ts", "templates/weigher/typescript/weigher.test.ts"),
            embed!("package.json.in", "templates/typescript/package.json.in"),
            embed!("tsconfig.json", "templates/typescript/tsconfig.json"),
        ],
        Language::Javascript => &[
            embed!("weigher.js", "templates/weigher/javascript/weigher.js"),
            embed!("weigher.test.js", "templates/weigher/javascript/weigher.test.js"),
            embed!("package.json.in", "templates/javascript/package.json.in"),
        ],
        Language::Python => &[
            embed!("weigher.py", "templates/weigher/python/weigher.py"),
            embed!("test_weigher.py", "templates/weigher/python/test_weigher.py"),
            embed!("shardloom_weigher.py", "python/shardloom_weigher.py"),
        ],
        Language::Rust => &[
            embed!("src/lib.rs", "templates/weigher/rust/lib.rs"),
            embed!("Cargo.toml.in", "templates/placement/Cargo.toml.in"),
        ],
        Language::Go => &[
            embed!("main.go", "templates/weigher/go/main.go"),
            embed!("main_test.go", "templates/weigher/go/main_test.go"),
            embed!("go.mod.in", "templates/go/go.mod.in"),
        ],
        Language::C => &[
            embed!("weigher.c", "templates/weigher/c/weigher.c"),
            embed!("test/test.c", "templates/weigher/c/test.c"),
            embed!("Makefile", "templates/placement/Makefile"),
            embed!("shardloom_weigher.h", "c/shardloom_weigher.h"),
        ],
    }
}
