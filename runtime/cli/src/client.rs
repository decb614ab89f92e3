//! A simple HTTP client for the nodes, with several servers, one token and actionable errors.

mod server_order;

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shardloom_api::Endpoint;
use shardloom_api::calls::CLUSTER_HEADER;
use shardloom_api::credentials::Credentials;
use shardloom_api::status::Status as ClusterStatus;
use ureq::http::{HeaderMap, Method, Request, Response, StatusCode};
use ureq::{AsSendBody, Body, RequestExt, SendBody};

use crate::agents::Agents;
pub use crate::client_error::ClientError;
use crate::client_error::{FailedAttempts, can_retry_elsewhere, not_sent, parse, parse_error_response};
use crate::plain_http::{self, PlainHttp};
use crate::request::TokenPolicy;
pub use crate::request::{LONG_TIMEOUT, OutgoingRequest, SHORT_TIMEOUT};
use crate::waiting::WaitReporter;
use crate::{output, slow_request};

/// The status with which a server asks for a token.
const UNAUTHENTICATED: u16 = 401;
/// The size limit of a reply. A backup reads all versions of all workloads, which is up to 256 MiB of control
/// state, and JSON can make that several times larger.
const REPLY_BYTES_MAX: u64 = 4 << 30;
/// The read buffer size for streamed bodies.
const CHUNK_BYTES: usize = 64 * 1024;

/// A node's complete HTTP response.
#[derive(Debug)]
pub struct RawResponse {
    /// The server that sent the response.
    pub server: String,
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl RawResponse {
    /// Returns a header as text, or an empty string if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// A response as both a typed value and raw JSON, because a newer node may send fields that this build does
/// not know.
#[derive(Debug)]
pub struct ApiResponse<R> {
    /// The complete response.
    pub json: Value,
    /// The fields that this build knows.
    pub value: R,
}

/// The timeouts for reading a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamTimeouts {
    /// The total timeout. `None` reads until the stream ends.
    pub total: Option<Duration>,
    /// The maximum time without data.
    pub idle: Option<Duration>,
}

/// A client that sends each request to the first of several servers that accepts it.
pub struct Client {
    servers: Vec<String>,
    /// The number of servers that the user specified. They come first.
    explicit_count: usize,
    /// The index of the server that is tried first, once the user's servers have been probed. An error means
    /// that they do not identify one cluster.
    first: OnceLock<Result<usize, String>>,
    /// The ID that every request carries, once it is known.
    cluster: OnceLock<String>,
    /// The ID in the user's credentials. It is outdated if the cluster was replaced.
    saved_cluster: Option<String>,
    is_identified_by_token: bool,
    /// Other nodes of the same cluster, from the user's credentials.
    others: Vec<String>,
    fallback_notice: Once,
    token: Option<String>,
    plain_http: PlainHttp,
    agents: Agents,
}

impl Client {
    /// Creates a client for `servers`. Without a token, it uses the one in the user's credentials.
    pub fn open(
        servers: &[String],
        token: Option<String>,
        ca_file: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let agents = Agents::new(ca_file)?;
        let servers = servers.iter().map(|server| plain_http::with_scheme(&agents, server)).collect();
        Client::with_agents(agents, servers, token)
    }

    /// Creates a client for the node that listens on a local address, with or without TLS.
    pub fn for_local_node(
        address: SocketAddr,
        token: Option<String>,
        ca_file: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let mut agents = Agents::new(ca_file)?;
        let server = agents.register_local_node(address);
        Client::with_agents(agents, vec![server], token)
    }

    fn with_agents(agents: Agents, servers: Vec<String>, token: Option<String>) -> Result<Self, ClientError> {
        let saved = match Credentials::for_current_user() {
            Ok(credentials) if token.is_none() => credentials.find_cluster(&servers)?,
            _ => None,
        };
        let (token, saved_cluster, other_servers) = match saved {
            Some(cluster) => (Some(cluster.token), Some(cluster.cluster_id), cluster.servers),
            None => (token, None, Vec::new()),
        };
        let explicit_count = servers.len();
        Ok(Self {
            servers,
            explicit_count,
            first: OnceLock::new(),
            cluster: OnceLock::new(),
            saved_cluster,
            is_identified_by_token: false,
            others: other_servers,
            fallback_notice: Once::new(),
            token,
            plain_http: PlainHttp::LoopbackOnly,
            agents,
        })
    }

    /// Sets whether the token may be sent to another machine over plain HTTP.
    pub(crate) fn plain_http(self, plain_http: PlainHttp) -> Self {
        Self { plain_http, ..self }
    }

    /// Adds the cluster's other nodes from the user's credentials, as fallbacks if none of the specified
    /// servers responds.
    pub fn with_fallback_nodes(mut self) -> Self {
        let other_servers = std::mem::take(&mut self.others);
        let fallbacks = other_servers.into_iter().filter(|other| !self.servers.contains(other));
        self.servers.extend(fallbacks.collect::<Vec<_>>());
        self
    }

    /// Returns the servers in the order in which they were listed.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Returns the addresses of all nodes, starting with the client's own servers.
    pub(crate) fn cluster_servers(&self, status: &ClusterStatus) -> Vec<String> {
        let is_https = self.servers().iter().any(|server| server.starts_with("https:"));
        let scheme = if is_https { "https" } else { "http" };
        let other_servers = status.nodes.iter().filter(|node| !node.http.is_empty());
        let other_servers = other_servers.map(|node| format!("{scheme}://{}", node.http));
        self.servers().iter().cloned().chain(other_servers).collect()
    }

    /// Calls an endpoint that has no parameters.
    pub fn read<R>(&self, endpoint: &Endpoint<(), (), R>) -> Result<ApiResponse<R>, ClientError>
    where
        R: DeserializeOwned + 'static,
    {
        self.request(endpoint, "", &(), &(), SHORT_TIMEOUT)
    }

    /// Calls an endpoint whose only parameter is in its path, such as a node, workload or shard.
    pub fn read_resource<R>(
        &self,
        endpoint: &Endpoint<(), (), R>,
        parameter: &str,
    ) -> Result<ApiResponse<R>, ClientError>
    where
        R: DeserializeOwned + 'static,
    {
        self.request(endpoint, parameter, &(), &(), SHORT_TIMEOUT)
    }

    /// Returns whether a health check passes. The endpoint must be public, because no token is sent.
    pub fn passes_check(&self, endpoint: &Endpoint) -> bool {
        self.send(OutgoingRequest::for_endpoint(endpoint, "", &()).without_token()).is_ok()
    }

    /// Returns whether a node responds to a health check with an error.
    pub fn fails_check(&self, endpoint: &Endpoint) -> bool {
        let result = self.send(OutgoingRequest::for_endpoint(endpoint, "", &()).without_token());
        matches!(result, Err(ClientError::Rejected { .. } | ClientError::UnexpectedResponse { .. }))
    }

    /// Sends an admin API request and waits up to `deadline` for the response.
    pub fn request<Q, B, R>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        parameter: &str,
        query: &Q,
        body: &B,
        deadline: Duration,
    ) -> Result<ApiResponse<R>, ClientError>
    where
        Q: Serialize + 'static,
        B: Serialize + 'static,
        R: DeserializeOwned + 'static,
    {
        // Request types always serialize to JSON.
        let body =
            if endpoint.has_body() { serde_json::to_vec(body).unwrap_or_default() } else { Vec::new() };
        let outgoing =
            OutgoingRequest::for_endpoint(endpoint, parameter, query).body(&body).deadline(deadline);
        self.send_json(outgoing.header("content-type", "application/json"))
    }

    /// Sends a request and parses its JSON response.
    pub fn send_json<R: DeserializeOwned>(
        &self,
        outgoing: OutgoingRequest<'_>,
    ) -> Result<ApiResponse<R>, ClientError> {
        let reply = self.send(outgoing)?;
        let json: Value = parse(&reply.server, &reply.body)?;
        let value = R::deserialize(&json).map_err(|error| ClientError::UnexpectedResponse {
            server: reply.server,
            reason: format!("{error}; the node may be running a different release"),
        })?;
        Ok(ApiResponse { json, value })
    }

    /// Sends a request to the first server that accepts it. Fails if no server responds, or if the last one
    /// tried rejects the request.
    pub fn send(&self, outgoing: OutgoingRequest<'_>) -> Result<RawResponse, ClientError> {
        let mut failures = FailedAttempts::default();
        let in_flight = self.track_request(&outgoing);
        for (index, server) in self.in_order()? {
            if failures.rejection.is_some() && index >= self.explicit_count && outgoing.method != Method::GET
            {
                // Another node would repeat the cluster's temporary rejection, and just as slowly.
                break;
            }
            in_flight.set_server(server);
            match self.send_to(server, &outgoing) {
                Ok(reply) if reply.status < 400 => {
                    self.report_fallback(index);
                    return Ok(reply);
                }
                Ok(reply) => match error_from_reply(&reply) {
                    ClientError::Rejected { problem, hint } if can_retry_elsewhere(&problem) => {
                        failures.add_rejection(server, ClientError::Rejected { problem, hint });
                    }
                    error => return Err(error),
                },
                Err(error) if not_sent(&error) || outgoing.method == Method::GET => {
                    failures.add_transport_error(server, &error);
                }
                Err(error) => {
                    return Err(ClientError::Lost { server: server.clone(), reason: error.to_string() });
                }
            }
        }
        Err(failures.into_error())
    }

    /// Streams a response body to `output`. There is no total timeout, only `idle_timeout`. On failure, part
    /// of the body may have been written.
    pub fn download(
        &self,
        path: &str,
        idle_timeout: Duration,
        output: &mut impl Write,
    ) -> Result<(), ClientError> {
        self.stream(OutgoingRequest::new(Method::GET, path), idle_timeout, output)
    }

    /// Like [`Client::download`], for any request that is safe to send twice.
    pub fn stream(
        &self,
        outgoing: OutgoingRequest<'_>,
        idle_timeout: Duration,
        output: &mut impl Write,
    ) -> Result<(), ClientError> {
        self.stream_with_head(outgoing, idle_timeout, output).map(drop)
    }

    /// Like [`Client::stream`], but returns the status and headers of the response.
    pub(crate) fn stream_with_head(
        &self,
        outgoing: OutgoingRequest<'_>,
        idle_timeout: Duration,
        output: &mut impl Write,
    ) -> Result<(StatusCode, HeaderMap), ClientError> {
        let outgoing = OutgoingRequest { deadline: None, idle_timeout: Some(idle_timeout), ..outgoing };
        let mut failures = FailedAttempts::default();
        let in_flight = self.track_request(&outgoing);
        for (index, server) in self.in_order()? {
            in_flight.set_server(server);
            match self.open_to(server, &outgoing) {
                Ok(reply) if reply.status().as_u16() < 400 => {
                    drop(in_flight);
                    self.report_fallback(index);
                    let head = (reply.status(), reply.headers().clone());
                    return copy_body(server, reply, output).map(|()| head);
                }
                reply => match reply
                    .and_then(|reply| read_response(server, reply))
                    .map(|reply| error_from_reply(&reply))
                {
                    Ok(error @ ClientError::Rejected { .. }) => failures.add_rejection(server, error),
                    Ok(error) => return Err(error),
                    Err(error) => failures.add_transport_error(server, &error),
                },
            }
        }
        Err(failures.into_error())
    }

    /// Streams the response body from one server to `output`, until it ends or a timeout expires.
    pub fn follow(
        &self,
        server: &str,
        path: &str,
        timeouts: StreamTimeouts,
        output: &mut impl Write,
    ) -> Result<(), ClientError> {
        // This pins the cluster's ID.
        self.in_order().map(drop)?;
        let unreachable = |error: ureq::Error| {
            let mut failures = FailedAttempts::default();
            failures.add_transport_error(server, &error);
            failures.into_error()
        };
        let StreamTimeouts { total: deadline, idle: silence } = timeouts;
        let outgoing =
            OutgoingRequest { deadline, idle_timeout: silence, ..OutgoingRequest::new(Method::GET, path) };
        let in_flight = self.track_request(&outgoing);
        in_flight.set_server(server);
        let reply = self.open_to(server, &outgoing).map_err(unreachable)?;
        // Keep reporting delays until the end if the stream is finite.
        let _in_flight = deadline.map(|_| in_flight);
        if reply.status().as_u16() >= 400 {
            return Err(error_from_reply(&read_response(server, reply).map_err(unreachable)?));
        }
        copy_body(server, reply, output)
    }

    /// Reports, once, that a server that the user did not specify has responded.
    fn report_fallback(&self, index: usize) {
        if index >= self.explicit_count {
            let notice = format!("shardloom: falling back to {}", self.servers[index]);
            self.fallback_notice.call_once(|| output::print_stderr(notice));
        }
    }

    /// Starts monitoring a request, to report the cause if it is slow.
    fn track_request(&self, outgoing: &OutgoingRequest<'_>) -> InFlightRequest {
        let server = Arc::new(Mutex::new(self.servers.first().cloned().unwrap_or_default()));
        let (agents, current_server) = (self.agents.clone(), Arc::clone(&server));
        let token = self.token.clone().filter(|_| outgoing.authorized == TokenPolicy::Always);
        let plain_http = self.plain_http;
        let wait = WaitReporter::with_diagnosis(move |probe_timeout| {
            let server = current_server.lock().clone();
            let token = token.as_deref().filter(|_| plain_http.allows_token(&server));
            slow_request::diagnose(agents.for_server(&server), token, &server, probe_timeout)
        });
        InFlightRequest { server, _wait: wait }
    }

    fn send_to(&self, server: &str, outgoing: &OutgoingRequest<'_>) -> Result<RawResponse, ureq::Error> {
        let with_token = outgoing.authorized == TokenPolicy::Always;
        let reply = read_response(server, self.open_as(server, outgoing, with_token)?)?;
        let needs_token = reply.status == UNAUTHENTICATED && outgoing.authorized == TokenPolicy::OnChallenge;
        if needs_token && self.token.is_some() {
            return read_response(server, self.open_as(server, outgoing, true)?);
        }
        Ok(reply)
    }

    fn open_to(&self, server: &str, outgoing: &OutgoingRequest<'_>) -> Result<Response<Body>, ureq::Error> {
        self.open_as(server, outgoing, outgoing.authorized == TokenPolicy::Always)
    }

    fn open_as(
        &self,
        server: &str,
        outgoing: &OutgoingRequest<'_>,
        with_token: bool,
    ) -> Result<Response<Body>, ureq::Error> {
        let mut request =
            Request::builder().method(outgoing.method.clone()).uri(format!("{server}{}", outgoing.path));
        for (name, value) in &outgoing.headers {
            request = request.header(*name, value.as_bytes());
        }
        let names_cluster = outgoing.headers.iter().any(|(name, _)| *name == CLUSTER_HEADER);
        if let Some(id) = self.cluster_for(server).filter(|_| !names_cluster) {
            request = request.header(CLUSTER_HEADER, id);
        }
        if let (true, Some(token)) = (with_token, &self.token) {
            if !self.plain_http.allows_token(server) {
                return Err(ureq::Error::RequireHttpsOnly(server.to_owned()));
            }
            request = request.header("authorization", format!("Bearer {token}"));
        }
        if outgoing.body.is_empty() {
            self.execute(server, request.body(()), outgoing)
        } else {
            let mut body_reader =
                ProgressReader { remaining: outgoing.body, bar: outgoing.progress.as_ref() };
            let request = request.header("content-length", outgoing.body.len());
            self.execute(server, request.body(SendBody::from_reader(&mut body_reader)), outgoing)
        }
    }

    fn execute<S: AsSendBody>(
        &self,
        server: &str,
        request: Result<Request<S>, ureq::http::Error>,
        outgoing: &OutgoingRequest<'_>,
    ) -> Result<Response<Body>, ureq::Error> {
        let request = request.map_err(ureq::Error::Http)?.with_agent(self.agents.for_server(server));
        request.configure().timeout_global(outgoing.deadline).timeout_per_read(outgoing.idle_timeout).run()
    }
}

/// A request in flight, which is reported if it is slow.
struct InFlightRequest {
    server: Arc<Mutex<String>>,
    _wait: WaitReporter,
}

impl InFlightRequest {
    /// Records the server that is handling the request.
    fn set_server(&self, server: &str) {
        server.clone_into(&mut self.server.lock());
    }
}

/// Converts a response with an error status to an error.
fn error_from_reply(reply: &RawResponse) -> ClientError {
    parse_error_response(&reply.server, reply.status, &reply.body)
}

/// Reads a whole response into memory.
fn read_response(server: &str, reply: Response<Body>) -> Result<RawResponse, ureq::Error> {
    let (head, mut body) = reply.into_parts();
    Ok(RawResponse {
        server: server.to_owned(),
        status: head.status.as_u16(),
        headers: head.headers,
        body: body.with_config().limit(REPLY_BYTES_MAX).read_to_vec()?,
    })
}

/// Copies a response body to `output` as it arrives.
fn copy_body(server: &str, reply: Response<Body>, output: &mut impl Write) -> Result<(), ClientError> {
    let mut body = reply.into_body();
    let (mut reader, mut buffer) = (body.as_reader(), vec![0; CHUNK_BYTES]);
    loop {
        let lost_error =
            |error: io::Error| ClientError::Lost { server: server.to_owned(), reason: error.to_string() };
        match reader.read(&mut buffer).map_err(lost_error)? {
            0 => return Ok(()),
            count => output.write_all(&buffer[..count]).map_err(ClientError::Write)?,
        }
    }
}

/// A request body that advances a progress bar as it is read.
struct ProgressReader<'a> {
    remaining: &'a [u8],
    bar: Option<&'a indicatif::ProgressBar>,
}

impl Read for ProgressReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.remaining.read(buffer)?;
        if let Some(bar) = self.bar {
            bar.inc(count as u64);
        }
        Ok(count)
    }
}
