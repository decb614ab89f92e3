//! `cargo xtask test`: builds the guests and the binary, and runs the tests.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use shardloom_harness::artefacts;

use crate::{
    c_guest, client_packages, conformance, dashboard, debian, go_guest, guests, javascript_guest, nextest,
    package_checks, parallel, python_guest, step, wasm_target,
};

/// The guest SDK and the guests that are tested with it. They are outside the workspace, because guest
/// authors copy them.
pub(crate) const SDK_MANIFESTS: [&str; 4] = [
    "sdk/rust/Cargo.toml",
    "sdk/rust/macros/Cargo.toml",
    "sdk/rust/conformance/Cargo.toml",
    "examples/inventory/Cargo.toml",
];

/// Their target directory. It is inside `target`, so that their dependencies are cached with everything else.
pub(crate) const SDK_TARGET: &str = "target/sdk";

/// The examples that have their own npm packages.
const NPM_EXAMPLES: [&str; 3] = ["examples/agent", "examples/editor", "examples/issue-tracker"];

/// Build the guests and run the tests.
#[derive(Args)]
pub(crate) struct Test {
    /// Run only the Rust tests that start no cluster and no simulation.
    #[arg(long, conflicts_with = "all")]
    quick: bool,
    /// Also run the long tests.
    #[arg(long)]
    all: bool,
    /// Arguments for `cargo nextest run`, such as part of a test's name. Only the matching Rust tests run.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Test {
    pub(crate) fn run(self) -> Result<()> {
        let mut times = PhaseTimes::default();
        let toolchain = wasm_target::ensure()?;
        times.measure("components for tests", || guests::build_all(&toolchain))?;
        // Building all tests also builds the binary. Building it alone would enable different dependency
        // features and compile it again.
        times.measure("compiling", || step::cargo(["test", "--locked", "--workspace", "--no-run"]).run())?;
        artefacts::use_binary(artefacts::profile_directory()?.join("shardloom"));
        if self.quick {
            return times.measure("Rust tests", || nextest::run("quick", &self.arguments));
        }
        install_tools(self.all);
        client_packages::install()?;
        if !self.arguments.is_empty() {
            return times.measure("Rust tests", || nextest::run("all", &self.arguments));
        }
        times.measure("Rust tests", || nextest::run(if self.all { "all" } else { "default" }, &[]))?;
        times.measure("conformance, SDKs, examples and doc tests", || {
            // The first needs the most CPU time. The second mostly waits for short single-threaded programs.
            parallel::join(
                || conformance::build_and_test(&toolchain, self.all),
                || rust_sdk_and_docs().and_then(|()| test_other_languages(self.all)),
            )
        })?;
        times.measure("dashboard", test_dashboard)?;
        if self.all {
            times.measure("npm packages", test_npm_packages)?;
        }
        Ok(())
    }
}

/// The duration of each phase. They are printed on drop, whether or not the run failed.
#[derive(Default)]
struct PhaseTimes(Vec<(&'static str, Duration)>);

impl PhaseTimes {
    fn measure<T>(&mut self, phase: &'static str, run: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = run();
        self.0.push((phase, started.elapsed()));
        result
    }
}

impl Drop for PhaseTimes {
    fn drop(&mut self) {
        for (phase, time) in &self.0 {
            eprintln!("{:5} s  {phase}", time.as_secs());
        }
    }
}

/// Installs the tools that tests need: nftables for network partitions, dnsmasq for DNS, nginx, HAProxy and
/// Caddy as proxies, and sqlite3 to open exports. If one is unavailable, its tests report that they are
/// skipped.
fn install_tools(include_all: bool) {
    if include_all {
        package_checks::fetch();
    }
    if let Err(error) = go_guest::fetch() {
        eprintln!("tests that need Go are skipped: {error:#}");
    }
    let required_tools = [
        ("nft", "--version", "nftables"),
        ("dnsmasq", "--version", "dnsmasq-base"),
        ("nginx", "-v", "nginx-light"),
        ("haproxy", "-v", "haproxy"),
        ("caddy", "version", "caddy"),
        ("sqlite3", "-version", "sqlite3"),
    ];
    for (program, version, package) in required_tools {
        if !wasm_target::succeeds(Command::new(program).arg(version))
            && let Err(error) = debian::install(package)
        {
            eprintln!("tests that need {program} are skipped: {error:#}");
        }
    }
}

fn rust_sdk_and_docs() -> Result<()> {
    let binary = artefacts::binary()?;
    step::cargo(["test", "--locked", "--workspace", "--doc"]).env("SHARDLOOM_BIN", &binary).run()?;
    SDK_MANIFESTS.iter().try_for_each(|manifest| {
        let arguments = ["test", "--locked", "--manifest-path", manifest, "--target-dir", SDK_TARGET];
        step::cargo(arguments).env("SHARDLOOM_BIN", &binary).run()
    })
}

/// The browser tests. They run last and alone, because a browser and three nodes fill two cores.
fn test_dashboard() -> Result<()> {
    if !wasm_target::succeeds(Command::new("npm").arg("--version")) {
        eprintln!("the dashboard tests are skipped: npm is not installed");
        return Ok(());
    }
    dashboard::test(&artefacts::binary()?)
}

/// Runs npm packages in handlers on a node. The tests use the browser that the dashboard tests install.
fn test_npm_packages() -> Result<()> {
    if !wasm_target::succeeds(Command::new("npm").arg("--version")) {
        eprintln!("the tests of npm packages are skipped: npm is not installed");
        return Ok(());
    }
    for package in ["sdk/javascript", "tests/packages"].into_iter().chain(NPM_EXAMPLES) {
        javascript_guest::install_packages(&wasm_target::repository().join(package))?;
    }
    let npm = step::program("npm", ["--prefix", "tests/packages", "test", "--silent"]);
    npm.env("SHARDLOOM_BIN", artefacts::binary()?).run()
}

/// Runs the tests in other languages. Prints a notice for each language that is not installed.
fn test_other_languages(include_all: bool) -> Result<()> {
    if !include_all {
        // Both suites build and compile components. The conformance suite still covers both SDKs.
        eprintln!("skipping the tests of the JavaScript and Python handler SDKs: `--all` runs them");
    }
    let sdk = wasm_target::repository().join("sdk");
    // Handler tests use `shardloom world` from `PATH`. Setting `SHARDLOOM_BIN` would also enable the tests
    // that need a cluster.
    let program = artefacts::binary()?.parent().map(Path::to_path_buf);
    let path = env::join_paths(
        program.into_iter().chain(env::split_paths(&env::var_os("PATH").unwrap_or_default())),
    )?;
    let test_command = |runner: &str| {
        let mut tests = Command::new(runner);
        tests.env("PATH", &path);
        tests
    };
    if wasm_target::succeeds(Command::new("python3").arg("--version")) {
        if include_all {
            python_guest::test(&artefacts::binary()?)?;
        }
        let mut tests = test_command("python3");
        tests.current_dir(sdk.join("client-python")).args(["-m", "unittest", "discover", "--quiet", "tests"]);
        tests.env("PYTHONPATH", client_packages::python_directory()?);
        wasm_target::run(tests.env("PYTHONDONTWRITEBYTECODE", "1"))?;
        let mut tests = test_command("python3");
        tests.current_dir(wasm_target::repository().join("examples/leaderboard"));
        tests.args(["-m", "unittest", "--quiet"]).env("PYTHONPATH", sdk.join("python"));
        wasm_target::run(tests.env("PYTHONDONTWRITEBYTECODE", "1"))?;
        go_guest::test(&artefacts::binary()?)?;
    } else {
        eprintln!("the tests in Python and Go are skipped: python3 is not installed");
    }
    if wasm_target::succeeds(Command::new("npm").arg("--version")) {
        // The examples use the SDK's TypeScript compiler and bundler.
        javascript_guest::install_packages(&sdk.join("javascript"))?;
        for package in NPM_EXAMPLES {
            javascript_guest::install_packages(&wasm_target::repository().join(package))?;
        }
        let quick = ["sdk/client-javascript", "examples/booking", "examples/session-store"];
        for package in quick.into_iter().chain(NPM_EXAMPLES).chain(include_all.then_some("sdk/javascript")) {
            let mut tests = test_command("npm");
            tests.current_dir(wasm_target::repository().join(package));
            wasm_target::run(tests.args(["test", "--silent"]))?;
        }
    } else {
        eprintln!("the tests in JavaScript are skipped: npm is not installed");
    }
    c_guest::test(&artefacts::binary()?)
}
