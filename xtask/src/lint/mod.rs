//! Linters and type checkers for Python, JavaScript, TypeScript and Go.
//!
//! Every file is linted, and every file that is not a test is also type-checked. The files in
//! `xtask/lint/exempt.txt` are skipped. A language's tools are installed when it has a file to check.

mod go;
mod javascript;
mod python;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::wasm_target::{output, repository};

/// A checker returns one finding per line, each starting with the path of a file that it was given.
type Checker = fn(&Path, &[&str]) -> Result<Vec<String>>;

const CHECKERS: [(&[&str], Checker); 3] = [
    (&["py", "pyi"], python::check),
    (&["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"], javascript::check),
    (&["go"], go::check),
];

/// Checks the files that git tracks or would track.
pub(crate) fn run() -> Result<()> {
    eprintln!("==> linters and type checkers");
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let listing = output(Command::new("git").args(list).current_dir(repository()))?;
    let files = listing.split_terminator('\0').filter(|file| repository().join(file).exists()).collect();
    let exempt = std::fs::read_to_string(config("exempt.txt"))?;
    let findings = check(repository(), &without_exempt(files, &exempt)?)?;
    ensure!(findings.is_empty(), "the linters or type checkers failed:\n{}", findings.join("\n"));
    Ok(())
}

fn without_exempt<'a>(mut files: BTreeSet<&'a str>, exempt: &str) -> Result<Vec<&'a str>> {
    for file in exempt.lines().filter(|line| !line.starts_with('#')) {
        // A stale line would exempt a new file of the same name.
        ensure!(files.remove(file), "{file} does not exist: remove it from xtask/lint/exempt.txt");
    }
    Ok(files.into_iter().collect())
}

/// Checks files, given relative to `root`.
fn check(root: &Path, files: &[&str]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for (extensions, checker) in CHECKERS {
        let matches = |file: &&str| file.rsplit_once('.').is_some_and(|(_, end)| extensions.contains(&end));
        let files: Vec<&str> = files.iter().copied().filter(matches).collect();
        if !files.is_empty() {
            findings.extend(checker(root, &files)?);
        }
    }
    Ok(findings)
}

fn is_test(file: &str) -> bool {
    let (directory, name) = file.rsplit_once('/').unwrap_or(("", file));
    directory.split('/').any(|part| ["test", "tests", "testdata"].contains(&part))
        || name.starts_with("test_")
        || name.contains("_test.")
        || name.contains(".test.")
}

fn config(name: &str) -> PathBuf {
    repository().join("xtask/lint").join(name)
}

/// Returns the closest directory above `file` that contains `marker`.
fn enclosing(root: &Path, file: &str, marker: &str) -> Option<PathBuf> {
    let directories = Path::new(file).ancestors().skip(1).map(|directory| root.join(directory));
    directories.into_iter().find(|directory| directory.join(marker).exists())
}

/// Runs a tool. Returns nothing if it succeeds, and the lines of its output if it fails.
fn diagnostics(command: &mut Command) -> Result<Vec<String>> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("starting {command:?}"))?;
    if output.status.success() {
        return Ok(Vec::new());
    }
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(!text.trim().is_empty(), "{command:?} failed: {}", output.status);
    Ok(text.lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Runs the real tools on `checked_files`, with `exempt` next to them. Returns the files with findings.
    fn rejected(checked_files: &[(&'static str, &str)], exempt: &[(&str, &str)]) -> Vec<&'static str> {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in checked_files.iter().chain(exempt) {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let files: Vec<&str> = checked_files.iter().map(|(file, _)| *file).collect();
        let findings = check(root.path(), &files).unwrap().join("\n");
        println!("{findings}");
        assert!(exempt.iter().all(|(file, _)| !findings.contains(file)));
        files.into_iter().filter(|file| findings.contains(file)).collect()
    }

    #[test]
    fn checks_python() {
        let untyped_source = "def one(value):\n    return value\n";
        let checked_files = [
            ("a/good.py", "from old import one\n\n\ndef two() -> int:\n    return int(one(2))\n"),
            ("a/untyped.py", untyped_source),
            ("b/good.py", "ONE: int = 1\n"),
            ("tests/plain.py", untyped_source),
            ("tests/unused.py", "import os\n"),
        ];
        assert_eq!(
            rejected(&checked_files, &[("a/old.py", untyped_source)]),
            ["a/untyped.py", "tests/unused.py"]
        );
    }

    #[test]
    fn checks_javascript() {
        let untyped_source = "export const one = (value) => value;\n";
        let checked_files = [
            ("a/good.mjs", "import { one } from './old.mjs';\nexport const two = one(2);\n"),
            ("a/untyped.mjs", untyped_source),
            ("a/wrong.mts", "export const one: string = 1;\n"),
            ("a/plain.test.mjs", untyped_source),
            ("a/unused.test.mts", "const one = 1;\n"),
        ];
        let expected = ["a/untyped.mjs", "a/wrong.mts", "a/unused.test.mts"];
        assert_eq!(rejected(&checked_files, &[("a/old.mjs", untyped_source)]), expected);
    }

    #[test]
    fn checks_go() {
        let self_assignment = |name| format!("package a\n\nfunc {name}(x int) {{\n\tx = x\n}}\n");
        let checked_files = [
            ("m/a/good.go", "package a\n\nconst One = 1\n"),
            ("m/a/vet.go", &self_assignment("New")),
            ("m/a/format.go", "package a\nconst   Two = 2\n"),
            ("m/b/wasm.go", "//go:build wasip1\n\npackage b\n\nvar One string = 1\n"),
            ("template/main.go", "package main\n\nfunc main() { missing() }\n"),
        ];
        let exempt = [("m/go.mod", "module m\n\ngo 1.24\n"), ("m/a/old.go", &self_assignment("Old"))];
        let expected = ["m/a/vet.go", "m/a/format.go", "m/b/wasm.go", "template/main.go"];
        assert_eq!(rejected(&checked_files, &exempt), expected);
    }

    #[test]
    fn stale_exemption_fails() {
        let files = || BTreeSet::from(["new.py", "old.py"]);
        assert_eq!(without_exempt(files(), "# A comment.\nold.py\n").unwrap(), ["new.py"]);
        assert!(without_exempt(files(), "gone.py\n").is_err());
    }
}
