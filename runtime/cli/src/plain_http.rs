//! Chooses between HTTPS and plain HTTP, and keeps tokens from crossing the network unencrypted.

use std::time::Duration;

use crate::agents::{Agents, is_loopback};
use crate::waiting::WaitReporter;

/// Timeout for probing whether a node has a certificate.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Policy for sending a token unencrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlainHttp {
    /// Send it only to this machine.
    LoopbackOnly,
    /// The user has declared the network trusted.
    Allowed,
}

impl PlainHttp {
    pub(crate) fn allows_token(self, server: &str) -> bool {
        self == PlainHttp::Allowed || !is_unencrypted_remote(server)
    }
}

fn is_unencrypted_remote(server: &str) -> bool {
    !server.to_ascii_lowercase().starts_with("https://") && !is_loopback(server)
}

/// Adds a scheme to `server` if it has none. Uses HTTPS for a remote node that has a certificate, whether or
/// not it is trusted.
pub(crate) fn with_scheme(agents: &Agents, server: &str) -> String {
    let server = server.trim().trim_end_matches('/');
    if server.contains("://") || is_loopback(server) || !has_certificate(agents, server) {
        return shardloom_api::credentials::normalize_url(server);
    }
    format!("https://{server}")
}

fn has_certificate(agents: &Agents, server: &str) -> bool {
    let _wait = WaitReporter::new(format!("checking whether {server} supports HTTPS"));
    let server = format!("https://{server}");
    let probe = agents.for_server(&server).get(format!("{server}/healthz"));
    match probe.config().timeout_global(Some(PROBE_TIMEOUT)).build().call() {
        Ok(_) => true,
        // For a plain HTTP node, the library reports an invalid TLS message instead.
        Err(error) => error.to_string().contains("certificate"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_remote_http_is_unencrypted() {
        for server in [
            "http://10.0.0.2:7080",
            "http://node-1",
            "HTTP://node-1",
            "http://[fe80::1]:7080",
            "http://127.example:1",
        ] {
            assert!(is_unencrypted_remote(server), "{server}");
        }
        for server in
            ["https://10.0.0.2:7080", "http://127.0.0.1:7080", "http://LOCALHOST", "http://[::1]:7080/"]
        {
            assert!(!is_unencrypted_remote(server), "{server}");
        }
    }
}
