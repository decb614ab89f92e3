//! `cargo xtask package`: builds the installable packages, with one module per kind. The same binary and
//! commit produce identical bytes.
//!
//! Files that are packaged verbatim are in `xtask/package`.

mod archive;
mod binary;
mod builder;
mod chart;
mod contents;
mod deb;
mod image;
mod notices;
mod tarball;
mod training;
mod worker_training;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use shardloom_harness::artefacts;
use xtask::wasm_target::output;

use self::archive::FileTree;
use self::binary::{Architecture, PackagedBinary};
pub(crate) use self::builder::BinaryBuilder;

/// The monitoring dashboard and alert rules, which are packaged verbatim.
const MONITORING: [(&str, &str); 2] = [
    ("shardloom-dashboard.json", include_str!("../../../package/monitoring/dashboard.json")),
    ("shardloom-alerts.yaml", include_str!("../../../package/monitoring/alerts.yaml")),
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
    kinds: Vec<PackageKind>,
    /// Pack this binary, and build none.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Build for this architecture [default: that of this machine]
    #[arg(long, conflicts_with = "binary")]
    arch: Option<Architecture>,
    /// Build once, without a profile: in half the time, for a slower binary. So it is for another
    /// architecture, too.
    #[arg(long, conflicts_with = "binary")]
    no_training: bool,
    /// Where the packages go [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PackageKind {
    Tarball,
    Deb,
    Image,
    Chart,
    Monitoring,
}

impl PackageKind {
    /// Returns whether the package contains the binary.
    fn has_binary(self) -> bool {
        matches!(self, Self::Tarball | Self::Deb | Self::Image)
    }
}

/// The inputs of the packages that contain the binary.
struct PackageInput {
    program: PackagedBinary,
    /// The binary and its accompanying files, relative to `/usr`.
    files: FileTree,
    version: String,
    /// The modification time of every file, in seconds since the Unix epoch.
    time: u64,
}

impl Package {
    pub(crate) fn run(self) -> Result<()> {
        let kinds =
            if self.kinds.is_empty() { PackageKind::value_variants().to_vec() } else { self.kinds.clone() };
        let out = self.out.clone().unwrap_or_else(|| artefacts::workspace().join("target/packages"));
        fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
        let (version, time) = (env!("CARGO_PKG_VERSION"), timestamp()?);
        let mut packages = Vec::new();
        if kinds.iter().any(|kind| kind.has_binary()) {
            let input = self.input(version, time)?;
            for kind in &kinds {
                packages.extend(match kind {
                    PackageKind::Tarball => Some(tarball::build(&input)?),
                    PackageKind::Deb => Some(deb::build(&input)?),
                    PackageKind::Image => Some(image::build(&input)?),
                    PackageKind::Chart | PackageKind::Monitoring => None,
                });
            }
        }
        if kinds.contains(&PackageKind::Chart) {
            packages.push(chart::build(version, time)?);
        }
        if kinds.contains(&PackageKind::Monitoring) {
            packages.extend(MONITORING.map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec())));
        }
        for (name, bytes) in packages {
            let path = out.join(name);
            fs::write(&path, &bytes).with_context(|| path.display().to_string())?;
            println!("{} ({:.1} MB)", path.display(), bytes.len() as f64 / 1e6);
        }
        Ok(())
    }

    fn build(&self) -> Result<PathBuf> {
        let native = Architecture::native()?;
        let architecture = self.arch.unwrap_or(native);
        let builder = BinaryBuilder::new(architecture)?;
        let binary = if self.no_training || architecture != native {
            builder.build_plain()
        } else {
            builder.build_with_profile(&builder.train()?)
        }?;
        println!("{}", binary.display());
        Ok(binary)
    }

    fn input(&self, version: &str, time: u64) -> Result<PackageInput> {
        let binary = self.binary.clone().map_or_else(|| self.build(), Ok)?;
        let work = tempfile::tempdir()?;
        let program = PackagedBinary::open(&binary, work.path())?;
        let version_output = program.run_with_args(&["--version"])?;
        if version_output.split_whitespace().nth(1) != Some(version) {
            bail!("{} is {version_output}, and this repository has version {version}", binary.display());
        }
        let files = contents::files(&program)?;
        Ok(PackageInput { program, files, version: version.to_owned(), time })
    }
}

/// Returns the timestamp for all packaged files: `SOURCE_DATE_EPOCH`, or else the commit time.
fn timestamp() -> Result<u64> {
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
