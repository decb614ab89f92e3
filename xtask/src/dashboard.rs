//! The dashboard tests, which check its types against the API description and run it in a real browser.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::{debian, step, wasm_target};

/// The common names of the browser executable.
const BROWSERS: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];

/// Runs the tests against a binary. The browser tests run only if a browser exists or Debian's can be
/// installed.
pub(crate) fn test(binary: &Path) -> Result<()> {
    let has_browser = std::env::var_os("CHROMIUM").is_some()
        || BROWSERS.iter().any(|name| wasm_target::succeeds(Command::new(name).arg("--version")));
    if !has_browser && let Err(error) = debian::install("chromium") {
        eprintln!("the page is not tested in a browser: {error:#}");
    }
    let steps: [&[&str]; 3] = [
        &["ci", "--no-audit", "--no-fund", "--silent"],
        &["run", "types", "--silent"],
        &["test", "--silent"],
    ];
    steps.into_iter().try_for_each(|args| {
        let npm = step::program("npm", ["--prefix", "tests/page"].iter().chain(args));
        npm.env("SHARDLOOM_BIN", binary).run()
    })
}
