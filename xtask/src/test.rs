//! `cargo xtask test`: builds the guests and the binary, and runs the tests.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Error, Result, bail};
use clap::Args;
use shardloom_harness::artefacts;

use crate::test_binaries::{self, TestBinary};
use crate::{
    c_guest, conformance, dashboard, debian, go_guest, guests, package_checks, parallel, python_guest, retry,
    step, wasm_target,
};

/// The guest SDK and its conformance guest. They are outside the workspace, because guest authors copy them.
pub(crate) const SDK_MANIFESTS: [&str; 2] = ["sdk/rust/Cargo.toml", "sdk/rust/conformance/Cargo.toml"];

/// Their target directory. It is inside `target`, so that their dependencies are cached with everything else.
pub(crate) const SDK_TARGET: &str = "target/sdk";

/// The number of concurrent process tests in addition to one per CPU. They spend half their time waiting for
/// leases and elections.
const EXTRA_PROCESS_TESTS: usize = 2;

/// The number of concurrent tests per CPU for all other binaries, which spend more than half their time
/// waiting.
const TESTS_PER_CPU: usize = 2;

/// The CPU-bound test binary, which runs at low priority.
const CPU_BOUND: (&str, &str) = ("tests/simulation", "it");

/// The binary that waits the most, for leases and elections. It runs in the background.
const MOSTLY_IDLE: (&str, &str) = ("runtime/cluster", "it");

/// The binary whose tests start processes.
const PROCESSES: (&str, &str) = ("tests/cluster", "processes");

/// Process tests that observe how a node reacts to an idle machine, and so cannot run beside others.
const EXCLUSIVE: &str = "threads::";

/// The package tests. They bootstrap a Debian system first, so only `--all` runs them.
const PACKAGES: (&str, &str) = ("xtask", "it");

/// The names of the process tests that only `--all` runs, one per line.
const LONG_TESTS: &str = include_str!("../long-tests.txt");

/// Build the guests and run the tests.
#[derive(Args)]
pub(crate) struct Test {
    /// Also run the long tests, and the test binaries that have not changed since they last passed.
    #[arg(long)]
    all: bool,
    /// Passed on to `cargo test`, in place of --workspace.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Test {
    pub(crate) fn run(self) -> Result<()> {
        let mut times = PhaseTimes::default();
        let toolchain = wasm_target::ensure()?;
        times.measure("components for tests", || guests::build_all(&toolchain))?;
        if !self.arguments.is_empty() {
            let binary = step::build_binary(false)?;
            let arguments = ["test", "--locked"].map(str::to_owned).into_iter().chain(self.arguments);
            return step::cargo(arguments).env("SHARDLOOM_BIN", binary).run();
        }
        let flaky = test_workspace(self.all, &mut times)?;
        times.measure("conformance, SDKs, examples and doc tests", || {
            // The first needs the most CPU time. The second mostly waits for short single-threaded programs.
            parallel::join(
                || conformance::build_and_test(&toolchain),
                || rust_sdk_and_docs().and_then(|()| test_other_languages(self.all)),
            )
        })?;
        times.measure("dashboard", test_dashboard)?;
        for test in flaky {
            eprintln!("PASSED AT THE SECOND TRY ONLY, which is a fault: {test}");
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

/// Runs all workspace tests, and builds the `shardloom` binary for the later steps. Returns the tests that
/// passed only on a retry.
fn test_workspace(all: bool, times: &mut PhaseTimes) -> Result<Vec<String>> {
    // Building all tests also builds the binary. Building it alone would enable different dependency features
    // and compile it again.
    let mut programs = test_binaries::build()?;
    let binary = artefacts::profile_directory()?.join("shardloom");
    artefacts::use_binary(binary);
    install_tools();
    if all {
        package_checks::fetch();
    } else {
        eprintln!("skipping the package tests: `--all` runs them");
        programs.retain(|program| !program.is(PACKAGES.0, PACKAGES.1));
    }
    if let Err(error) = go_guest::fetch() {
        eprintln!("tests that need Go are left out: {error:#}");
    }
    let (skipped, wanted): (Vec<_>, Vec<_>) =
        programs.iter().partition(|program| !all && program.has_passed());
    for TestBinary { package, target, .. } in skipped {
        eprintln!("{} ({target}) has passed as it is: `--all` runs it again", package.display());
    }
    let (processes, in_process): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|program| program.is(PROCESSES.0, PROCESSES.1));
    // Collect all failures in one run, because another run takes just as long.
    let failed = times.measure("tests within processes", || run_in_process_tests(in_process))?;
    let (mut flaky, mut failed) = (Vec::new(), failed);
    for program in processes {
        let mut shared = Vec::from(threads(cores() + EXTRA_PROCESS_TESTS));
        shared.push(format!("--skip={EXCLUSIVE}"));
        if !all {
            eprintln!("skipping the tests in xtask/long-tests.txt: `--all` runs them");
            let names = LONG_TESTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            shared.extend(names.map(|name| format!("--skip={name}")));
        }
        let [alone] = threads(1);
        for (phase, arguments) in
            [("process tests", shared), ("exclusive process tests", vec![alone, EXCLUSIVE.to_owned()])]
        {
            match times.measure(phase, || retry::run(program, &arguments)) {
                Ok(tests) => flaky.extend(tests),
                Err(error) => failed.push(error),
            }
        }
    }
    if !failed.is_empty() {
        bail!("{}", failed.iter().map(|error| format!("{error:#}")).collect::<Vec<_>>().join("\n"));
    }
    Ok(flaky)
}

/// Runs the binaries whose tests start no processes, and returns their failures.
fn run_in_process_tests(programs: Vec<&TestBinary>) -> Result<Vec<Error>> {
    let threads = threads(cores() * TESTS_PER_CPU);
    let (mut background, mut failed, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for program in programs {
        if program.is(CPU_BOUND.0, CPU_BOUND.1) {
            background.push((program, program.low_priority_step()?.start_in_background()?));
        } else if program.is(MOSTLY_IDLE.0, MOSTLY_IDLE.1) {
            background.push((program, program.step(&threads)?.start_in_background()?));
        } else {
            others.push(program);
        }
    }
    for program in others {
        let result = program.step(&threads)?.run_and_read(|_| {});
        failed.extend(result.and_then(|()| program.mark_passed()).err());
    }
    for (program, running) in background {
        failed.extend(running.wait().and_then(|()| program.mark_passed()).err());
    }
    Ok(failed)
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn threads(count: usize) -> [String; 1] {
    [format!("--test-threads={count}")]
}

/// Installs the tools that tests need: nftables for network partitions, dnsmasq for DNS, and nginx, HAProxy
/// and Caddy as proxies. If one is unavailable, its tests report that they are skipped.
fn install_tools() {
    let needed = [
        ("nft", "--version", "nftables"),
        ("dnsmasq", "--version", "dnsmasq-base"),
        ("nginx", "-v", "nginx-light"),
        ("haproxy", "-v", "haproxy"),
        ("caddy", "version", "caddy"),
    ];
    for (program, version, package) in needed {
        if !wasm_target::succeeds(Command::new(program).arg(version))
            && let Err(error) = debian::install(package)
        {
            eprintln!("tests that need {program} are left out: {error:#}");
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

/// Runs the tests in other languages. Prints a notice for each language that is not installed.
fn test_other_languages(all: bool) -> Result<()> {
    if !all {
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
        if all {
            python_guest::test(&artefacts::binary()?)?;
        }
        let mut tests = test_command("python3");
        tests.current_dir(sdk.join("client-python")).args(["-m", "unittest", "discover", "--quiet", "tests"]);
        wasm_target::run(tests.env("PYTHONDONTWRITEBYTECODE", "1"))?;
        let mut tests = test_command("python3");
        tests.current_dir(wasm_target::repository().join("examples/leaderboard"));
        tests.args(["-m", "unittest", "--quiet"]).env("PYTHONPATH", sdk.join("python"));
        wasm_target::run(tests.env("PYTHONDONTWRITEBYTECODE", "1"))?;
        go_guest::test(&artefacts::binary()?)?;
    } else {
        eprintln!("the tests in Python and Go are left out: python3 is not here");
    }
    if wasm_target::succeeds(Command::new("npm").arg("--version")) {
        let quick = ["client-javascript", "../examples/board", "../examples/booking"];
        for directory in quick.into_iter().chain(all.then_some("javascript")) {
            let mut tests = test_command("npm");
            wasm_target::run(tests.current_dir(sdk.join(directory)).args(["test", "--silent"]))?;
        }
        let mut tests = test_command("npm");
        tests.current_dir(wasm_target::repository().join("examples/session-store"));
        wasm_target::run(tests.args(["test", "--silent"]))?;
    } else {
        eprintln!("the tests in JavaScript are left out: npm is not here");
    }
    c_guest::test(&artefacts::binary()?)
}
