//! Runs the system programs that set up networks and file systems.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

/// Runs a program and returns its stdout. On a non-zero exit code, the error includes its stderr.
pub fn run(program: &str, args: &[&str]) -> Result<String> {
    run_with_input(program, args, "")
}

/// Like [`run`], but writes `input` to the program's stdin.
pub(crate) fn run_with_input(program: &str, args: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot start `{program}`"))?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin
            .write_all(input.as_bytes())
            .with_context(|| format!("cannot write to the stdin of `{program}`"))?;
    }
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        bail!("`{program} {}` exited with {}: {}", args.join(" "), output.status, text.trim());
    }
    let text = String::from_utf8(output.stdout);
    ensure!(text.is_ok(), "`{program}` printed something that is not UTF-8");
    Ok(text.unwrap_or_default())
}

/// Compiles C source into a shared library that can be preloaded.
pub(crate) fn compile_library(source: &str, library: &Path) -> Result<()> {
    let file = library.with_extension("c");
    std::fs::write(&file, source).context("cannot write the library's source")?;
    let (file, library) = (file.to_string_lossy(), library.to_string_lossy());
    run("cc", &["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o", &library, &file]).map(drop)
}
