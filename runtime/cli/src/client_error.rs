//! Request errors, with suggested fixes.

use std::io;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shardloom_api::credentials::CredentialsError;
use shardloom_api::text::escape_line;
use shardloom_api::{Code, Problem};

/// The reason that a request got no usable response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No server accepted the request.
    #[error("cannot reach any node ({failure_details}); {hint}")]
    Unreachable {
        /// Each server that was tried, with its error.
        failure_details: String,
        /// A suggested fix for the last error.
        hint: &'static str,
    },
    /// The request needs a token, and the connection is not encrypted.
    #[error(
        "the token was not sent to {server}, because it could be intercepted. Use an https:// address (start \
         the node with --http-cert and --http-key), or pass --plain-http if you trust the network"
    )]
    Unencrypted { server: String },
    /// The servers that respond may not belong to the intended cluster.
    #[error(
        "{0}; nothing was changed. Correct --server, or pass the intended cluster's ID with --cluster-id. If the \
         cluster was replaced, run `shardloom login` again"
    )]
    WrongCluster(String),
    /// The request was sent, but no response arrived.
    #[error("no response from {server} after sending the request ({reason}); it may have been executed")]
    Lost { server: String, reason: String },
    /// A node rejected the request.
    #[error("{}{hint}", describe(.problem))]
    Rejected {
        problem: Box<Problem>,
        /// A suggested fix, if the client knows one.
        hint: &'static str,
    },
    /// A server sent an unexpected response.
    #[error("unexpected response from {server} ({reason}); check that it is a Shardloom node")]
    UnexpectedResponse { server: String, reason: String },
    /// A message was accepted, but waiting for its reply failed.
    #[error(
        "the message was sent; its reply will be at {location}. Do not send it again. Waiting for \
         the reply failed: {reason}"
    )]
    ReplyPending {
        /// The path of the reply.
        location: String,
        /// The error from the last poll.
        reason: String,
    },
    /// The response could not be written to its destination.
    #[error("cannot write the response")]
    Write(#[source] io::Error),
    /// The trusted certificates cannot be used.
    #[error("{path}: {reason}")]
    Trust { path: String, reason: String },
    /// The user's credentials cannot be read.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// Converts a command's error to JSON. Includes the human-readable message, any details from the node, and
/// whether the request may have been executed.
pub fn as_json(error: &anyhow::Error) -> Value {
    let mut report = json!({ "error": format!("{error:#}") });
    let (code, executed, retryable) =
        match error.chain().find_map(|cause| cause.downcast_ref::<ClientError>()) {
            Some(ClientError::Rejected { problem, .. }) => {
                report["status"] = problem.status.into();
                (problem.code.to_string(), problem.executed.to_string(), problem.retryable)
            }
            Some(ClientError::Unreachable { .. }) => ("unreachable".to_owned(), "no".to_owned(), true),
            Some(ClientError::WrongCluster(_)) => ("wrong-cluster".to_owned(), "no".to_owned(), false),
            Some(ClientError::Lost { .. }) => ("no-answer".to_owned(), "unknown".to_owned(), false),
            Some(ClientError::ReplyPending { location, .. }) => {
                report["location"] = location.as_str().into();
                ("reply-pending".to_owned(), "unknown".to_owned(), false)
            }
            _ => return report,
        };
    report["code"] = code.into();
    report["executed"] = executed.into();
    report["retryable"] = retryable.into();
    report
}

fn describe(problem: &Problem) -> String {
    let message = if problem.detail.is_empty() { &problem.title } else { &problem.detail };
    let executed_suffix = match problem.executed.as_str() {
        "" | "no" => String::new(),
        other => format!(", executed: {other}"),
    };
    format!("{} ({} {}{executed_suffix})", escape_line(message), problem.status, problem.code)
}

/// Parses a response with an error status.
pub fn parse_error_response(server: &str, status: u16, body: &[u8]) -> ClientError {
    let problem: Problem = match parse(server, body) {
        Ok(problem) => problem,
        Err(_) => {
            let reason = format!("status {status} with no error details");
            return ClientError::UnexpectedResponse { server: server.to_owned(), reason };
        }
    };
    let hint = match Code::from_name(&problem.code) {
        // Other `forbidden` errors already include advice.
        Code::Forbidden if problem.detail.contains(" has the role ") => {
            "; an admin can create a token with a different role using `shardloom token create --role \
             ROLE --name NAME`"
        }
        Code::Unauthenticated => {
            "; set SHARDLOOM_ADMIN_TOKEN, or run `shardloom login` with the token from admin.token in the \
             data directory of the node that bootstrapped the cluster"
        }
        Code::UnknownWorkload => "; run `shardloom workloads` to list deployed workloads",
        Code::UnknownRoute => "; the node may run an older build than this command, and need an upgrade",
        Code::DeployConflict if !problem.detail.contains("retry") => {
            "; retry after the other deploy finishes"
        }
        _ => "",
    };
    ClientError::Rejected { problem: Box::new(Problem { status, ..problem }), hint }
}

/// Returns whether the node explicitly did not execute the request, and another node might.
pub fn can_retry_elsewhere(problem: &Problem) -> bool {
    problem.status == 503 && problem.executed == "no" || problem.is(Code::WrongCluster)
}

/// The failures of one request on several servers.
#[derive(Default)]
pub(crate) struct FailedAttempts {
    details: Vec<String>,
    hint: Option<&'static str>,
    unencrypted_server: Option<String>,
    has_other_cluster: bool,
    /// The last error of a node of the intended cluster.
    pub(crate) rejection: Option<ClientError>,
}

impl FailedAttempts {
    pub(crate) fn add_transport_error(&mut self, server: &str, error: &ureq::Error) {
        if matches!(error, ureq::Error::RequireHttpsOnly(_)) {
            self.unencrypted_server.get_or_insert_with(|| server.to_owned());
        }
        self.hint = Some(transport_hint(error));
        self.details.push(format!("{server}: {error}"));
    }

    pub(crate) fn add_rejection(&mut self, server: &str, error: ClientError) {
        match error {
            ClientError::Rejected { problem, .. } if problem.is(Code::WrongCluster) => {
                self.has_other_cluster = true;
                self.details.push(format!("{server}: {}", escape_line(&problem.detail)));
            }
            error => self.rejection = Some(error),
        }
    }

    pub(crate) fn into_error(self) -> ClientError {
        let failure_details = self.details.join("; ");
        match (self.rejection, self.unencrypted_server) {
            (Some(rejection), _) => rejection,
            (None, Some(server)) => ClientError::Unencrypted { server },
            (None, None) if self.has_other_cluster => ClientError::WrongCluster(failure_details),
            (None, None) => {
                ClientError::Unreachable { failure_details, hint: self.hint.unwrap_or(NO_NODE_HINT) }
            }
        }
    }
}

/// The hint for when no node is listening.
pub const NO_NODE_HINT: &str =
    "start the node (for development, `shardloom dev`), or specify a running node with --server";

const UNKNOWN_HOST_HINT: &str = "cannot resolve the hostname; check --server";

/// Returns a hint for a TLS failure, based on the TLS library's message.
fn tls_hint(message: &str) -> &'static str {
    if message.contains("expired") || message.contains("NotValidYet") || message.contains("not valid yet") {
        "renew the node's certificate, or check this machine's clock"
    } else if message.contains("not valid for") {
        "set --server to a hostname listed in the node's certificate"
    } else if message.contains("CaUsedAsEndEntity") {
        "the node's certificate is not trusted because it is a CA certificate; the node needs a \
         certificate with CA:FALSE, signed by a CA in --ca-cert"
    } else if message.contains("InvalidContentType") {
        "the node does not use TLS; use http:// in --server"
    } else {
        "the node's certificate is not trusted; pass its CA certificate with --ca-cert FILE"
    }
}

/// Returns a hint for a server that did not respond.
pub fn transport_hint(error: &ureq::Error) -> &'static str {
    match error {
        ureq::Error::HostNotFound => UNKNOWN_HOST_HINT,
        ureq::Error::Tls(_) | ureq::Error::Rustls(_) => {
            "the node's certificate is not trusted; pass its CA certificate with --ca-cert FILE, and set \
             --server to a hostname listed in the node's certificate"
        }
        ureq::Error::Protocol(_) => {
            "the response is not valid HTTP; if the node uses TLS, use https:// in --server"
        }
        ureq::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => tls_hint(&error.to_string()),
        ureq::Error::Io(error) if error.to_string().contains("lookup address") => UNKNOWN_HOST_HINT,
        ureq::Error::Http(_) => "check that the token was copied exactly: it must be one line without spaces",
        ureq::Error::Io(error)
            if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
        {
            "the server closed the connection; if the node uses TLS, use https:// in --server"
        }
        ureq::Error::Timeout(_) => "the request timed out; check the --server address and any firewall rules",
        _ => NO_NODE_HINT,
    }
}

/// Returns whether a transport error proves that the request was not executed.
pub fn not_sent(error: &ureq::Error) -> bool {
    use std::io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    match error {
        ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed
        | ureq::Error::BadUri(_)
        | ureq::Error::RequireHttpsOnly(_)
        | ureq::Error::Tls(_)
        | ureq::Error::Rustls(_)
        | ureq::Error::Timeout(ureq::Timeout::Connect | ureq::Timeout::Resolve) => true,
        ureq::Error::Io(error) => {
            matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
        }
        _ => false,
    }
}

/// Parses a JSON response body.
pub fn parse<T: DeserializeOwned>(server: &str, body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|error| ClientError::UnexpectedResponse {
        server: server.to_owned(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_matches_tls_error() {
        for (message, advice) in [
            (
                "invalid peer certificate: certificate expired: verification time 9 (UNIX), but certificate is not valid after 8",
                "renew the node's certificate",
            ),
            (
                "invalid peer certificate: certificate not valid for name \"127.0.0.1\"",
                "a hostname listed in",
            ),
            ("invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))", "CA:FALSE"),
            ("received corrupt message of type InvalidContentType", "http://"),
            ("invalid peer certificate: UnknownIssuer", "--ca-cert FILE"),
        ] {
            assert!(tls_hint(message).contains(advice), "{message}");
        }
    }
}
