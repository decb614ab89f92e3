//! Links in Markdown pages: each leads to a file or folder of the repository, and to a heading that is there.

use std::collections::{BTreeMap, BTreeSet};

use crate::Tree;

/// Links that lead nowhere. Those to other sites are not followed.
pub fn broken(tree: &Tree) -> Vec<String> {
    let mut wrong = Vec::new();
    for (page, text) in tree.files().filter(|(path, _)| path.ends_with(".md")) {
        for (number, line) in prose(text) {
            for link in links(line).iter().filter(|link| !link.contains(':')) {
                if let Err(reason) = follow(tree, page, link) {
                    wrong.push(format!("{page}:{number}: {link} {reason}"));
                }
            }
        }
    }
    wrong
}

fn follow(tree: &Tree, page: &str, link: &str) -> Result<(), &'static str> {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { Some(page.to_owned()) } else { resolve(page, file) };
    let target = target.filter(|target| tree.has(target)).ok_or("leads to no file")?;
    if heading.is_empty() || tree.text(&target).is_some_and(|text| anchors(text).contains(heading)) {
        Ok(())
    } else {
        Err("leads to no heading")
    }
}

/// The path from the root that a link of this page names; none if it leaves the repository.
fn resolve(page: &str, file: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// The lines outside of fenced blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

/// The targets of the links in a line, apart from what stands between backticks.
fn links(line: &str) -> Vec<String> {
    let mut parts: Vec<&str> = line.split('`').collect();
    // With an odd number of backticks, code goes on in another line, and it is unknown which parts are code.
    if parts.len() % 2 == 1 {
        parts = parts.into_iter().step_by(2).collect();
    }
    let text = parts.concat();
    text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect()
}

/// The names by which the headings of a page can be linked to. Repeated ones are numbered, as on GitHub.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut seen = BTreeMap::<String, usize>::new();
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    let numbered = headings.map(|(_, heading)| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let name = words.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "");
        match *seen.entry(name.clone()).and_modify(|before| *before += 1).or_default() {
            0 => name,
            before => format!("{name}-{before}"),
        }
    });
    numbered.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: &str = "# Rule 1: `a`, b\n## Twice\n## Twice\n```sh\n# comment\n```";

    fn check(text: &str) -> Vec<String> {
        broken(&Tree::of(&[("docs/a.md", text), ("docs/design/b.md", OTHER), ("src/c.rs", "")]))
    }

    #[test]
    fn links_to_files_folders_and_headings_pass() {
        let text = "# Top\n[a](#top) [b](design/b.md#rule-1-a-b) [c](design/b.md#twice-1) [d](../src/)\n\
                    [`e`](../src/c.rs) [f](https://example.org/none) `g[0](none)`\n```js\nh[0](none)\n```";
        assert_eq!(check(text), Vec::<String>::new());
    }

    #[test]
    fn a_link_that_leads_nowhere_is_found() {
        for link in ["b.md", "../sr", "../../docs/a.md"] {
            assert_eq!(check(&format!("\n[`a`]({link})")), [format!("docs/a.md:2: {link} leads to no file")]);
        }
        for link in ["#none", "design/b.md#comment", "design/b.md#twice-2"] {
            assert_eq!(check(&format!("[a]({link})")), [format!("docs/a.md:1: {link} leads to no heading")]);
        }
    }
}
