//! Tests over processes share a machine with all that it does besides. One that fails is tried once more,
//! alone, and what passes only then is said at the end: it is a fault, often one of the product.

use anyhow::{Result, bail};

use crate::programs::Program;

/// More tests than this do not fail by chance.
const TRIED_AGAIN_MAX: usize = 5;

/// Runs a program; says which of its tests have passed at the second try only.
///
/// # Errors
/// A test has failed twice, or too many have failed.
pub(crate) fn run(program: &Program, arguments: &[String]) -> Result<Vec<String>> {
    let mut failed = Vec::new();
    let first = program.step(arguments)?.run_and_read(|line| failed.extend(failed_test(line)));
    let Err(error) = first else { return Ok(Vec::new()) };
    if failed.is_empty() || failed.len() > TRIED_AGAIN_MAX {
        return Err(error);
    }
    eprintln!("once more, each alone: {}", failed.join(", "));
    let alone = ["--exact", "--test-threads=1"].map(str::to_owned).into_iter().chain(failed.clone());
    if let Err(again) = program.step(&alone.collect::<Vec<_>>())?.run_and_read(|_| {}) {
        bail!("{again:#}, at the second try, too");
    }
    Ok(failed)
}

/// The test that a line of the test runner says has failed.
fn failed_test(line: &str) -> Option<String> {
    let (name, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
    outcome.starts_with("FAILED").then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_failed_tests_are_read() {
        let lines = [
            "test a::b ... FAILED",
            "test a::c ... ok",
            "test result: FAILED. 1 passed",
            "a test ... FAILED",
        ];
        assert_eq!(lines.map(failed_test), [Some("a::b".to_owned()), None, None, None]);
    }
}
