//! `cargo xtask test`: builds the guests and the binary, and runs the tests.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Error, Result, bail};
use clap::Args;
use shardloom_harness::artefacts;

use crate::programs::{self, Program};
use crate::{
    c_guest, conformance, debian, go_guest, guests, package_checks, page, parallel, python_guest, second_try,
    step, wasm_target,
};

/// The guest SDK and what it is checked with: no part of the workspace, since whoever writes a guest copies them.
pub(crate) const SDK_MANIFESTS: [&str; 2] = ["sdk/rust/Cargo.toml", "sdk/rust/conformance/Cargo.toml"];

/// Where they are built: in `target`, so that what they depend on is kept with everything else.
pub(crate) const SDK_TARGET: &str = "target/sdk";

/// Tests over processes at once beyond one for each processor: half of the time they wait for leases and elections.
const PROCESS_TESTS_MORE: usize = 2;

/// Tests at once for each processor, of all other programs: they wait for more than half of the time.
const WAITING_TESTS: usize = 2;

/// The program that computes: it has the time that others leave.
const COMPUTES: (&str, &str) = ("tests/simulation", "it");

/// The program that waits most, for leases and elections: it runs beside others.
const WAITS: (&str, &str) = ("runtime/cluster", "it");

/// The program whose tests start processes.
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
        let mut times = Times::default();
        let toolchain = wasm_target::ensure()?;
        times.of("components for tests", || guests::build_all(&toolchain))?;
        if !self.arguments.is_empty() {
            let binary = step::build_binary(false)?;
            let arguments = ["test", "--locked"].map(str::to_owned).into_iter().chain(self.arguments);
            return step::cargo(arguments).env("SHARDLOOM_BIN", binary).run();
        }
        let second = workspace(self.all, &mut times)?;
        times.of("conformance, SDKs, examples and doc tests", || {
            // The first needs the most CPU time. The second mostly waits for short single-threaded programs.
            parallel::join(
                || conformance::hold_to_one_suite(&toolchain),
                || rust_sdk_and_docs().and_then(|()| scripts(self.all)),
            )
        })?;
        times.of("dashboard", dashboard)?;
        for test in second {
            eprintln!("PASSED AT THE SECOND TRY ONLY, which is a fault: {test}");
        }
        Ok(())
    }
}

/// How long the parts take: said once all have ended, by failing or not.
#[derive(Default)]
struct Times(Vec<(&'static str, Duration)>);

impl Times {
    fn of<T>(&mut self, part: &'static str, run: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let result = run();
        self.0.push((part, begun.elapsed()));
        result
    }
}

impl Drop for Times {
    fn drop(&mut self) {
        for (part, time) in &self.0 {
            eprintln!("{:5} s  {part}", time.as_secs());
        }
    }
}

/// All tests of the workspace, and the binary `shardloom` for all steps after them. Says which have passed at
/// the second try only.
fn workspace(all: bool, times: &mut Times) -> Result<Vec<String>> {
    // Building all tests builds the binary too. Alone it would be built with other features of its dependencies, hence again.
    let mut programs = programs::build()?;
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
    let (left_out, wanted): (Vec<_>, Vec<_>) =
        programs.iter().partition(|program| !all && program.has_passed());
    for Program { package, target, .. } in left_out {
        eprintln!("{} ({target}) has passed as it is: `--all` runs it again", package.display());
    }
    let (processes, within): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|program| program.is(PROCESSES.0, PROCESSES.1));
    // All that fails is to be known at once: the next run takes as long.
    let failed = times.of("tests within processes", || run_within(within))?;
    let (mut second, mut failed) = (Vec::new(), failed);
    for program in processes {
        let mut shared = Vec::from(threads(cores() + PROCESS_TESTS_MORE));
        shared.push(format!("--skip={EXCLUSIVE}"));
        if !all {
            eprintln!("skipping the tests in xtask/long-tests.txt: `--all` runs them");
            let names = LONG_TESTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            shared.extend(names.map(|name| format!("--skip={name}")));
        }
        let [alone] = threads(1);
        for (part, arguments) in
            [("process tests", shared), ("exclusive process tests", vec![alone, EXCLUSIVE.to_owned()])]
        {
            match times.of(part, || second_try::run(program, &arguments)) {
                Ok(tests) => second.extend(tests),
                Err(error) => failed.push(error),
            }
        }
    }
    if !failed.is_empty() {
        bail!("{}", failed.iter().map(|error| format!("{error:#}")).collect::<Vec<_>>().join("\n"));
    }
    Ok(second)
}

/// Runs programs whose tests start no processes; says what has failed.
fn run_within(programs: Vec<&Program>) -> Result<Vec<Error>> {
    let threads = threads(cores() * WAITING_TESTS);
    let (mut beside, mut failed, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for program in programs {
        if program.is(COMPUTES.0, COMPUTES.1) {
            beside.push((program, program.patient_step()?.begin()?));
        } else if program.is(WAITS.0, WAITS.1) {
            beside.push((program, program.step(&threads)?.begin()?));
        } else {
            others.push(program);
        }
    }
    for program in others {
        let done = program.step(&threads)?.run_and_read(|_| {});
        failed.extend(done.and_then(|()| program.note_passed()).err());
    }
    for (program, running) in beside {
        failed.extend(running.end().and_then(|()| program.note_passed()).err());
    }
    Ok(failed)
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn threads(count: usize) -> [String; 1] {
    [format!("--test-threads={count}")]
}

/// Networks of the tests are cut by nftables, and have names by dnsmasq; nginx, HAProxy and Caddy stand before a cluster. Where there
/// is none, those tests say that they are skipped.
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
fn dashboard() -> Result<()> {
    if !wasm_target::succeeds(Command::new("npm").arg("--version")) {
        eprintln!("the dashboard tests are skipped: npm is not installed");
        return Ok(());
    }
    page::test(&artefacts::binary()?)
}

/// The tests of what is not Rust, as far as the machine has the languages: what is left out is said.
fn scripts(all: bool) -> Result<()> {
    if !all {
        // Both suites build and compile components. The conformance suite still covers both SDKs.
        eprintln!("skipping the tests of the JavaScript and Python handler SDKs: `--all` runs them");
    }
    let sdk = wasm_target::repository().join("sdk");
    // Tests of handlers run on `shardloom world`. With SHARDLOOM_BIN others would run too, on a cluster.
    let program = artefacts::binary()?.parent().map(Path::to_path_buf);
    let path = env::join_paths(
        program.into_iter().chain(env::split_paths(&env::var_os("PATH").unwrap_or_default())),
    )?;
    let tests_by = |runner: &str| {
        let mut tests = Command::new(runner);
        tests.env("PATH", &path);
        tests
    };
    if wasm_target::succeeds(Command::new("python3").arg("--version")) {
        if all {
            python_guest::test(&artefacts::binary()?)?;
        }
        let mut tests = tests_by("python3");
        tests.current_dir(sdk.join("client-python")).args(["-m", "unittest", "discover", "--quiet", "tests"]);
        wasm_target::run(tests.env("PYTHONDONTWRITEBYTECODE", "1"))?;
        let mut tests = tests_by("python3");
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
            let mut tests = tests_by("npm");
            wasm_target::run(tests.current_dir(sdk.join(directory)).args(["test", "--silent"]))?;
        }
        let mut tests = tests_by("npm");
        tests.current_dir(wasm_target::repository().join("examples/session-store"));
        wasm_target::run(tests.args(["test", "--silent"]))?;
    } else {
        eprintln!("the tests in JavaScript are left out: npm is not here");
    }
    c_guest::test(&artefacts::binary()?)
}
