//! The versions of the npm and Python packages. pip skips a wheel whose version is already installed.

use crate::Tree;

const MANIFESTS: [&str; 4] = [
    "sdk/client-javascript/package.json",
    "sdk/client-python/pyproject.toml",
    "sdk/javascript/package.json",
    "sdk/python/pyproject.toml",
];
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Reports packages whose version is not that of the binary.
pub fn mismatches(tree: &Tree) -> Vec<String> {
    let declarations = [format!("\"version\": \"{VERSION}\","), format!("version = \"{VERSION}\"")];
    let is_declaration = |line: &str| declarations.iter().any(|declaration| line.trim() == declaration);
    tree.files()
        .filter(|(path, text)| MANIFESTS.contains(path) && !text.lines().any(is_declaration))
        .map(|(path, _)| format!("{path}: the version must be {VERSION}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_old_version() {
        let count = |text: &str| mismatches(&Tree::from_files(&[("sdk/python/pyproject.toml", text)])).len();
        assert_eq!(count("version = \"0.1.0\""), 1);
        assert_eq!(count(&format!("version = \"{VERSION}\"")), 0);
    }
}
