//! The parts of `runtime/node`: each has its line in the table of `lib.rs`, and uses only those below it.

use crate::{Tree, cycles};

const SOURCE: &str = "runtime/node/src/";

/// Parts that the table lacks, and imports that go up in it.
pub fn misplaced(tree: &Tree) -> Vec<String> {
    let root = tree.text(&format!("{SOURCE}lib.rs")).unwrap_or_default();
    let table: Vec<&str> =
        root.lines().filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next()).collect();
    let place = |part: &str| table.iter().position(|listed| *listed == part);
    let parts = root
        .lines()
        .filter_map(|line| line.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';'));
    let unlisted = parts.filter(|part| place(part).is_none());
    let mut wrong: Vec<String> =
        unlisted.map(|part| format!("{SOURCE}lib.rs: the table lacks {part}")).collect();
    for (part, used) in cycles::top_level(tree, SOURCE) {
        let is_above = |other: &&String| place(other).is_some_and(|at| Some(at) < place(&part));
        wrong.extend(
            used.iter()
                .filter(is_above)
                .map(|other| format!("{SOURCE}{part} uses {other}, which is above it")),
        );
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "//! | [`front`] | HTTP |\n//! | [`calls`] | calls |\npub mod calls;\npub mod front;";

    fn check(root: &str, front: &str, calls: &str) -> Vec<String> {
        let [lib, one, other] = ["lib.rs", "front/mod.rs", "calls.rs"].map(|file| format!("{SOURCE}{file}"));
        misplaced(&Tree::of(&[(&lib, root), (&one, front), (&other, calls)]))
    }

    #[test]
    fn an_import_that_goes_up_is_found_though_it_makes_no_circle() {
        assert!(check(ROOT, "use crate::calls::Router;", "").is_empty());
        let found = check(ROOT, "", "use crate::front::Table;");
        assert_eq!(found, ["runtime/node/src/calls uses front, which is above it"]);
    }

    #[test]
    fn a_part_without_a_line_is_found() {
        let found = check(&format!("{ROOT}\nmod rest;"), "", "");
        assert_eq!(found, ["runtime/node/src/lib.rs: the table lacks rest"]);
    }
}
