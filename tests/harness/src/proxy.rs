//! Runs nginx, HAProxy or Caddy with a configuration that a test defines.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::tool::run;
use crate::wait::until;

/// The time allowed for a proxy to start listening.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// A proxy process, which is killed on drop.
pub struct Proxy(Child);

impl Proxy {
    /// Starts nginx with these `upstream` and `server` blocks, and waits until it listens. Its files go in
    /// `directory`.
    pub fn nginx(servers: &str, directory: &Path, address: SocketAddr) -> Result<Proxy> {
        let file = directory.join("nginx.conf");
        let root = directory.display();
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temp_paths: String =
            temp_paths.iter().map(|name| format!("{name}_temp_path {root}/{name};\n")).collect();
        let config = format!(
            "daemon off;\nmaster_process off;\npid {root}/nginx.pid;\nerror_log {root}/nginx.log;\n\
             events {{}}\nhttp {{\naccess_log off;\n{temp_paths}{servers}}}\n"
        );
        fs::write(&file, config)?;
        let mut nginx = Command::new("nginx");
        nginx.arg("-p").arg(directory).arg("-c").arg(&file).arg("-e").arg(directory.join("nginx.log"));
        Proxy::start(nginx.stderr(Stdio::null()), address)
    }

    /// Starts HAProxy with this configuration, and waits until it listens.
    pub fn haproxy(configuration: &str, directory: &Path, address: SocketAddr) -> Result<Proxy> {
        let file = directory.join("haproxy.cfg");
        fs::write(&file, configuration)?;
        let mut haproxy = Command::new("haproxy");
        haproxy.arg("-db").arg("-f").arg(&file).stderr(fs::File::create(directory.join("haproxy.log"))?);
        Proxy::start(&mut haproxy, address)
    }

    /// Starts Caddy with these site blocks, and waits until it listens. Its files go in `directory`. It also
    /// accepts HTTP/2 without TLS.
    pub fn caddy(sites: &str, directory: &Path, address: SocketAddr) -> Result<Proxy> {
        let file = directory.join("Caddyfile");
        let config = format!(
            "{{\n    admin off\n    auto_https off\n    servers {{\n        protocols h1 h2 h2c\n    }}\n}}\n{sites}"
        );
        fs::write(&file, config)?;
        let mut caddy = Command::new("caddy");
        for variable in ["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"] {
            caddy.env(variable, directory);
        }
        caddy.stderr(fs::File::create(directory.join("caddy.log"))?);
        Proxy::start(caddy.args(["run", "--adapter", "caddyfile", "--config"]).arg(&file), address)
    }

    fn start(command: &mut Command, address: SocketAddr) -> Result<Proxy> {
        let program = command.get_program().to_string_lossy().into_owned();
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        let mut proxy = Proxy(child.with_context(|| format!("cannot start `{program}`"))?);
        until(&format!("{program} to listen"), READY_TIMEOUT, || {
            ensure!(proxy.0.try_wait()?.is_none(), "dnsmasq exited");
            TcpStream::connect(address).map(drop).context("the proxy is not listening yet")
        })?;
        Ok(proxy)
    }

    /// Checks that all three proxies are installed.
    pub(crate) fn probe() -> Result<()> {
        run("nginx", &["-v"])?;
        run("haproxy", &["-v"])?;
        run("caddy", &["version"]).map(drop)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It has no state to lose.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
