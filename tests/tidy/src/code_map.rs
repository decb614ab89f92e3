//! Checks the crate dependency list in `ARCHITECTURE.md` against the manifests.

use std::collections::BTreeSet;

use crate::Tree;
use crate::layers::dependencies;

const PAGE: &str = "ARCHITECTURE.md";
/// The start of the dependency block, which ends at the next fence.
const OPENING: &str = "```text\ncrate      depends on\n";
const FENCE: &str = "```";

/// Reports the expected block if the page has a different one or none.
pub fn outdated(tree: &Tree) -> Vec<String> {
    let expected = format_block(tree);
    if tree.text(PAGE).is_some_and(|page| page.contains(&expected)) {
        return Vec::new();
    }
    vec![format!("{PAGE} does not have the dependencies of the manifests. They are:\n\n{expected}")]
}

/// Formats one line per runtime crate, ordered by number of dependencies.
fn format_block(tree: &Tree) -> String {
    let mut crates = Vec::new();
    for (folder, manifest) in tree.manifests() {
        let Some(name) = folder.strip_prefix("runtime/").filter(|name| !name.contains('/')) else { continue };
        let all_dependencies = dependencies(manifest);
        let internal: BTreeSet<&str> =
            all_dependencies.iter().filter_map(|dependency| dependency.strip_prefix("shardloom-")).collect();
        let count = internal.len();
        let list = if count == 0 { "-".to_owned() } else { Vec::from_iter(internal).join(" ") };
        crates.push((count, format!("{name:<10} {list}\n")));
    }
    crates.sort();
    let lines: String = crates.into_iter().map(|(_, line)| line).collect();
    format!("{OPENING}{lines}{FENCE}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPECTED: &str = "```text\ncrate      depends on\nstore      -\napi        store\n```";

    fn check(page: &str) -> Vec<String> {
        outdated(&Tree::from_files(&[
            (PAGE, page),
            ("runtime/api/Cargo.toml", "[dependencies]\nserde = '1'\nshardloom-store = '1'"),
            ("runtime/store/Cargo.toml", ""),
            ("tests/harness/Cargo.toml", "[dependencies]\nshardloom-api = '1'"),
        ]))
    }

    #[test]
    fn outdated_page_reports_expected_block() {
        assert_eq!(check(&format!("# Map\n\n{EXPECTED}\n\nMore.")), Vec::<String>::new());
        let outdated_page = EXPECTED.replace("api        store", "api        -");
        let extra = EXPECTED.replace("store\n```", "store\ngone       api\n```");
        for page in [outdated_page.as_str(), extra.as_str(), ""] {
            let violation = check(page);
            assert!(violation.len() == 1 && violation[0].ends_with(EXPECTED), "{violation:?}");
        }
    }
}
