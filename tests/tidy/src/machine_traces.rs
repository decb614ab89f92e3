//! Finds traces of an author's machine: its local paths and the hosts that it downloaded from.

use crate::Tree;

/// Prefixes of paths that exist only on one machine. They are split so that this file does not match itself.
const PATHS: [&str; 4] =
    [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/wo", "rk/"), concat!("/Use", "rs/")];
/// Hosts of package registries and of mirrors.
const HOSTS: [&str; 8] = [
    concat!("arti", "factory"),
    concat!("index.cra", "tes.io"),
    concat!("static.cra", "tes.io"),
    concat!("registry.npm", "js.org"),
    concat!("pypi", ".org"),
    concat!("python", "hosted.org"),
    concat!("deb.deb", "ian.org"),
    concat!(".inter", "nal/"),
];
/// The address of a gateway's inner calls, which is the same on every machine.
const GATEWAY_URL: &str = "http://shardloom.internal/";

/// Reports machine-specific absolute paths and registry hosts in any tracked text file.
pub fn traces(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in tree.files() {
        for (number, line) in text.lines().enumerate() {
            let line = &line.replace(GATEWAY_URL, "");
            let matched_trace = PATHS.iter().find(|trace| contains_path(line, trace));
            let matched_trace = matched_trace.or_else(|| HOSTS.iter().find(|host| line.contains(*host)));
            if let Some(trace) = matched_trace {
                violations.push(format!("{path}:{}: {trace}", number + 1));
            }
        }
    }
    violations
}

/// Returns whether `line` contains a path that starts with `start`, as opposed to containing it in the
/// middle.
fn contains_path(line: &str, start: &str) -> bool {
    line.match_indices(start).any(|(offset, _)| {
        let previous_char = line[..offset].chars().next_back();
        previous_char.is_none_or(|c| !c.is_alphanumeric() && !"_-.~}*/".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_machine_traces() {
        for trace in PATHS.iter().chain(&HOSTS) {
            let text = format!("first\nsee {trace}x for more");
            assert_eq!(traces(&Tree::from_files(&[("notes.md", &text)])), [format!("notes.md:2: {trace}")]);
        }
    }

    #[test]
    fn ignores_prefix_inside_path() {
        let text = format!("route = '/v1{}x'", PATHS[2]);
        assert!(traces(&Tree::from_files(&[("a.rs", &text)])).is_empty());
    }
}
