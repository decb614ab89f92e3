//! `cargo xtask package`: what people install, one kind a file. The same binary and commit give the same
//! bytes.
//!
//! Texts that go into packages as they are lie in `xtask/package`.

mod archive;
mod building;
mod chart;
mod contents;
mod deb;
mod image;
mod program;
mod tarball;
mod training;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use shardloom_harness::artefacts;

use self::archive::Files;
use self::building::Building;
use self::program::{Architecture, Program};
use crate::wasm_target::output;

/// What a dashboard and an alerting system read, as they are.
const MONITORING: [(&str, &str); 2] = [
    ("shardloom-dashboard.json", include_str!("../../package/monitoring/dashboard.json")),
    ("shardloom-alerts.yaml", include_str!("../../package/monitoring/alerts.yaml")),
];

/// Make packages: a tarball, a package for Debian, a container image, a Helm chart, dashboard and alert
/// rules.
#[derive(Args)]
#[command(after_help = "Examples:
  cargo xtask package                           # all of them, of a static binary that is built for release
  cargo xtask package --arch arm64 tarball deb
  cargo xtask package --binary target/debug/shardloom --out packages image")]
pub(crate) struct Package {
    /// What to make [default: everything]
    #[arg(value_name = "KIND")]
    kinds: Vec<Kind>,
    /// Pack this binary, and build none.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Build for this architecture [default: that of this machine]
    #[arg(long, conflicts_with = "binary")]
    arch: Option<Architecture>,
    /// Build once, without a profile: in half the time, for a slower binary. So it is for another architecture, too.
    #[arg(long, conflicts_with = "binary")]
    no_training: bool,
    /// Where the packages go [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    Tarball,
    Deb,
    Image,
    Chart,
    Monitoring,
}

impl Kind {
    /// Whether the binary is in it.
    fn has_program(self) -> bool {
        matches!(self, Self::Tarball | Self::Deb | Self::Image)
    }
}

/// What packages with the binary are made of.
struct Input {
    program: Program,
    /// The binary with all that belongs to it, as it lies below `/usr`.
    files: Files,
    version: String,
    /// Seconds since 1970, for every file.
    time: u64,
}

impl Package {
    pub(crate) fn run(self) -> Result<()> {
        let kinds = if self.kinds.is_empty() { Kind::value_variants().to_vec() } else { self.kinds.clone() };
        let out = self.out.clone().unwrap_or_else(|| artefacts::workspace().join("target/packages"));
        fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
        let (version, time) = (env!("CARGO_PKG_VERSION"), time()?);
        let mut made = Vec::new();
        if kinds.iter().any(|kind| kind.has_program()) {
            let input = self.input(version, time)?;
            for kind in &kinds {
                made.extend(match kind {
                    Kind::Tarball => Some(tarball::make(&input)?),
                    Kind::Deb => Some(deb::make(&input)?),
                    Kind::Image => Some(image::make(&input)?),
                    Kind::Chart | Kind::Monitoring => None,
                });
            }
        }
        if kinds.contains(&Kind::Chart) {
            made.push(chart::make(version, time)?);
        }
        if kinds.contains(&Kind::Monitoring) {
            made.extend(MONITORING.map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec())));
        }
        for (name, bytes) in made {
            let path = out.join(name);
            fs::write(&path, &bytes).with_context(|| path.display().to_string())?;
            println!("{} ({:.1} MB)", path.display(), bytes.len() as f64 / 1e6);
        }
        Ok(())
    }

    fn build(&self) -> Result<PathBuf> {
        let native = Architecture::native()?;
        let architecture = self.arch.unwrap_or(native);
        let building = Building::new(architecture)?;
        let binary =
            if self.no_training || architecture != native { building.plain() } else { building.trained() }?;
        println!("{}", binary.display());
        Ok(binary)
    }

    fn input(&self, version: &str, time: u64) -> Result<Input> {
        let binary = self.binary.clone().map_or_else(|| self.build(), Ok)?;
        let work = tempfile::tempdir()?;
        let program = Program::open(&binary, work.path())?;
        let own = program.says(&["--version"])?;
        if own.split_whitespace().last() != Some(version) {
            bail!("{} is {own}, and this repository has version {version}", binary.display());
        }
        let files = contents::files(&program)?;
        Ok(Input { program, files, version: version.to_owned(), time })
    }
}

/// The time of all files in packages: `SOURCE_DATE_EPOCH`, else that of the commit.
fn time() -> Result<u64> {
    if let Ok(time) = std::env::var("SOURCE_DATE_EPOCH") {
        return time
            .parse()
            .with_context(|| format!("SOURCE_DATE_EPOCH is {time:?}, not a number of seconds"));
    }
    let mut git = Command::new("git");
    git.current_dir(artefacts::workspace()).args(["log", "-1", "--format=%ct"]);
    let time =
        output(&mut git).context("without a git repository, set SOURCE_DATE_EPOCH to the packages' time")?;
    Ok(time.parse()?)
}
