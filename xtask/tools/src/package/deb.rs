//! The package for Debian and its derivatives, with a systemd service.

use anyhow::Result;

use super::PackageInput;
use super::archive::{FileTree, gzip};

const UNIT: &str = include_str!("../../../package/debian/shardloom.service");
const BACKUP_UNIT: &str = include_str!("../../../package/debian/shardloom-backup.service");
const BACKUP_TIMER: &str = include_str!("../../../package/debian/shardloom-backup.timer");
const BACKUP_SETTINGS: &str = include_str!("../../../package/debian/backup.env");
const DEFAULT: &str = include_str!("../../../package/debian/default");
const CONTROL: &str = include_str!("../../../package/debian/control");
const COPYRIGHT: &str = include_str!("../../../package/debian/copyright");
const SCRIPTS: [(&str, &str); 3] = [
    ("postinst", include_str!("../../../package/debian/postinst")),
    ("prerm", include_str!("../../../package/debian/prerm")),
    ("postrm", include_str!("../../../package/debian/postrm")),
];
/// The package that `postinst` needs in addition to a base Debian system.
const SCRIPT_DEPENDENCIES: &str = "passwd";

/// Builds the package, and returns its file name and contents.
pub(super) fn build(input: &PackageInput) -> Result<(String, Vec<u8>)> {
    let architecture = input.program.architecture.name();
    let mut data = input.files.with_prefix("usr");
    data.add_file("usr/lib/systemd/system/shardloom.service", UNIT);
    data.add_file("usr/lib/systemd/system/shardloom-backup.service", BACKUP_UNIT);
    data.add_file("usr/lib/systemd/system/shardloom-backup.timer", BACKUP_TIMER);
    data.add_file("usr/share/shardloom/backup.env", BACKUP_SETTINGS);
    data.add_file("usr/share/doc/shardloom/copyright", COPYRIGHT);
    data.add_file("etc/default/shardloom", DEFAULT);

    let mut control = FileTree::default();
    control.add_file("control", fields(input, &data));
    control.add_file("conffiles", "/etc/default/shardloom\n");
    for (name, script) in SCRIPTS {
        control.add_executable(name, script);
    }
    let mut package = ar::Builder::new(Vec::new());
    for (name, bytes) in [
        ("debian-binary", b"2.0\n".to_vec()),
        ("control.tar.gz", gzip(&control.tar(input.time)?)?),
        ("data.tar.gz", gzip(&data.tar(input.time)?)?),
    ] {
        let mut header = ar::Header::new(name.as_bytes().to_vec(), bytes.len() as u64);
        header.set_mode(0o100_644);
        header.set_mtime(input.time);
        package.append(&header, bytes.as_slice())?;
    }
    Ok((format!("shardloom_{}_{architecture}.deb", input.version), package.into_inner()?))
}

fn fields(input: &PackageInput, data: &FileTree) -> String {
    let bytes: usize = data.regular().map(|(_, bytes)| bytes.len()).sum();
    let libraries = input.program.glibc().map(|version| format!(", libc6 (>= {version}), libgcc-s1"));
    CONTROL
        .replace("{version}", &input.version)
        .replace("{architecture}", input.program.architecture.name())
        .replace("{kibibytes}", &bytes.div_ceil(1024).to_string())
        .replace("{depends}", &format!("{SCRIPT_DEPENDENCIES}{}", libraries.unwrap_or_default()))
}
