//! An HTTP client for the node API, with replies as plain data.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;
pub use shardloom_api::endpoint::encode_segment;
use shardloom_api::nodes::{NodeRole, NodeState};
use shardloom_api::status::Status;
use ureq::RequestExt;
use ureq::http::{HeaderMap, Request};

/// The default request timeout.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// An HTTP client for nodes.
#[derive(Clone)]
pub struct HttpClient {
    agent: ureq::Agent,
}

/// An HTTP response from a node.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// When the request was sent.
    pub sent: Instant,
    /// When the response was fully received.
    pub received: Instant,
}

impl Reply {
    /// Returns a header's value, or an empty string if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the `code` of a problem response, or an empty string for any other body.
    pub fn code(&self) -> String {
        self.json::<Value>()
            .ok()
            .and_then(|body| body["code"].as_str().map(str::to_owned))
            .unwrap_or_default()
    }

    /// Parses the body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body)
            .with_context(|| format!("status {}, body {:?}", self.status, self.text()))
    }

    /// Returns the node, shard and epoch from the headers, if all are present.
    pub fn owner_and_epoch(&self) -> Option<OwnerStamp> {
        Some(OwnerStamp {
            node: Some(self.header("shardloom-node")).filter(|node| !node.is_empty())?.to_owned(),
            shard: self.header("shardloom-shard").parse().ok()?,
            epoch: self.header("shardloom-epoch").parse().ok()?,
        })
    }

    /// Returns an error that includes the body if the status is 400 or higher.
    pub fn ensure_ok(self) -> Result<Self> {
        if self.status < 400 {
            return Ok(self);
        }
        bail!("status {}: {}", self.status, self.text())
    }
}

/// The response headers that identify the owner that served a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerStamp {
    /// The node that ran the call.
    pub node: String,
    /// The key's shard.
    pub shard: u32,
    /// The epoch under which it was served.
    pub epoch: u64,
}

/// The maximum number of voters in the Raft group.
const VOTERS_MAX: usize = 5;

/// Checks that the largest possible odd number of live nodes are voters.
pub fn check_voter_count(status: &Status) -> Result<()> {
    let live = || status.nodes.iter().filter(|node| node.state == NodeState::Live);
    let (eligible, voters) =
        (live().count().min(VOTERS_MAX), live().filter(|node| node.role != NodeRole::Learner).count());
    ensure!(voters >= eligible - usize::from(eligible % 2 == 0), "{voters} of {eligible} nodes vote");
    Ok(())
}

pub struct RequestBuilder<'a> {
    http: &'a HttpClient,
    method: &'static str,
    url: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    timeout: Duration,
}

impl Default for HttpClient {
    fn default() -> Self {
        Self::new()
    }
}

impl HttpClient {
    /// Creates a client that never reuses connections, so that a killed node cannot break the next request.
    pub fn new() -> Self {
        Self::with_connections(0)
    }

    /// Creates a client that keeps up to `idle_max` connections open, for benchmarks.
    pub fn with_connections(idle_max: usize) -> Self {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .max_idle_connections(idle_max)
            .max_idle_connections_per_host(idle_max)
            .build();
        Self { agent: config.new_agent() }
    }

    pub fn request(&self, method: &'static str, url: impl Into<String>) -> RequestBuilder<'_> {
        RequestBuilder {
            http: self,
            method,
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout: REPLY_TIMEOUT,
        }
    }
}

impl RequestBuilder<'_> {
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the admin token.
    pub fn token(self, token: &str) -> Self {
        self.header("authorization", &format!("Bearer {token}"))
    }

    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    pub fn json(self, value: &Value) -> Self {
        self.header("content-type", "application/json").body(value.to_string())
    }

    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sends the request. A reply with an error status is returned as `Ok`.
    pub fn send(self) -> Result<Reply> {
        let mut request = Request::builder().method(self.method).uri(&self.url);
        for (name, value) in &self.headers {
            request = request.header(name, value.as_bytes());
        }
        let sent_at = Instant::now();
        let agent = &self.http.agent;
        let reply = if self.body.is_empty() {
            let request = request.body(())?.with_agent(agent).configure();
            request.timeout_global(Some(self.timeout)).run()
        } else {
            let request = request.body(self.body)?.with_agent(agent).configure();
            request.timeout_global(Some(self.timeout)).run()
        };
        let (head, mut body) = reply.with_context(|| self.url.clone())?.into_parts();
        let body = body.with_config().limit(64 * 1024 * 1024).read_to_vec()?;
        let received_at = Instant::now();
        Ok(Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
            sent: sent_at,
            received: received_at,
        })
    }
}

/// Returns the URL path of a call.
pub fn call_path(workload: &str, key: &str, method: &str) -> String {
    let path = format!("/v1/call/{}/{}", encode_segment(workload), encode_segment(key));
    if method.is_empty() { path } else { format!("{path}?method={}", encode_segment(method)) }
}
