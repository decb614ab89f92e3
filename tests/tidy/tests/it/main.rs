//! Runs every check on the repository itself.

use shardloom_tidy::{
    Tree, code_map, cycles, files, layers, links, machine_traces, node_layers, python_modules, rules,
    versions, width,
};

#[track_caller]
fn assert_clean(check: fn(&Tree) -> Vec<String>) {
    let problems = check(&Tree::from_repository().expect("the repository can be read"));
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn heavy_libraries_are_confined() {
    assert_clean(layers::misplaced_libraries);
}

#[test]
fn crates_are_layered() {
    assert_clean(layers::layering_violations);
}

#[test]
fn architecture_page_matches_manifests() {
    assert_clean(code_map::outdated);
}

#[test]
fn node_modules_are_layered() {
    assert_clean(node_layers::misplaced);
}

#[test]
fn comments_fit_line_width() {
    assert_clean(width::wide_comments);
}

#[test]
fn no_module_cycles() {
    assert_clean(cycles::find_cycles);
}

#[test]
fn sources_have_module_docs() {
    assert_clean(files::undocumented);
}

#[test]
fn sources_have_meaningful_names() {
    assert_clean(files::vague_names);
}

#[test]
fn no_unfinished_work() {
    assert_clean(files::unfinished_work);
}

#[test]
fn no_broken_links() {
    assert_clean(links::broken);
}

#[test]
fn no_machine_specific_paths() {
    assert_clean(machine_traces::traces);
}

#[test]
fn protocol_page_matches_rules() {
    assert_clean(rules::mismatches);
}

#[test]
fn cited_rules_exist() {
    assert_clean(rules::unknown_citations);
}

#[test]
fn python_packages_share_no_module() {
    assert_clean(python_modules::collisions);
}

#[test]
fn packages_have_the_version_of_the_binary() {
    assert_clean(versions::mismatches);
}
