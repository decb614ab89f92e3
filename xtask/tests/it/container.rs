//! The image, unpacked and run as a runtime would: process 1, no shell, no home, no root, and nothing to
//! write to but its volume.

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sha2::{Digest, Sha256};
use shardloom_harness::network::Network;
use shardloom_harness::process::clean_environment;
use shardloom_harness::{Http, tool, until};

use crate::made::{package, said};

/// How long things may take on a machine that does much else.
const SOON: Duration = Duration::from_secs(120);
/// The user that the image names.
const USER: u32 = 65532;
/// Makes of a directory what a container sees, and becomes its first process; `$0` is the directory, `$1` the
/// volume.
const ENTER: &str = r#"
set -e
mount --bind "$0" "$0"
mount --bind "$1" "$0/var/lib/shardloom"
mount -t proc proc "$0/proc"
mount -t tmpfs dev "$0/dev"
for device in null zero random urandom; do
    : > "$0/dev/$device"
    mount --bind "/dev/$device" "$0/dev/$device"
done
mount -o remount,bind,ro "$0"
shift
exec "$@"
"#;

/// A blob of a layout, whose name is the digest of its bytes.
fn blob(layout: &Path, descriptor: &Value) -> Result<PathBuf> {
    let digest = descriptor["digest"].as_str().context("no digest")?;
    let path = layout.join("blobs").join(digest.replace(':', "/"));
    let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
    let own = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    ensure!(digest == format!("sha256:{own}"), "{digest} has other bytes");
    ensure!(descriptor["size"] == bytes.len(), "{digest} has {} bytes", bytes.len());
    Ok(path)
}

fn json(path: PathBuf) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|one| one.as_str().map(str::to_owned)).collect()
}

/// Unpacks an image below a directory, and returns its configuration.
fn unpack(image: &Path, directory: &Path) -> Result<Value> {
    let (layout, root) = (directory.join("layout"), directory.join("root"));
    for directory in [&layout, &root.join("proc"), &root.join("dev")] {
        fs::create_dir_all(directory)?;
    }
    said(Command::new("tar").arg("-xf").arg(image).arg("-C").arg(&layout))?;
    let manifest = json(blob(&layout, &json(layout.join("index.json"))?["manifests"][0])?)?;
    for layer in manifest["layers"].as_array().context("no layers")? {
        said(Command::new("tar").arg("-xzpf").arg(blob(&layout, layer)?).arg("-C").arg(&root))?;
    }
    Ok(json(blob(&layout, &manifest["config"])?)?["config"].clone())
}

/// A container that ends with its test.
struct Container {
    runtime: Child,
    environment: Vec<String>,
}

impl Container {
    fn start(directory: &Path, config: &Value, words: &[String]) -> Result<Self> {
        let volume = directory.join("volume");
        fs::create_dir(&volume)?;
        chown(&volume, Some(USER), Some(USER))?;
        let environment = texts(&config["Env"]);
        let user = config["User"].as_str().context("no user")?;
        let mut runtime = Command::new("unshare");
        runtime.args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", ENTER]);
        runtime.arg(directory.join("root")).arg(&volume);
        runtime.args(["env", "-i"]).args(&environment).arg("/usr/sbin/chroot");
        runtime.arg(format!("--userspec={user}")).arg(directory.join("root"));
        runtime.args(texts(&config["Entrypoint"])).args(words);
        let runtime = runtime.stdin(Stdio::null()).spawn().context("unshare")?;
        Ok(Self { runtime, environment })
    }

    /// Its first process, as this side knows it.
    fn first(&self) -> Result<String> {
        let id = self.runtime.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
        Ok(children.split_whitespace().next().context("it has no process")?.to_owned())
    }

    /// Runs a program within it, as `docker exec` does.
    fn exec(&self, words: &[&str]) -> Result<String> {
        let first = self.first()?;
        let mut enter = Command::new("nsenter");
        enter.args(["--target", &first, "--mount", "--pid", &format!("--root=/proc/{first}/root")]);
        enter.args(["--wd=/", &format!("--setuid={USER}"), &format!("--setgid={USER}")]).args(words);
        enter.env_clear().envs(self.environment.iter().filter_map(|one| one.split_once('=')));
        said(&mut enter)
    }

    /// Runs the health check that the image names.
    fn check_health(&self, config: &Value) -> Result<String> {
        let test = texts(&config["Healthcheck"]["Test"]);
        let words: Vec<&str> = test.iter().map(String::as_str).collect();
        self.exec(words.strip_prefix(&["CMD"]).context("no health check that runs without a shell")?)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.runtime.kill();
        let _ = self.runtime.wait();
    }
}

#[test]
fn an_image_runs_without_shell_root_and_home_and_ends_when_told() -> Result<()> {
    if let Err(error) =
        tool::run("unshare", &["--mount", "--pid", "--fork", "mount", "-t", "proc", "proc", "/proc"])
    {
        eprintln!("skipped, this machine lets us make no container: {error:#}");
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    // Others than root go through it to the volume.
    said(Command::new("chmod").arg("755").arg(directory.path()))?;
    let mut config = unpack(&package("image", "image")?, directory.path())?;
    for shell in ["bin/sh", "usr/bin/sh", "usr/bin/bash"] {
        ensure!(!directory.path().join("root").join(shell).exists(), "the image has a shell: {shell}");
    }
    let environment = config["Env"].to_string();
    ensure!(!environment.contains("\"HOME="), "the image has a home: {environment}");

    let mut network = Network::own()?;
    let at = network.addresses(0)?;
    // As `docker run --env` does: the node and its health check both see it.
    config["Env"].as_array_mut().context("no variables")?.push(format!("SHARDLOOM_HTTP={}", at.http).into());
    let flags = format!("node --bootstrap --peer {} --gossip {}", at.peer, at.gossip);
    let words: Vec<String> = flags.split(' ').map(str::to_owned).collect();
    let mut container = Container::start(directory.path(), &config, &words)?;
    let (http, server) = (Http::new(), format!("http://{}", at.http));
    until("a node that is ready", SOON, || http.ask("GET", format!("{server}/readyz")).send()?.good())?;
    ensure!(directory.path().join("volume/node/wal").exists(), "the node's data is not on the volume");

    until("a container that is healthy", SOON, || container.check_health(&config))?;
    container.environment.push(format!("SHARDLOOM_SERVER=http://{}", network.addresses(1)?.http));
    ensure!(container.check_health(&config).is_err(), "it is healthy where no node answers");
    container.environment.pop();

    let component = "/usr/share/shardloom/accounts.wasm";
    container.exec(&["/usr/bin/shardloom", "deploy", component, "--server", &server])?;
    let call = format!("{server}/v1/call/accounts/ada?method=add");
    let sum = http.ask("POST", call).body("50").send()?.good()?.text();
    ensure!(sum == "50", "the call answers {sum:?}");

    said(Command::new("kill").args(["-TERM", &container.first()?]))?;
    let ended = until("the node's end", SOON, || container.runtime.try_wait()?.context("it still runs"))?;
    ensure!(ended.success(), "the node ended with {ended}");
    Ok(())
}

#[test]
fn packages_of_the_same_binary_are_the_same_bytes() -> Result<()> {
    for kind in ["tarball", "chart"] {
        let (one, other) = (package(kind, "once")?, package(kind, "again")?);
        ensure!(fs::read(&one)? == fs::read(&other)?, "{} differs", one.display());
    }
    Ok(())
}

#[test]
fn a_tarball_has_a_program_with_completions_and_manual() -> Result<()> {
    let tarball = package("tarball", "tarball")?;
    let directory = tempfile::tempdir()?;
    said(Command::new("tar").arg("-xzf").arg(&tarball).arg("-C").arg(directory.path()))?;
    let root = fs::read_dir(directory.path())?.next().context("it is empty")??.path();
    let mut program = Command::new(root.join("bin/shardloom"));
    clean_environment(&mut program, directory.path());
    ensure!(said(program.arg("--version"))?.starts_with("shardloom "), "it is another program");
    // bash itself says what it would complete.
    let script = root.join("share/bash-completion/completions/shardloom");
    let asks = "source \"$0\"; COMP_WORDS=(shardloom no); COMP_CWORD=1; _shardloom shardloom no; echo ${COMPREPLY[@]}";
    let completed = said(Command::new("bash").args(["-c", asks]).arg(script))?;
    ensure!(completed.trim() == "node nodes", "bash completes {completed:?}");
    let manual = root.join("share/man/man1/shardloom-node.1.gz");
    let manual = said(Command::new("gzip").arg("-dc").arg(manual))?;
    ensure!(manual.contains("SHARDLOOM_DATA"), "the manual names no variables:\n{manual}");
    Ok(())
}
