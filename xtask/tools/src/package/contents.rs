//! The files that accompany the binary in every package: completions, man pages, licences and a starter
//! component.

use std::fs;

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;
use xtask::{guests, wasm_target};

use super::archive::{FileTree, gzip};
use super::binary::PackagedBinary;
use super::notices;

/// The component that the README's tour deploys, and its file name there.
const FIRST_COMPONENT: (&str, &str) = ("posted", "accounts.wasm");
/// The macro that starts each man page.
const PAGE_START: &str = ".TH ";

/// The paths at which shells look for the completions of installed programs.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/shardloom"),
    ("zsh", "share/zsh/vendor-completions/_shardloom"),
    ("fish", "share/fish/vendor_completions.d/shardloom.fish"),
];

/// Returns the binary and its accompanying files, relative to `/usr`.
pub(super) fn files(program: &PackagedBinary) -> Result<FileTree> {
    let mut files = FileTree::default();
    files.add_executable("bin/shardloom", program.bytes.clone());
    for (shell, path) in COMPLETIONS {
        files.add_file(path, program.run_with_args(&["completion", shell])? + "\n");
    }
    let manual = program.run_with_args(&["completion", "man"])?;
    let pages = split_pages(&manual)?;
    for (name, page) in pages {
        files.add_file(&format!("share/man/man1/{name}.1.gz"), gzip(page.as_bytes())?);
    }
    let licence = artefacts::workspace().join("LICENSE");
    files.add_file("share/doc/shardloom/LICENSE", fs::read(&licence).context("LICENSE")?);
    files.add_file("share/doc/shardloom/THIRD-PARTY-NOTICES", notices::third_party(program.architecture)?);
    files.add_file("share/doc/shardloom/RUST-COPYRIGHT.html", notices::standard_library()?);
    let (guest, name) = FIRST_COMPONENT;
    files.add_file(&format!("share/shardloom/{name}"), component(guest)?);
    Ok(files)
}

/// Reads a guest's component, and builds it first if it is missing.
fn component(name: &str) -> Result<Vec<u8>> {
    if artefacts::guest(name).is_err() {
        guests::build_rust(&wasm_target::ensure()?)?;
    }
    let path = artefacts::guest(name)?;
    fs::read(&path).with_context(|| path.display().to_string())
}

/// Splits concatenated man pages and returns them with their names. Any preamble before a title is repeated
/// after it.
fn split_pages(manual: &str) -> Result<Vec<(String, String)>> {
    let start_offsets: Vec<usize> = manual
        .match_indices(PAGE_START)
        .map(|(offset, _)| offset)
        .filter(|offset| *offset == 0 || manual.as_bytes()[offset - 1] == b'\n')
        .collect();
    ensure!(!start_offsets.is_empty(), "the binary prints no manual");
    let end_offsets = start_offsets.iter().skip(1).copied().chain([manual.len()]);
    let pages = start_offsets.iter().zip(end_offsets).map(|(start, end)| {
        let page = &manual[*start..end];
        let name = page[PAGE_START.len()..].split_whitespace().next().unwrap_or_default();
        (name.replace('\\', ""), page.to_owned())
    });
    Ok(pages.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_manual_at_titles() {
        let manual = ".ds\n.TH shardloom 1\nSee .TH here\n.TH shardloom\\-node 1\nmore";
        let pages = split_pages(manual).unwrap();
        let names: Vec<&str> = pages.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["shardloom", "shardloom-node"]);
        assert_eq!(pages.iter().map(|(_, page)| page.as_str()).collect::<String>(), manual[4..]);
        assert!(super::split_pages("usage").is_err());
    }
}
