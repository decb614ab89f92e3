//! Sets up a toolchain that compiles Rust to WebAssembly.
//!
//! On most machines, `rustup target add` is enough. If rustup cannot reach its server, Debian's `rustc-web`
//! is installed with apt (as root), and the standard library is compiled once for WebAssembly into
//! `target/tools`. Nothing else on the system is changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// The target for which guests are compiled.
pub(crate) const TARGET: &str = "wasm32-unknown-unknown";

/// If this variable is set, rustup is skipped, as on machines where it cannot provide the target.
const NO_RUSTUP: &str = "SHARDLOOM_NO_RUSTUP";

/// How long rustup may try to download the target.
const RUSTUP_TIMEOUT: Duration = Duration::from_secs(120);

const DEBIAN_PACKAGES: [&str; 3] = ["rustc-web", "cargo-web", "rust-web-src"];

/// The toolchain that compiles guests.
#[derive(Debug)]
pub struct Toolchain {
    cargo: PathBuf,
    /// The compiler, if it is not cargo's default.
    rustc: Option<PathBuf>,
    /// The sysroot with the WebAssembly standard library, if it is not the compiler's own.
    sysroot: Option<PathBuf>,
    /// The linker directory of the compiler that built this program. These linkers support the component
    /// model.
    linkers: PathBuf,
}

impl Toolchain {
    /// Returns a cargo command that compiles for [`TARGET`] with the component linker, regardless of the
    /// caller's environment.
    pub(crate) fn cargo(&self) -> Command {
        let mut command = Command::new(&self.cargo);
        for variable in [
            "RUSTFLAGS",
            "RUSTC_WRAPPER",
            "RUSTC_WORKSPACE_WRAPPER",
            "CARGO_BUILD_TARGET",
            "CARGO_TARGET_DIR",
        ] {
            command.env_remove(variable);
        }
        if let Some(rustc) = &self.rustc {
            command.env("RUSTC", rustc).env_remove("RUSTUP_TOOLCHAIN").env_remove("RUSTDOC");
        }
        // This overrides each project's own linker setting. With different settings, the projects would
        // rebuild their shared dependencies in every run.
        command.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", self.linkers.join("wasm-component-ld"));
        let mut flags = vec![
            format!("-Clink-arg=--wasm-ld-path={}", self.linkers.join("gcc-ld/wasm-ld").display()),
            // The stack is placed first in memory, so that an overflow traps. Guests need only a small stack.
            "-Clink-arg=-zstack-size=65536".to_owned(),
        ];
        if let Some(sysroot) = &self.sysroot {
            flags.push(format!("--sysroot={}", sysroot.display()));
        }
        command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"));
        command
    }
}

/// Finds or installs a toolchain that compiles to WebAssembly.
pub fn ensure() -> Result<Toolchain> {
    let rustc = PathBuf::from("rustc");
    let linkers = PathBuf::from(output(Command::new(&rustc).args(["--print", "sysroot"]))?)
        .join("lib/rustlib")
        .join(host_triple(&rustc)?)
        .join("bin");
    ensure!(
        linkers.join("wasm-component-ld").exists(),
        "{} has no wasm-component-ld: install Rust by rustup (https://rustup.rs)",
        linkers.display()
    );
    if std::env::var_os(NO_RUSTUP).is_none() && (has_std(&rustc)? || rustup_adds_target()) && has_std(&rustc)?
    {
        return Ok(Toolchain { cargo: PathBuf::from("cargo"), rustc: None, sysroot: None, linkers });
    }
    eprintln!("rustup has no {TARGET} to give: taking Debian's rustc-web");
    let (cargo, rustc) = (PathBuf::from("/usr/bin/cargo"), PathBuf::from("/usr/bin/rustc"));
    install_debian_packages()?;
    let sysroot = build_std(&cargo, &rustc)?;
    Ok(Toolchain { cargo, rustc: Some(rustc), sysroot: Some(sysroot), linkers })
}

/// Returns whether the compiler has a standard library for the target.
fn has_std(rustc: &Path) -> Result<bool> {
    let directory = output(Command::new(rustc).args(["--print", "target-libdir", "--target", TARGET]))?;
    Ok(has_core(Path::new(&directory)))
}

fn has_core(directory: &Path) -> bool {
    let Ok(entries) = fs::read_dir(directory) else { return false };
    entries.flatten().any(|entry| entry.file_name().to_string_lossy().starts_with("libcore-"))
}

fn rustup_adds_target() -> bool {
    eprintln!("adding {TARGET} by rustup");
    let child = Command::new("rustup").args(["target", "add", TARGET]).stdin(Stdio::null()).spawn();
    let Ok(mut child) = child else { return false };
    let deadline = Instant::now() + RUSTUP_TIMEOUT;
    while Instant::now() < deadline {
        match child.try_wait() {
            Ok(Some(status)) => return status.success(),
            Ok(None) => thread::sleep(Duration::from_millis(100)),
            Err(_) => return false,
        }
    }
    eprintln!("rustup took more than {} s", RUSTUP_TIMEOUT.as_secs());
    // rustup has timed out, so its exit status no longer matters.
    let _ = child.kill();
    let _ = child.wait();
    false
}

fn install_debian_packages() -> Result<()> {
    if succeeds(Command::new("dpkg").arg("-s").args(DEBIAN_PACKAGES)) {
        return Ok(());
    }
    let packages = DEBIAN_PACKAGES.join(" ");
    let root = output(Command::new("id").arg("-u"))? == "0";
    ensure!(
        root,
        "to compile guests, run `rustup target add {TARGET}`, or as root `apt-get install {packages}`"
    );
    if !succeeds(Command::new("apt-cache").args(["show", "rustc-web"])) {
        run(apt_get().args(["-qq", "update"]))?;
    }
    eprintln!("installing {packages}");
    // Use a private archive directory, because other apt runs may empty the shared one at any time.
    let archives = tools()?.join("apt");
    fs::create_dir_all(archives.join("partial"))?;
    let option = format!("Dir::Cache::archives={}", archives.display());
    let mut install = apt_get();
    install.args([
        "-qq",
        "-y",
        "-o",
        &option,
        "-o",
        "APT::Sandbox::User=root",
        "install",
        "--no-install-recommends",
    ]);
    let result = run(install.args(DEBIAN_PACKAGES).stdout(Stdio::null()));
    fs::remove_dir_all(&archives)?;
    result.with_context(|| {
        format!("to compile guests, `rustup target add {TARGET}` or {packages} of Debian is needed")
    })
}

pub(crate) fn apt_get() -> Command {
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command.args(["-o", "DPkg::Lock::Timeout=600", "-o", "Acquire::Retries=3"]);
    command
}

/// Compiles the standard library from Debian's sources with Debian's compiler, once per version.
fn build_std(cargo: &Path, rustc: &Path) -> Result<PathBuf> {
    let version = output(Command::new(rustc).arg("--version"))?;
    let sysroot = tools()?.join("wasm-sysroot");
    let stamp_file = sysroot.join("built-by");
    if fs::read_to_string(&stamp_file).is_ok_and(|built_by| built_by == version) {
        return Ok(sysroot);
    }
    eprintln!("compiling the standard library for {TARGET} with {version}");
    let work = tools()?.join("wasm-sysroot-build");
    remove(&work)?;
    remove(&sysroot)?;
    fs::create_dir_all(work.join("src"))?;
    fs::write(work.join("src/lib.rs"), "#![no_std]\n")?;
    fs::write(work.join("Cargo.toml"), SYSROOT_MANIFEST)?;
    let mut build = Command::new(cargo);
    for variable in ["RUSTUP_TOOLCHAIN", "RUSTFLAGS", "RUSTC_WRAPPER", "CARGO_BUILD_TARGET"] {
        build.env_remove(variable);
    }
    build.current_dir(&work).env("RUSTC", rustc).env("RUSTC_BOOTSTRAP", "1");
    build.env("CARGO_TARGET_DIR", work.join("target")).env("CARGO_ENCODED_RUSTFLAGS", "-Cembed-bitcode=yes");
    run(build.args(["build", "--quiet", "--release", "-Zbuild-std=std,panic_abort", "--target", TARGET]))?;

    let library = sysroot.join("lib/rustlib").join(TARGET).join("lib");
    fs::create_dir_all(&library)?;
    for entry in fs::read_dir(work.join("target").join(TARGET).join("release/deps"))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".rlib") && !name.starts_with("libsysroot_builder") {
            fs::copy(entry.path(), library.join(&name))?;
        }
    }
    ensure!(
        has_core(&library),
        "the standard library was compiled, but {} has no libcore",
        library.display()
    );
    remove(&work)?;
    // Write the stamp last, because it marks the sysroot as complete.
    fs::write(&stamp_file, version)?;
    Ok(sysroot)
}

const SYSROOT_MANIFEST: &str = r#"[package]
name = "sysroot-builder"
version = "0.0.0"
edition = "2021"
[workspace]
[profile.release]
codegen-units = 1
panic = "abort"
"#;

/// Returns `target/tools`, the directory for tools that xtask builds or downloads.
pub fn tools() -> Result<PathBuf> {
    let directory = repository().join("target/tools");
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    Ok(directory)
}

/// Returns the repository root.
pub fn repository() -> &'static Path {
    let manifest_directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_directory.parent().unwrap_or(manifest_directory)
}

pub fn host_triple(rustc: &Path) -> Result<String> {
    let text = output(Command::new(rustc).arg("-vV"))?;
    let triple = text.lines().find_map(|line| line.strip_prefix("host: ")).map(str::to_owned);
    triple.context("`rustc -vV` names no host")
}

fn remove(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    Ok(())
}

/// Runs a command silently, and returns whether it succeeded.
pub fn succeeds(command: &mut Command) -> bool {
    let quiet_command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet_command.status().is_ok_and(|status| status.success())
}

/// Runs a command that must succeed.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("starting {command:?}"))?;
    ensure!(status.success(), "{command:?} failed: {status}");
    Ok(())
}

/// Runs a command that must succeed, and returns its output without trailing whitespace.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?} failed: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}
