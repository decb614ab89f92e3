//! The modules of the two Python packages. A project may install both, and pip silently overwrites files.

use std::collections::BTreeSet;

use crate::Tree;

const PACKAGES: [&str; 2] = ["sdk/python/", "sdk/client-python/"];

/// Reports top-level modules that both packages have.
pub fn collisions(tree: &Tree) -> Vec<String> {
    let [sdk, client] = PACKAGES.map(|package| modules(tree, package));
    sdk.intersection(&client).map(|name| format!("both Python packages have a module {name}")).collect()
}

fn modules<'a>(tree: &'a Tree, package: &str) -> BTreeSet<&'a str> {
    let names = tree.files().filter_map(|(path, _)| path.strip_prefix(package)?.split(['/', '.']).next());
    names.filter(|name| name.starts_with("shardloom")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_shared_name() {
        let count = |path| {
            collisions(&Tree::from_files(&[(path, ""), ("sdk/client-python/shardloom_a.py", "")])).len()
        };
        assert_eq!(count("sdk/python/shardloom_b.py"), 0);
        assert_eq!(count("sdk/python/shardloom_a.py"), 1);
        assert_eq!(count("sdk/python/shardloom_a/__init__.py"), 1);
    }
}
