//! Chooses the first server to try, and keeps a command in one cluster even if `--server` names several.
//!
//! The first server defines the cluster, unless the user gives its ID. If that server is down, the ID comes
//! from the user's credentials. Without those, the other servers must agree, and must accept the user's
//! token.

use std::time::Duration;

use shardloom_api::access::ME;
use shardloom_api::calls::CLUSTER_HEADER;
use shardloom_api::credentials::Credentials;
use shardloom_api::health::HEALTHZ;

use super::{Client, ClientError, OutgoingRequest, UNAUTHENTICATED};

/// A server that takes longer to answer a probe is tried last.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A node names its cluster in errors, and rejects a request with this ID without asking for a token.
const NO_CLUSTER: &str = "none";

impl Client {
    /// Restricts the client to the cluster with this ID, or else to that of its first server.
    pub(crate) fn in_cluster(mut self, id: Option<String>) -> Self {
        if let Some(id) = id {
            self.cluster = id.into();
        } else if self.saved_cluster.is_none() && self.explicit_count > 1 {
            // With a token of its own, the client does not depend on the file.
            let saved = Credentials::for_current_user().and_then(|user| user.find_cluster(&self.servers));
            self.saved_cluster = saved.ok().flatten().map(|cluster| cluster.cluster_id);
        }
        self
    }

    /// Declares that only the intended cluster accepts the token. That is not true of a workload's JWT.
    pub(crate) fn identified_by_token(self) -> Self {
        Self { is_identified_by_token: self.token.is_some(), ..self }
    }

    /// Returns the ID that requests to `server` carry.
    pub(crate) fn cluster_for(&self, server: &str) -> Option<&String> {
        let is_fallback = || self.servers[self.explicit_count..].iter().any(|fallback| fallback == server);
        self.cluster.get().or_else(|| self.saved_cluster.as_ref().filter(|_| is_fallback()))
    }

    /// Returns the servers with their indices. The order starts after any server that hangs, because a paused
    /// node still accepts connections, and a change that was sent to it cannot safely be sent elsewhere.
    pub(super) fn in_order(&self) -> Result<impl Iterator<Item = (usize, &String)>, ClientError> {
        let first =
            self.first.get_or_init(|| self.probe_servers()).clone().map_err(ClientError::WrongCluster)?;
        let indexed_servers = move || self.servers.iter().enumerate();
        Ok(indexed_servers().skip(first).chain(indexed_servers().take(first)))
    }

    /// Pins the cluster's ID, and returns the index of the first server to try.
    fn probe_servers(&self) -> Result<usize, String> {
        if self.explicit_count < 2 {
            return Ok(0);
        }
        let probe = OutgoingRequest::for_endpoint(&HEALTHZ, "", &()).without_token().deadline(PROBE_TIMEOUT);
        let probe = probe.header(CLUSTER_HEADER, NO_CLUSTER);
        let mut first = 0;
        let mut has_reply = false;
        let mut reports = Vec::new();
        for (index, server) in self.servers[..self.explicit_count].iter().enumerate() {
            match self.send_to(server, &probe) {
                Ok(reply) => {
                    // A node that has not joined yet has no ID.
                    let id = Some(reply.header(CLUSTER_HEADER).to_owned()).filter(|id| !id.is_empty());
                    let of_first_server = id.as_ref().filter(|_| index == 0);
                    if let Some(id) = self.cluster.get().or(of_first_server).or(self.saved_cluster.as_ref()) {
                        self.cluster.get_or_init(|| id.clone());
                        return Ok(first);
                    }
                    has_reply = true;
                    reports.extend(id.map(|id| (server, id)));
                }
                Err(ureq::Error::Timeout(_)) if !has_reply => first = index + 1,
                Err(_) => {}
            }
        }
        let id = if reports.is_empty() {
            self.saved_cluster.clone()
        } else {
            Some(self.agreed_cluster(&reports)?)
        };
        if let Some(id) = id {
            self.cluster.get_or_init(|| id);
        }
        Ok(first)
    }

    /// Returns the ID that all responding servers report. `reports` is not empty.
    fn agreed_cluster(&self, reports: &[(&String, String)]) -> Result<String, String> {
        let (server, id) = &reports[0];
        let down = format!("{} is unavailable", self.servers[0]);
        if let Some((other, other_id)) = reports.iter().find(|(_, other_id)| other_id != id) {
            return Err(format!("{down}, and {server} belongs to cluster {id}, but {other} to {other_id}"));
        }
        let check = OutgoingRequest::for_endpoint(&ME, "", &());
        if self.is_identified_by_token
            && self.send_to(server, &check).is_ok_and(|reply| reply.status == UNAUTHENTICATED)
        {
            return Err(format!("{down}, and the token is not valid for cluster {id} at {server}"));
        }
        Ok(id.clone())
    }
}
