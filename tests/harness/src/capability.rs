//! Probes for the system features that faults need. A test that needs a missing feature is skipped with a
//! message.

use std::fmt::Display;
use std::io::Write;

use anyhow::Result;

use crate::mount::Mount;
use crate::name_server::NameServer;
use crate::namespaces::Namespaces;
use crate::power;
use crate::proxy::Proxy;
use crate::tool::run;

/// The size of the file systems used for probing.
const PROBE_BYTES: u64 = 8 << 20;

/// Reports that a test, or a part of it, cannot run. `cargo xtask test` counts these lines.
pub fn skip(reason: impl Display) {
    let line = format!("skipped: {}\n", reason.to_string().trim().replace('\n', " "));
    // Write to the stream directly, because the test runner captures the `eprintln!` output of passing tests.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// A system feature that only some machines have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Network namespaces with a packet filter in each.
    Namespaces,
    /// A DNS server.
    NameServer,
    /// In-memory file systems.
    Tmpfs,
    /// Loop-mounted file system images.
    Images,
    /// nginx, HAProxy and Caddy.
    Proxies,
    /// h2spec, a conformance suite for HTTP/2 servers.
    H2spec,
    /// `wstest`, the Autobahn conformance suite for WebSocket servers.
    Autobahn,
    /// A C compiler, and a loader that can preload its output.
    Compiler,
}

impl Capability {
    /// Returns whether the machine has all of these capabilities. If not, prints the reason for skipping to
    /// stderr.
    pub fn all_available(capabilities: &[Capability]) -> bool {
        for capability in capabilities {
            if let Err(error) = capability.probe() {
                skip(format_args!("cannot use {}: {error:#}", capability.name()));
                return false;
            }
        }
        true
    }

    fn name(self) -> &'static str {
        match self {
            Capability::Namespaces => "network namespaces",
            Capability::NameServer => "a DNS server",
            Capability::Tmpfs => "tmpfs mounts",
            Capability::Images => "loop mounts",
            Capability::Proxies => "nginx, HAProxy and Caddy",
            Capability::H2spec => "h2spec",
            Capability::Autobahn => "Autobahn",
            Capability::Compiler => "a C compiler",
        }
    }

    fn probe(self) -> Result<()> {
        match self {
            Capability::Namespaces => Namespaces::new()?.probe(),
            Capability::NameServer => NameServer::probe(),
            Capability::Tmpfs => Mount::tmpfs(tempfile::tempdir()?.path(), PROBE_BYTES).map(drop),
            Capability::Images => {
                let directory = tempfile::tempdir()?;
                let (image, mount_point) = (directory.path().join("image"), directory.path().join("at"));
                let _mount = Mount::new_image(&image, &mount_point, PROBE_BYTES)?;
                power::probe(&image)
            }
            Capability::Proxies => Proxy::probe(),
            Capability::H2spec => run("h2spec", &["--version"]).map(drop),
            Capability::Autobahn => run("wstest", &["--autobahnversion"]).map(drop),
            Capability::Compiler => run("cc", &["--version"]).map(drop),
        }
    }
}
