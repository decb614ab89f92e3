//! Gives each run its own network, processes and files, so that runs are alike and nothing outlives them.

use std::fs::{self, File};
use std::io::{Read, Seek};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::thread::{CpuSet, sched_setaffinity};
use serde::{Deserialize, Serialize};
use shardloom_harness::{artefacts, tool, until};
use shardloom_preload::LIBRARY_PATH;

use crate::plan::{Plan, name};
use crate::report::Report;

/// The first argument of the process inside the sandbox.
pub(crate) const RUN_ARGUMENT: &str = "__run";

// Inside the sandbox, all paths are the same on every machine.
const ROOT_PATH: &str = "/dev/shm";
const GUESTS_PATH: &str = "/dev/shm/guests";
pub(crate) const BINARY_PATH: &str = "/dev/shm/shardloom";
pub(crate) const CACHE_PATH: &str = "/dev/shm/compiled";

/// The real time after which a run counts as stuck. The first run compiles SQLite, perhaps on a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(900);
/// Three nodes reserve about 500 MiB.
const MOUNT_ROOT: [&str; 6] = ["-t", "tmpfs", "-o", "size=4g,mode=0700", "simulator", ROOT_PATH];

/// The files outside the sandbox that a run uses.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sandbox {
    binary: PathBuf,
    guests: PathBuf,
    library: PathBuf,
    cache: PathBuf,
}

impl Sandbox {
    /// Checks that the kernel and the user's rights allow a sandbox.
    pub(crate) fn probe() -> Result<()> {
        let output = isolated("mount".as_ref()).args(MOUNT_ROOT).output().context("cannot run `unshare`")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    pub(crate) fn new(binary: &Path) -> Result<Self> {
        let find =
            |path: &Path| path.canonicalize().with_context(|| format!("cannot find {}", path.display()));
        let binary = find(binary)?;
        let version = Command::new(&binary).arg("--version").output();
        ensure!(
            version.is_ok_and(|output| output.stdout.starts_with(b"shardloom ")),
            "{} is not a shardloom binary",
            binary.display()
        );
        let bytes = fs::read(&binary)?;
        // The name of the dynamic loader is near the start of a program.
        let is_dynamic = bytes.windows(8).take(4096).any(|window| window == b"ld-linux");
        ensure!(is_dynamic, "{} is not dynamically linked against glibc", binary.display());
        let build = format!("simulator-{}-{}", binary.metadata()?.mtime(), bytes.len());
        let cache = artefacts::workspace().join("target/compiled").join(build);
        // Inside a run, this error would look like a failed deploy.
        fs::create_dir_all(&cache)
            .and_then(|()| tempfile::tempfile_in(&cache))
            .with_context(|| format!("cannot write to {}", cache.display()))?;
        let guests = find(&artefacts::guest("counter")?.with_file_name(""))?;
        let library = find(&newest_library()?)?;
        Ok(Self { binary, guests, library, cache })
    }

    /// Runs a plan on one CPU. Returns its report and its merged log.
    pub(crate) fn run(&self, plan: &Plan, cpu: usize) -> Result<(Report, String)> {
        // Only one thread runs at a time, and switching is fastest on one CPU. Children inherit this setting.
        let mut cpus = CpuSet::new();
        cpus.set(cpu);
        sched_setaffinity(None, &cpus)?;
        let mut input = tempfile::tempfile()?;
        let output = tempfile::tempfile()?;
        let log = tempfile::tempfile()?;
        serde_json::to_writer(&input, &(self, plan))?;
        input.rewind()?;
        let mut command = isolated(&std::env::current_exe()?);
        command.arg(RUN_ARGUMENT).envs(plan.options.log.iter().map(|filter| ("SHARDLOOM_LOG", filter)));
        command.envs(plan.options.mutation.iter().map(|mutation| ("SHARDLOOM_BREAK", name(mutation))));
        let mut child = command.stdin(input).stdout(output.try_clone()?).stderr(log.try_clone()?).spawn()?;
        let exit = until("the run", RUN_TIMEOUT, || child.try_wait()?.context("the scenario does not end"));
        child.kill()?;
        child.wait()?;
        let report = exit
            .and_then(|status| {
                serde_json::from_str(&contents(output)?)
                    .ok()
                    .with_context(|| format!("the simulator failed: {status}"))
            })
            .unwrap_or_else(|error| Report { violation: Some(format!("{error:#}")), ..Report::default() });
        if report.disturbed { self.run(plan, cpu) } else { Ok((report, contents(log)?)) }
    }

    /// Prepares the files inside the sandbox, and returns the plan of the run.
    pub(crate) fn enter() -> Result<Plan> {
        ensure!(std::process::id() == 1, "{RUN_ARGUMENT} works only inside a sandbox");
        let (Self { binary, guests, library, cache }, plan) = serde_json::from_reader(std::io::stdin())?;
        tool::run("mount", &MOUNT_ROOT)?;
        for (target, link) in
            [(binary, BINARY_PATH), (guests, GUESTS_PATH), (library, LIBRARY_PATH), (cache, CACHE_PATH)]
        {
            symlink(target, link)?;
        }
        std::env::set_current_dir(ROOT_PATH)?;
        Ok(plan)
    }
}

/// Returns a command that runs in new namespaces, without address randomization, and ends with this thread.
fn isolated(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig=KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]);
    command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
    command.args(["setarch", "--addr-no-randomize"]).arg(program);
    command.env_clear().envs([
        ("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
        ("HOME", ROOT_PATH),
        ("TMPDIR", ROOT_PATH),
        // With a virtual clock, nodes would return and refault their free memory all the time.
        ("MIMALLOC_PURGE_DELAY", "-1"),
        ("SHARDLOOM_BIN", BINARY_PATH),
        ("SHARDLOOM_GUESTS", GUESTS_PATH),
    ]);
    command
}

fn contents(mut file: File) -> Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the last build of the preloaded library. Cargo gives each build of a dependency its own directory.
fn newest_library() -> Result<PathBuf> {
    let builds = artefacts::profile_directory()?.join("build/shardloom-preload");
    let directories = fs::read_dir(&builds).with_context(|| builds.display().to_string())?;
    let libraries = directories.flatten().map(|build| build.path().join("out/libshardloom_preload.so"));
    let dated = libraries.filter_map(|library| Some((library.metadata().ok()?.modified().ok()?, library)));
    Ok(dated.max().with_context(|| format!("{} has no library", builds.display()))?.1)
}
