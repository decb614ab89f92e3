//! Unpacks the image and runs it as a container runtime would: as PID 1, without a shell, home directory or
//! root, and with only its volume writable.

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
use shardloom_harness::{HttpClient, tool, until};

use crate::packages::{check_notices, package, stdout_of};

/// A timeout that allows for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The image's user ID.
const USER: u32 = 65532;
/// A script that sets up the container's mounts and then becomes its first process. `$0` is the root
/// directory, and `$1` is the volume.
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

/// Returns the path of a blob in a layout, after verifying its digest and size.
fn blob(layout: &Path, descriptor: &Value) -> Result<PathBuf> {
    let digest = descriptor["digest"].as_str().context("no digest")?;
    let path = layout.join("blobs").join(digest.replace(':', "/"));
    let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
    let actual = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    ensure!(digest == format!("sha256:{actual}"), "the content of {digest} does not match its digest");
    ensure!(descriptor["size"] == bytes.len(), "{digest} has {} bytes", bytes.len());
    Ok(path)
}

fn json(path: PathBuf) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
}

/// Unpacks an image into a directory, and returns its configuration.
fn unpack(image: &Path, directory: &Path) -> Result<Value> {
    let (layout, root) = (directory.join("layout"), directory.join("root"));
    for directory in [&layout, &root.join("proc"), &root.join("dev")] {
        fs::create_dir_all(directory)?;
    }
    stdout_of(Command::new("tar").arg("-xf").arg(image).arg("-C").arg(&layout))?;
    let manifest = json(blob(&layout, &json(layout.join("index.json"))?["manifests"][0])?)?;
    for layer in manifest["layers"].as_array().context("no layers")? {
        stdout_of(Command::new("tar").arg("-xzpf").arg(blob(&layout, layer)?).arg("-C").arg(&root))?;
    }
    Ok(json(blob(&layout, &manifest["config"])?)?["config"].clone())
}

/// A container that is killed on drop.
struct Container {
    runtime: Child,
    environment: Vec<String>,
}

impl Container {
    fn start(directory: &Path, config: &Value, args: &[String]) -> Result<Self> {
        let volume = directory.join("volume");
        fs::create_dir(&volume)?;
        chown(&volume, Some(USER), Some(USER))?;
        let environment = strings(&config["Env"]);
        let user = config["User"].as_str().context("no user")?;
        let mut runtime = Command::new("unshare");
        runtime.args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", ENTER]);
        runtime.arg(directory.join("root")).arg(&volume);
        runtime.args(["env", "-i"]).args(&environment).arg("/usr/sbin/chroot");
        runtime.arg(format!("--userspec={user}")).arg(directory.join("root"));
        runtime.args(strings(&config["Entrypoint"])).args(args);
        let runtime = runtime.stdin(Stdio::null()).spawn().context("cannot start `unshare`")?;
        Ok(Self { runtime, environment })
    }

    /// Returns the host PID of the container's first process.
    fn init_pid(&self) -> Result<String> {
        let id = self.runtime.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
        Ok(children.split_whitespace().next().context("the container has no process")?.to_owned())
    }

    /// Runs a program in the container, like `docker exec`.
    fn exec(&self, args: &[&str]) -> Result<String> {
        let first = self.init_pid()?;
        let mut enter = Command::new("nsenter");
        enter.args(["--target", &first, "--mount", "--pid", &format!("--root=/proc/{first}/root")]);
        enter.args(["--wd=/", &format!("--setuid={USER}"), &format!("--setgid={USER}")]).args(args);
        enter.env_clear().envs(self.environment.iter().filter_map(|variable| variable.split_once('=')));
        stdout_of(&mut enter)
    }

    /// Runs the image's health check.
    fn check_health(&self, config: &Value) -> Result<String> {
        let test = strings(&config["Healthcheck"]["Test"]);
        let args: Vec<&str> = test.iter().map(String::as_str).collect();
        self.exec(args.strip_prefix(&["CMD"]).context("no health check that runs without a shell")?)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.runtime.kill();
        let _ = self.runtime.wait();
    }
}

#[test]
fn image_runs_unprivileged_and_stops_cleanly() -> Result<()> {
    if let Err(error) =
        tool::run("unshare", &["--mount", "--pid", "--fork", "mount", "-t", "proc", "proc", "/proc"])
    {
        shardloom_harness::capability::skip(format!("this machine lets us make no container: {error:#}"));
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    // Non-root users must traverse this directory to reach the volume.
    stdout_of(Command::new("chmod").arg("755").arg(directory.path()))?;
    let mut config = unpack(&package("image", "image")?, directory.path())?;
    check_notices(&directory.path().join("root/usr"))?;
    for shell in ["bin/sh", "usr/bin/sh", "usr/bin/bash"] {
        ensure!(!directory.path().join("root").join(shell).exists(), "the image has a shell: {shell}");
    }
    let environment = config["Env"].to_string();
    ensure!(!environment.contains("\"HOME="), "the image has a home: {environment}");

    let mut network = Network::loopback()?;
    let addresses = network.addresses(0)?;
    // Like `docker run --env`, this sets the variable for both the node and its health check.
    config["Env"]
        .as_array_mut()
        .context("no variables")?
        .push(format!("SHARDLOOM_HTTP={}", addresses.http).into());
    let flags = format!("node --bootstrap --peer {} --gossip {}", addresses.peer, addresses.gossip);
    let args: Vec<String> = flags.split(' ').map(str::to_owned).collect();
    let mut container = Container::start(directory.path(), &config, &args)?;
    let (http, server) = (HttpClient::new(), format!("http://{}", addresses.http));
    until("the node to be ready", TIMEOUT, || {
        http.request("GET", format!("{server}/readyz")).send()?.ensure_ok()
    })?;
    ensure!(directory.path().join("volume/node/wal").exists(), "the node's data is not on the volume");

    until("the container to be healthy", TIMEOUT, || container.check_health(&config))?;
    container.environment.push(format!("SHARDLOOM_SERVER=http://{}", network.addresses(1)?.http));
    ensure!(container.check_health(&config).is_err(), "the health check passes without a node");
    container.environment.pop();

    let component = "/usr/share/shardloom/accounts.wasm";
    container.exec(&["/usr/bin/shardloom", "deploy", component, "--server", &server])?;
    let call = format!("{server}/v1/call/accounts/ada?method=add");
    let sum = http.request("POST", call).body("50").send()?.ensure_ok()?.text();
    ensure!(sum == "50", "the call returned {sum:?}");

    stdout_of(Command::new("kill").args(["-TERM", &container.init_pid()?]))?;
    let status = until("the node to exit", TIMEOUT, || {
        container.runtime.try_wait()?.context("the process is still running")
    })?;
    ensure!(status.success(), "the node exited with {status}");
    Ok(())
}

#[test]
fn packages_are_reproducible() -> Result<()> {
    for kind in ["tarball", "chart"] {
        let (first, second) = (package(kind, "once")?, package(kind, "again")?);
        ensure!(fs::read(&first)? == fs::read(&second)?, "{} differs", first.display());
    }
    Ok(())
}

#[test]
fn tarball_has_completions_and_manual() -> Result<()> {
    let tarball = package("tarball", "tarball")?;
    let directory = tempfile::tempdir()?;
    stdout_of(Command::new("tar").arg("-xzf").arg(&tarball).arg("-C").arg(directory.path()))?;
    let root = fs::read_dir(directory.path())?.next().context("the tarball is empty")??.path();
    check_notices(&root)?;
    let mut program = Command::new(root.join("bin/shardloom"));
    clean_environment(&mut program, directory.path());
    ensure!(stdout_of(program.arg("--version"))?.starts_with("shardloom "), "the binary is not shardloom");
    // Run the completion in bash itself.
    let script = root.join("share/bash-completion/completions/shardloom");
    let probe = "source \"$0\"; COMP_WORDS=(shardloom no); COMP_CWORD=1; _shardloom shardloom no; echo ${COMPREPLY[@]}";
    let completions = stdout_of(Command::new("bash").args(["-c", probe]).arg(script))?;
    ensure!(completions.trim() == "node nodes", "bash completes {completions:?}");
    let manual = root.join("share/man/man1/shardloom-node.1.gz");
    let manual = stdout_of(Command::new("gzip").arg("-dc").arg(manual))?;
    ensure!(manual.contains("SHARDLOOM_DATA"), "the man page lists no environment variables:\n{manual}");
    Ok(())
}
