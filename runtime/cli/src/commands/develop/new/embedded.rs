//! Repository files embedded in the binary for new projects: the WIT files, SDKs and templates.

/// An embedded file: its path in the new project, and its contents.
pub(super) type EmbeddedFile = (&'static str, &'static str);

// Defines `WIT`, `RUST`, `JAVASCRIPT`, `PYTHON`, `C` and `GO`. The build script lists their files.
include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

pub(super) const RUST_TEMPLATE: &[EmbeddedFile] = &[
    ("Cargo.toml.in", include_str!("../../../../../../sdk/templates/rust/Cargo.toml.in")),
    ("README.md", include_str!("../../../../../../sdk/templates/rust/README.md")),
];

pub(super) const RUST_HTTP_TEMPLATE: &[EmbeddedFile] = &[
    ("Cargo.toml.in", include_str!("../../../../../../sdk/templates/rust-http/Cargo.toml.in")),
    ("README.md", include_str!("../../../../../../sdk/templates/rust-http/README.md")),
];

pub(super) const TYPESCRIPT_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/typescript/README.md")),
    ("handler.test.ts", include_str!("../../../../../../sdk/templates/typescript/handler.test.ts")),
    ("handler.ts", include_str!("../../../../../../sdk/templates/typescript/handler.ts")),
    ("package.json.in", include_str!("../../../../../../sdk/templates/typescript/package.json.in")),
    ("tsconfig.json", include_str!("../../../../../../sdk/templates/typescript/tsconfig.json")),
];

pub(super) const TYPESCRIPT_HTTP_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/typescript-http/README.md")),
    ("handler.test.ts", include_str!("../../../../../../sdk/templates/typescript-http/handler.test.ts")),
    ("handler.ts", include_str!("../../../../../../sdk/templates/typescript-http/handler.ts")),
    ("page.html", include_str!("../../../../../../sdk/templates/typescript-http/page.html")),
    ("text.d.ts", include_str!("../../../../../../sdk/templates/typescript-http/text.d.ts")),
    ("package.json.in", include_str!("../../../../../../sdk/templates/typescript/package.json.in")),
    ("tsconfig.json", include_str!("../../../../../../sdk/templates/typescript/tsconfig.json")),
];

pub(super) const JAVASCRIPT_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/javascript/README.md")),
    ("handler.js", include_str!("../../../../../../sdk/templates/javascript/handler.js")),
    ("handler.test.js", include_str!("../../../../../../sdk/templates/javascript/handler.test.js")),
    ("package.json.in", include_str!("../../../../../../sdk/templates/javascript/package.json.in")),
];

pub(super) const JAVASCRIPT_HTTP_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/javascript-http/README.md")),
    ("handler.js", include_str!("../../../../../../sdk/templates/javascript-http/handler.js")),
    ("handler.test.js", include_str!("../../../../../../sdk/templates/javascript-http/handler.test.js")),
    ("package.json.in", include_str!("../../../../../../sdk/templates/javascript-http/package.json.in")),
];

pub(super) const PYTHON_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/python/README.md")),
    ("handler.py", include_str!("../../../../../../sdk/templates/python/handler.py")),
    ("test_handler.py", include_str!("../../../../../../sdk/templates/python/test_handler.py")),
];

pub(super) const PYTHON_HTTP_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/python-http/README.md")),
    ("handler.py", include_str!("../../../../../../sdk/templates/python-http/handler.py")),
    ("test_handler.py", include_str!("../../../../../../sdk/templates/python-http/test_handler.py")),
];

pub(super) const C_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/c/README.md")),
    ("handler.c", include_str!("../../../../../../sdk/templates/c/handler.c")),
];

pub(super) const C_HTTP_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/c-http/README.md")),
    ("handler.c", include_str!("../../../../../../sdk/templates/c-http/handler.c")),
];

pub(super) const GO_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/go/README.md")),
    ("go.mod.in", include_str!("../../../../../../sdk/templates/go/go.mod.in")),
    ("main.go", include_str!("../../../../../../sdk/templates/go/main.go")),
    ("main_test.go", include_str!("../../../../../../sdk/templates/go/main_test.go")),
];

pub(super) const GO_HTTP_TEMPLATE: &[EmbeddedFile] = &[
    ("README.md", include_str!("../../../../../../sdk/templates/go-http/README.md")),
    ("go.mod.in", include_str!("../../../../../../sdk/templates/go-http/go.mod.in")),
    ("main.go", include_str!("../../../../../../sdk/templates/go-http/main.go")),
    ("main_test.go", include_str!("../../../../../../sdk/templates/go-http/main_test.go")),
];
