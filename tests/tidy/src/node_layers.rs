//! Checks that each top-level module of `runtime/node` and `runtime/dispatch` has a row in the table in
//! `lib.rs`, and uses only the modules below it.

use crate::{Tree, cycles};

const SOURCES: [&str; 2] = ["runtime/node/src/", "runtime/dispatch/src/"];

/// Reports modules that are missing from the table, and imports of modules higher up in it.
pub fn misplaced(tree: &Tree) -> Vec<String> {
    SOURCES.iter().flat_map(|source| misplaced_in(tree, source)).collect()
}

fn misplaced_in(tree: &Tree, source: &str) -> Vec<String> {
    let root = tree.text(&format!("{source}lib.rs")).unwrap_or_default();
    let table: Vec<&str> =
        root.lines().filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next()).collect();
    let row_index = |module: &str| table.iter().position(|listed| *listed == module);
    let modules = root
        .lines()
        .filter_map(|line| line.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';'));
    let unlisted_modules = modules.filter(|module| row_index(module).is_none());
    let mut violations: Vec<String> =
        unlisted_modules.map(|module| format!("{source}lib.rs: the table lacks {module}")).collect();
    for (module, used) in cycles::top_level(tree, source) {
        let is_above = |other_module: &&String| {
            row_index(other_module).is_some_and(|row| Some(row) < row_index(&module))
        };
        violations.extend(
            used.iter()
                .filter(is_above)
                .map(|other_module| format!("{source}{module} uses {other_module}, which is above it")),
        );
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str =
        "//! | [`ingress`] | HTTP |\n//! | [`calls`] | calls |\npub mod calls;\npub mod ingress;";

    fn check(root: &str, ingress: &str, calls: &str) -> Vec<String> {
        let [lib, ingress_path, calls_path] =
            ["lib.rs", "ingress/mod.rs", "calls.rs"].map(|file| format!("runtime/node/src/{file}"));
        misplaced(&Tree::from_files(&[(&lib, root), (&ingress_path, ingress), (&calls_path, calls)]))
    }

    #[test]
    fn detects_acyclic_upward_import() {
        assert!(check(ROOT, "use crate::calls::Router;", "").is_empty());
        let violations = check(ROOT, "", "use crate::ingress::Table;");
        assert_eq!(violations, ["runtime/node/src/calls uses ingress, which is above it"]);
    }

    #[test]
    fn detects_unlisted_module() {
        let violations = check(&format!("{ROOT}\nmod rest;"), "", "");
        assert_eq!(violations, ["runtime/node/src/lib.rs: the table lacks rest"]);
    }
}
