//! The lines of `ARCHITECTURE.md` that say which crate depends on which, made from the manifests.

use std::collections::BTreeSet;

use crate::Tree;
use crate::layers::dependencies;

/// The page with the lines.
const PAGE: &str = "ARCHITECTURE.md";
/// How the block with the lines begins. It ends with the next fence.
const OPENING: &str = "```text\ncrate      depends on\n";
const FENCE: &str = "```";

/// The right block, if the page has another one or none.
pub fn outdated(tree: &Tree) -> Vec<String> {
    let right = block(tree);
    if tree.text(PAGE).is_some_and(|page| page.contains(&right)) {
        return Vec::new();
    }
    vec![format!("{PAGE} does not have the dependencies of the manifests. They are:\n\n{right}")]
}

/// One line for each crate of the runtime, from those that need least to those that need most.
fn block(tree: &Tree) -> String {
    let mut crates = Vec::new();
    for (folder, manifest) in tree.manifests() {
        let Some(name) = folder.strip_prefix("runtime/").filter(|name| !name.contains('/')) else { continue };
        let all = dependencies(manifest);
        let ours: BTreeSet<&str> = all.iter().filter_map(|one| one.strip_prefix("shardloom-")).collect();
        let count = ours.len();
        let list = if count == 0 { "-".to_owned() } else { Vec::from_iter(ours).join(" ") };
        crates.push((count, format!("{name:<10} {list}\n")));
    }
    crates.sort();
    let lines: String = crates.into_iter().map(|(_, line)| line).collect();
    format!("{OPENING}{lines}{FENCE}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: &str = "```text\ncrate      depends on\nstore      -\napi        store\n```";

    fn check(page: &str) -> Vec<String> {
        outdated(&Tree::of(&[
            (PAGE, page),
            ("runtime/api/Cargo.toml", "[dependencies]\nserde = '1'\nshardloom-store = '1'"),
            ("runtime/store/Cargo.toml", ""),
            ("tests/harness/Cargo.toml", "[dependencies]\nshardloom-api = '1'"),
        ]))
    }

    #[test]
    fn a_page_that_differs_from_the_manifests_is_told_the_right_lines() {
        assert_eq!(check(&format!("# Map\n\n{RIGHT}\n\nMore.")), Vec::<String>::new());
        let lacking = RIGHT.replace("api        store", "api        -");
        let surplus = RIGHT.replace("store\n```", "store\ngone       api\n```");
        for page in [lacking.as_str(), surplus.as_str(), ""] {
            let wrong = check(page);
            assert!(wrong.len() == 1 && wrong[0].ends_with(RIGHT), "{wrong:?}");
        }
    }
}
