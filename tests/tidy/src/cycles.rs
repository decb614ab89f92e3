//! Finds dependency cycles between the modules of a crate, at any level.
//!
//! An edge is any path that starts with `crate::`, `super::` or `self::` outside tests and comments. Parents
//! and children may refer to each other, but siblings must not form a cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::Tree;

/// A module path, relative to the crate root.
type ModulePath = Vec<String>;
/// The dependencies between the children of each module.
type Graph = BTreeMap<ModulePath, BTreeMap<String, BTreeSet<String>>>;

/// Reports each module cycle on one line.
pub fn find_cycles(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    let crates = tree.manifests().map(|(folder, _)| format!("{folder}/src/"));
    for source in crates {
        for (parent, children) in graph(&modules(tree, &source)) {
            if let Some(cycle) = find_cycle(&children) {
                let prefix = parent.iter().map(|name| format!("{name}/")).collect::<String>();
                violations.push(format!("{source}{prefix}: {}", cycle.join(" -> ")));
            }
        }
    }
    violations
}

/// Returns the dependencies between the top-level modules of a crate.
pub(crate) fn top_level(tree: &Tree, source: &str) -> BTreeMap<String, BTreeSet<String>> {
    graph(&modules(tree, source)).remove(&ModulePath::new()).unwrap_or_default()
}

/// Returns the modules in a crate's source directory, with their source text.
fn modules<'t>(tree: &'t Tree, source: &str) -> BTreeMap<ModulePath, &'t str> {
    tree.sources().filter_map(|(path, text)| Some((module_path(path.strip_prefix(source)?)?, text))).collect()
}

/// Maps `a/b.rs` and `a/b/mod.rs` to `a::b`, and crate roots to the empty path. Returns `None` for binaries,
/// which are not modules of the library.
fn module_path(file: &str) -> Option<ModulePath> {
    let mut parts: ModulePath = file.strip_suffix(".rs")?.split('/').map(str::to_owned).collect();
    if parts.first().is_some_and(|first| first == "bin") {
        return None;
    }
    if parts
        .last()
        .is_some_and(|last| last == "mod" || (parts.len() == 1 && (last == "lib" || last == "main")))
    {
        parts.pop();
    }
    Some(parts)
}

fn graph(modules: &BTreeMap<ModulePath, &str>) -> Graph {
    let mut graph = Graph::new();
    let is_test = |module: &ModulePath| module.last().is_some_and(|name| name == "tests");
    for (from, text) in modules.iter().filter(|(module, _)| !is_test(module)) {
        for to in referenced_paths(text, from) {
            let common_length = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
            // If one module contains the other, this is not an edge between siblings.
            let (Some(source), Some(target)) = (from.get(common_length), to.get(common_length)) else {
                continue;
            };
            if modules.contains_key(&to[..=common_length]) {
                let level = graph.entry(from[..common_length].to_vec()).or_default();
                level.entry(source.clone()).or_default().insert(target.clone());
            }
        }
    }
    graph
}

/// Returns the absolute paths that a module's source refers to.
fn referenced_paths(text: &str, module: &ModulePath) -> BTreeSet<ModulePath> {
    let code = without_tests_and_comments(text);
    let mut paths = BTreeSet::new();
    for (start, base) in [("crate::", Vec::new()), ("self::", module.clone()), ("super::", parent(module))] {
        for (offset, _) in code.match_indices(start) {
            let previous_char = code[..offset].chars().next_back();
            if previous_char.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':' || c == '$') {
                continue;
            }
            collect_paths(&code[offset + start.len()..], base.clone(), &mut paths);
        }
    }
    paths
}

fn parent(module: &ModulePath) -> ModulePath {
    module[..module.len().saturating_sub(1)].to_vec()
}

/// Parses a path or a braced use tree, and adds each leaf to `paths`.
fn collect_paths(rest: &str, mut base: ModulePath, paths: &mut BTreeSet<ModulePath>) {
    let rest = rest.trim_start();
    if let Some(list) = rest.strip_prefix('{') {
        for item in items(list) {
            collect_paths(item, base.clone(), paths);
        }
        return;
    }
    let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
    match &rest[..end] {
        "" => {}
        "super" => drop(base.pop()),
        name => base.push(name.to_owned()),
    }
    match rest[end..].strip_prefix("::") {
        Some(deeper) => collect_paths(deeper, base, paths),
        None => drop(paths.insert(base)),
    }
}

/// Splits a list into its items, up to the closing brace.
fn items(list: &str) -> Vec<&str> {
    let (mut depth, mut start, mut items) = (0_i32, 0, Vec::new());
    for (offset, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                items.push(&list[start..offset]);
                return items;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&list[start..offset]);
                start = offset + 1;
            }
            _ => {}
        }
    }
    items
}

/// Strips comments and the test module. Tests come last in a file, and may have more dependencies than the
/// code under test.
fn without_tests_and_comments(text: &str) -> String {
    let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// Returns a cycle in the graph, if there is one.
fn find_cycle(edges: &BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    edges.keys().find_map(|start| {
        // Search breadth-first to report the shortest cycle.
        let mut paths = vec![vec![start.clone()]];
        let mut seen = BTreeSet::new();
        while !paths.is_empty() {
            let mut longer = Vec::new();
            for path in paths {
                for next in path.last().and_then(|last| edges.get(last)).into_iter().flatten() {
                    let path: Vec<String> = path.iter().cloned().chain([next.clone()]).collect();
                    if next == start {
                        return Some(path);
                    }
                    if seen.insert(next.clone()) {
                        longer.push(path);
                    }
                }
            }
            paths = longer;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)]) -> Vec<String> {
        let all_files: Vec<(&str, &str)> = files.iter().copied().chain([("c/Cargo.toml", "")]).collect();
        find_cycles(&Tree::from_files(&all_files))
    }

    #[test]
    fn detects_two_module_cycle() {
        let violations =
            check(&[("c/src/a.rs", "use crate::b::X;"), ("c/src/b.rs", "fn f(_: super::a::Y) {}")]);
        assert_eq!(violations, ["c/src/: a -> b -> a"]);
    }

    #[test]
    fn detects_nested_and_braced_cycles() {
        let violations = check(&[
            ("c/src/a/mod.rs", "use crate::{b, z::{One, Two}};"),
            ("c/src/a/x.rs", "use crate::z;"),
            ("c/src/b.rs", "use crate::z::Two;"),
            ("c/src/z.rs", "use crate::a::x::Three;"),
        ]);
        assert_eq!(violations, ["c/src/: a -> z -> a"]);
        let violations = check(&[
            ("c/src/a/mod.rs", ""),
            ("c/src/a/x.rs", "use super::y::Z;"),
            ("c/src/a/y.rs", "use crate::a::x;"),
        ]);
        assert_eq!(violations, ["c/src/a/: x -> y -> x"]);
    }

    #[test]
    fn ignores_parents_tests_and_comments() {
        let violations = check(&[
            ("c/src/lib.rs", "use crate::a::X; use self::b::Y;"),
            ("c/src/a.rs", "use crate::Thing; use crate::b::Y;"),
            ("c/src/b.rs", "// see crate::a\n#[cfg(test)]\nmod tests { use crate::a; }"),
        ]);
        assert!(violations.is_empty(), "{violations:?}");
    }
}
