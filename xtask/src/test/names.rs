//! Checks that every test name in a filter matches a test. Otherwise a renamed test would silently leave its
//! tier. nextest itself rejects only unknown packages and binaries.

use std::fs;

use anyhow::{Context, Result, bail, ensure};

use super::filters;
use super::nextest::{self, ListedTest};
use crate::suite::Tier;
use crate::wasm_target::repository;

const CONFIGURATION: &str = ".config/nextest.toml";
/// The names that follow this text in a filter must be process tests, whose modules other crates also have.
const PROCESS_SCOPE: &str = "binary(processes) &";

/// Checks the filters whose tests this tier builds.
pub(super) fn check(tier: Tier) -> Result<()> {
    let configuration = fs::read_to_string(repository().join(CONFIGURATION)).context(CONFIGURATION)?;
    let own_filters = if tier >= Tier::Ci { filters::all() } else { Vec::new() };
    let tests = nextest::list(tier, &own_filters)?;
    for filter in configuration.split("filter =").skip(1) {
        check_filter(filter, &tests).context(CONFIGURATION)?;
    }
    own_filters
        .iter()
        .try_for_each(|filter| check_filter(filter, &tests))
        .context("a filter in xtask/src/test")
}

fn check_filter(filter: &str, tests: &[ListedTest]) -> Result<()> {
    let (general, scoped) = filter.split_once(PROCESS_SCOPE).unwrap_or((filter, ""));
    check_patterns(general, &Vec::from_iter(tests))?;
    check_patterns(scoped, &Vec::from_iter(tests.iter().filter(|test| test.binary == "processes")))
}

fn check_patterns(filter: &str, tests: &[&ListedTest]) -> Result<()> {
    for rest in filter.split("test(").skip(1) {
        let (pattern, _) = rest.split_once(')').context("a parenthesis is not closed")?;
        let has_match = if let Some(name) = pattern.strip_prefix('=') {
            tests.iter().any(|test| test.name == name)
        } else if let Some(prefix) = pattern.strip_prefix("/^").and_then(|regex| regex.strip_suffix('/')) {
            tests.iter().any(|test| test.name.starts_with(prefix))
        } else {
            // One alternative of a regular expression could hide that another matches nothing.
            bail!("write test({pattern}) as test(=NAME) or test(/^PREFIX/)");
        };
        ensure!(has_match, "test({pattern}) matches no test");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_pattern_that_matches_nothing() {
        let tests = [("processes", "join::expires"), ("it", "dev::starts")]
            .map(|(binary, name)| ListedTest { binary: binary.to_owned(), name: name.to_owned() });
        let error = |filter| check_filter(filter, &tests).err().map(|error| error.to_string());
        assert_eq!(error("test(=dev::starts) | binary(processes) & test(/^join::/)"), None);
        for (filter, expected) in [
            ("test(/^dev::/) | test(=join::expire)", "test(=join::expire) matches no test"),
            ("all() - test(/^jion::/)", "test(/^jion::/) matches no test"),
            ("binary(processes) & test(/^dev::/)", "test(/^dev::/) matches no test"),
            ("test(/^(join|jion)::/)", "write test(/^(join|jion) as test(=NAME) or test(/^PREFIX/)"),
        ] {
            assert_eq!(error(filter).as_deref(), Some(expected));
        }
    }
}
