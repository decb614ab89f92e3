//! Retries failed process tests, which share the machine with other work. A failed test is run once more,
//! alone. Tests that pass only on the retry are reported at the end, because that indicates a bug, often in
//! the product.

use anyhow::{Result, bail};

use crate::test_binaries::TestBinary;

/// More failures than this are not considered flaky.
const RETRIED_TESTS_MAX: usize = 5;

/// Runs a test binary, and returns the tests that passed only on the retry. Fails if a test fails twice or
/// too many tests fail.
pub(crate) fn run(program: &TestBinary, arguments: &[String]) -> Result<Vec<String>> {
    let mut failed = Vec::new();
    let first = program.step(arguments)?.run_and_read(|line| failed.extend(failed_test(line)));
    let Err(error) = first else { return Ok(Vec::new()) };
    if failed.is_empty() || failed.len() > RETRIED_TESTS_MAX {
        return Err(error);
    }
    eprintln!("once more, each alone: {}", failed.join(", "));
    let alone = ["--exact", "--test-threads=1"].map(str::to_owned).into_iter().chain(failed.clone());
    if let Err(retry_error) = program.step(&alone.collect::<Vec<_>>())?.run_and_read(|_| {}) {
        bail!("{retry_error:#}, at the second try, too");
    }
    Ok(failed)
}

/// Parses the name of a failed test from a line of the test runner's output.
fn failed_test(line: &str) -> Option<String> {
    let (name, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
    outcome.starts_with("FAILED").then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_failed_test_names() {
        let lines = [
            "test a::b ... FAILED",
            "test a::c ... ok",
            "test result: FAILED. 1 passed",
            "a test ... FAILED",
        ];
        assert_eq!(lines.map(failed_test), [Some("a::b".to_owned()), None, None, None]);
    }
}
