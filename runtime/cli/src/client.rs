//! A plain HTTP client of the nodes: several servers, one token, errors that say what to do.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shardloom_api::Endpoint;
use shardloom_api::health::HEALTHZ;
use ureq::http::{HeaderMap, Method, Request, Response};
use ureq::{AsSendBody, Body, RequestExt, SendBody};

use super::agents::Agents;
pub use super::client_error::ClientError;
use super::client_error::{NONE_RUNS, hint_of, may_go_elsewhere, not_sent, parse, refusal};
use super::holdup;
use super::outgoing::Authorized;
pub use super::outgoing::{Outgoing, QUICK, SLOW};
use super::plain_http::{self, PlainHttp};
use super::waiting::Wait;
use crate::credentials::Credentials;

/// The status of who wants a token.
const UNAUTHENTICATED: u16 = 401;
/// The size limit of a reply. A backup reads all versions of all workloads, which is up to 256 MiB of control
/// state, and JSON can make that several times larger.
const REPLY_BYTES_MAX: u64 = 4 << 30;
/// A server that takes longer to answer a health check is tried last.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of a body that are read at once where it is not kept in memory.
const PIECE_BYTES: usize = 64 * 1024;

/// A reply of a node.
#[derive(Debug)]
pub struct Reply {
    /// The server that gave it.
    pub server: String,
    /// The HTTP status.
    pub status: u16,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body, whole.
    pub body: Vec<u8>,
}

impl Reply {
    /// A header as text; empty where there is none.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// What a node answers, by its type, and as it is: a newer node may say more than this build knows.
#[derive(Debug)]
pub struct Answer<R> {
    /// All of it.
    pub json: Value,
    /// What this build knows of it.
    pub value: R,
}

/// How long a stream is listened to.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// In all; none for as long as it comes.
    pub whole: Option<Duration>,
    /// While nothing comes.
    pub silence: Option<Duration>,
}

/// Talks to the first of several servers that takes a request.
pub struct Client {
    servers: Vec<String>,
    /// How many of them the user has named: they come first.
    named: usize,
    /// The index of the server that is tried first, once the named ones have been probed.
    first: OnceLock<usize>,
    /// Other nodes of the same cluster, as this user's credentials have them.
    others: Vec<String>,
    token: Option<String>,
    plain_http: PlainHttp,
    agents: Agents,
}

impl Client {
    /// A client of these servers. Without a token of its own it looks into the user's credentials.
    ///
    /// # Errors
    /// If credentials or certificates cannot be read.
    pub fn open(
        servers: &[String],
        token: Option<String>,
        trust: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let agents = Agents::new(trust)?;
        let servers = servers.iter().map(|server| plain_http::with_scheme(&agents, server)).collect();
        Client::of(agents, servers, token)
    }

    /// A client of the node that listens at an address of this machine, with or without a certificate.
    ///
    /// # Errors
    /// As [`Client::open`].
    pub fn of_own(
        address: SocketAddr,
        token: Option<String>,
        trust: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let mut agents = Agents::new(trust)?;
        let server = agents.own_node(address);
        Client::of(agents, vec![server], token)
    }

    fn of(agents: Agents, servers: Vec<String>, token: Option<String>) -> Result<Self, ClientError> {
        let (token, others) = match token {
            Some(token) => (Some(token), Vec::new()),
            None => match Credentials::of_user() {
                Ok(credentials) => match credentials.cluster_of(&servers)? {
                    Some(cluster) => (Some(cluster.token), cluster.servers),
                    None => (None, Vec::new()),
                },
                Err(_no_home) => (None, Vec::new()),
            },
        };
        let named = servers.len();
        Ok(Self {
            servers,
            named,
            first: OnceLock::new(),
            others,
            token,
            plain_http: PlainHttp::Told,
            agents,
        })
    }

    /// Sends the token over plain HTTP without a word about it, where the user has said so.
    pub(crate) fn plain_http(self, plain_http: PlainHttp) -> Self {
        Self { plain_http, ..self }
    }

    /// Asks, where no server that was named answers, also the other nodes that this user knows of the
    /// cluster.
    pub fn through_any(mut self) -> Self {
        let others = std::mem::take(&mut self.others);
        let unnamed = others.into_iter().filter(|other| !self.servers.contains(other));
        self.servers.extend(unnamed.collect::<Vec<_>>());
        self
    }

    /// The servers, in the order in which they were listed.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Asks for what needs no parameter.
    ///
    /// # Errors
    /// If no server answers, or one refuses.
    pub fn read<R>(&self, endpoint: &Endpoint<(), (), R>) -> Result<Answer<R>, ClientError>
    where
        R: DeserializeOwned + 'static,
    {
        self.ask(endpoint, "", &(), &(), QUICK)
    }

    /// Asks for what is about one thing: a node, a workload, a shard.
    ///
    /// # Errors
    /// If no server answers, or one refuses.
    pub fn read_of<R>(
        &self,
        endpoint: &Endpoint<(), (), R>,
        parameter: &str,
    ) -> Result<Answer<R>, ClientError>
    where
        R: DeserializeOwned + 'static,
    {
        self.ask(endpoint, parameter, &(), &(), QUICK)
    }

    /// Whether a node says that it is well: by an operation for everybody, so without a token.
    pub fn answers(&self, endpoint: &Endpoint) -> bool {
        self.send(Outgoing::of(endpoint, "", &()).without_token()).is_ok()
    }

    /// Whether a node answers, and says that it is not well.
    pub fn denies(&self, endpoint: &Endpoint) -> bool {
        let said = self.send(Outgoing::of(endpoint, "", &()).without_token());
        matches!(said, Err(ClientError::Refused { .. } | ClientError::Strange { .. }))
    }

    /// Sends any request of the admin API, and waits for its answer for so long.
    ///
    /// # Errors
    /// If no server answers, or one refuses.
    pub fn ask<Q, B, R>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        parameter: &str,
        query: &Q,
        body: &B,
        deadline: Duration,
    ) -> Result<Answer<R>, ClientError>
    where
        Q: Serialize + 'static,
        B: Serialize + 'static,
        R: DeserializeOwned + 'static,
    {
        // What is asked for has no form that JSON lacks.
        let body =
            if endpoint.has_body() { serde_json::to_vec(body).unwrap_or_default() } else { Vec::new() };
        let outgoing = Outgoing::of(endpoint, parameter, query).body(&body).deadline(deadline);
        self.answer(outgoing.header("content-type", "application/json"))
    }

    /// Sends a request whose answer is JSON of this type.
    ///
    /// # Errors
    /// If no server answers, or one refuses.
    pub fn answer<R: DeserializeOwned>(&self, outgoing: Outgoing<'_>) -> Result<Answer<R>, ClientError> {
        let reply = self.send(outgoing)?;
        let json: Value = parse(&reply.server, &reply.body)?;
        let value = R::deserialize(&json).map_err(|error| ClientError::Strange {
            server: reply.server,
            reason: format!("{error}; the node may be running a different release"),
        })?;
        Ok(Answer { json, value })
    }

    /// Sends a request to the first server that takes it.
    ///
    /// # Errors
    /// If no server answers, or the last one tried refuses.
    pub fn send(&self, outgoing: Outgoing<'_>) -> Result<Reply, ClientError> {
        let mut tried = Vec::new();
        let (mut refused, mut hint) = (None, NONE_RUNS);
        let asked = self.asked(&outgoing);
        for (place, server) in self.in_order() {
            if refused.is_some() && place >= self.named && outgoing.method != Method::GET {
                // What the cluster refuses for now, another node would refuse as well, and as slowly.
                break;
            }
            asked.now(server);
            match self.send_to(server, &outgoing) {
                Ok(reply) if reply.status < 400 => return Ok(reply),
                Ok(reply) => match refusal_in(&reply) {
                    ClientError::Refused { problem, hint } if may_go_elsewhere(&problem) => {
                        refused = Some(ClientError::Refused { problem, hint });
                    }
                    error => return Err(error),
                },
                Err(error) if not_sent(&error) || outgoing.method == Method::GET => {
                    hint = hint_of(&error);
                    tried.push(format!("{server}: {error}"));
                }
                Err(error) => {
                    return Err(ClientError::Lost { server: server.clone(), reason: error.to_string() });
                }
            }
        }
        Err(refused.unwrap_or_else(|| ClientError::Unreachable { tried: tried.join("; "), hint }))
    }

    /// Writes the body of an answer to `into` as it comes, however long that takes: only `silence` is bounded.
    ///
    /// # Errors
    /// As [`Client::send`]; part of the body may have been written then.
    pub fn download(&self, path: &str, silence: Duration, into: &mut impl Write) -> Result<(), ClientError> {
        self.stream(Outgoing::new(Method::GET, path), silence, into)
    }

    /// The same for any request that may be sent twice.
    ///
    /// # Errors
    /// As [`Client::download`].
    pub fn stream(
        &self,
        outgoing: Outgoing<'_>,
        silence: Duration,
        into: &mut impl Write,
    ) -> Result<(), ClientError> {
        let outgoing = Outgoing { deadline: None, silence: Some(silence), ..outgoing };
        let (mut tried, mut refused, mut hint) = (Vec::new(), None, NONE_RUNS);
        let asked = self.asked(&outgoing);
        for (_, server) in self.in_order() {
            asked.now(server);
            let reply = match self.open_to(server, &outgoing) {
                Ok(reply) if reply.status().as_u16() < 400 => reply,
                Ok(reply) => match whole(server, reply).map(|reply| refusal_in(&reply)) {
                    Ok(error @ ClientError::Refused { .. }) => {
                        refused = Some(error);
                        continue;
                    }
                    Ok(error) => return Err(error),
                    Err(error) => {
                        hint = hint_of(&error);
                        tried.push(format!("{server}: {error}"));
                        continue;
                    }
                },
                Err(error) => {
                    hint = hint_of(&error);
                    tried.push(format!("{server}: {error}"));
                    continue;
                }
            };
            drop(asked);
            return pour(server, reply, into);
        }
        Err(refused.unwrap_or_else(|| ClientError::Unreachable { tried: tried.join("; "), hint }))
    }

    /// Writes the body of one server's answer to `into` as it comes, for as long as patience lasts.
    ///
    /// # Errors
    /// If the server does not answer, refuses, or breaks off.
    pub fn follow(
        &self,
        server: &str,
        path: &str,
        patience: Patience,
        into: &mut impl Write,
    ) -> Result<(), ClientError> {
        let unreachable = |error: ureq::Error| ClientError::Unreachable {
            tried: format!("{server}: {error}"),
            hint: hint_of(&error),
        };
        let Patience { whole: deadline, silence } = patience;
        let outgoing = Outgoing { deadline, silence, ..Outgoing::new(Method::GET, path) };
        let asked = self.asked(&outgoing);
        asked.now(server);
        let reply = self.open_to(server, &outgoing).map_err(unreachable)?;
        // What has an end is waited for until then.
        let _asked = deadline.map(|_| asked);
        if reply.status().as_u16() >= 400 {
            return Err(refusal_in(&whole(server, reply).map_err(unreachable)?));
        }
        pour(server, reply, into)
    }

    /// The servers with their indices. The order starts after any server that hangs, because a paused node
    /// still accepts connections, and a change that was sent to it cannot safely be sent elsewhere.
    fn in_order(&self) -> impl Iterator<Item = (usize, &String)> {
        let first = *self.first.get_or_init(|| {
            let probe = Outgoing::of(&HEALTHZ, "", &()).without_token().deadline(PROBE_TIMEOUT);
            let candidates = self.servers[..self.named.saturating_sub(1)].iter();
            let errors = candidates.map_while(|server| self.send_to(server, &probe).err());
            let hanging = errors.enumerate().filter(|(_, error)| matches!(error, ureq::Error::Timeout(_)));
            hanging.last().map_or(0, |(index, _)| index + 1)
        });
        let all = || self.servers.iter().enumerate();
        all().skip(first).chain(all().take(first))
    }

    /// Tells what holds up a request, where it takes long.
    fn asked(&self, outgoing: &Outgoing<'_>) -> Asked {
        let server = Arc::new(Mutex::new(self.servers.first().cloned().unwrap_or_default()));
        let (agents, asked) = (self.agents.clone(), Arc::clone(&server));
        let token = self.token.clone().filter(|_| outgoing.authorized == Authorized::Always);
        let wait = Wait::begin(move |look_max| {
            let server = asked.lock().unwrap_or_else(PoisonError::into_inner).clone();
            holdup::of(agents.to(&server), token.as_deref(), &server, look_max)
        });
        Asked { server, _wait: wait }
    }

    fn send_to(&self, server: &str, outgoing: &Outgoing<'_>) -> Result<Reply, ureq::Error> {
        let with_token = outgoing.authorized == Authorized::Always;
        let reply = whole(server, self.open_as(server, outgoing, with_token)?)?;
        let is_asked = reply.status == UNAUTHENTICATED && outgoing.authorized == Authorized::IfAsked;
        if is_asked && self.token.is_some() {
            return whole(server, self.open_as(server, outgoing, true)?);
        }
        Ok(reply)
    }

    fn open_to(&self, server: &str, outgoing: &Outgoing<'_>) -> Result<Response<Body>, ureq::Error> {
        self.open_as(server, outgoing, outgoing.authorized == Authorized::Always)
    }

    fn open_as(
        &self,
        server: &str,
        outgoing: &Outgoing<'_>,
        with_token: bool,
    ) -> Result<Response<Body>, ureq::Error> {
        let mut request =
            Request::builder().method(outgoing.method.clone()).uri(format!("{server}{}", outgoing.path));
        for (name, value) in &outgoing.headers {
            request = request.header(*name, value);
        }
        if let (true, Some(token)) = (with_token, &self.token) {
            if self.plain_http == PlainHttp::Told {
                plain_http::warn_of(server);
            }
            request = request.header("authorization", format!("Bearer {token}"));
        }
        if outgoing.body.is_empty() {
            self.carry(server, request.body(()), outgoing)
        } else {
            let mut shown = Shown { left: outgoing.body, bar: outgoing.progress.as_ref() };
            let request = request.header("content-length", outgoing.body.len());
            self.carry(server, request.body(SendBody::from_reader(&mut shown)), outgoing)
        }
    }

    fn carry<S: AsSendBody>(
        &self,
        server: &str,
        request: Result<Request<S>, ureq::http::Error>,
        outgoing: &Outgoing<'_>,
    ) -> Result<Response<Body>, ureq::Error> {
        let request = request.map_err(ureq::Error::Http)?.with_agent(self.agents.to(server));
        request.configure().timeout_global(outgoing.deadline).timeout_per_read(outgoing.silence).run()
    }
}

/// A request that is under way.
struct Asked {
    server: Arc<Mutex<String>>,
    _wait: Wait,
}

impl Asked {
    /// Notes who has it.
    fn now(&self, server: &str) {
        server.clone_into(&mut self.server.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// What a reply with an error status says.
fn refusal_in(reply: &Reply) -> ClientError {
    refusal(&reply.server, reply.status, &reply.body)
}

/// Reads a reply to its end.
fn whole(server: &str, reply: Response<Body>) -> Result<Reply, ureq::Error> {
    let (head, mut body) = reply.into_parts();
    Ok(Reply {
        server: server.to_owned(),
        status: head.status.as_u16(),
        headers: head.headers,
        body: body.with_config().limit(REPLY_BYTES_MAX).read_to_vec()?,
    })
}

/// Reads a reply to its end, and writes what comes.
fn pour(server: &str, reply: Response<Body>, into: &mut impl Write) -> Result<(), ClientError> {
    let mut body = reply.into_body();
    let (mut reader, mut piece) = (body.as_reader(), vec![0; PIECE_BYTES]);
    loop {
        let lost =
            |error: io::Error| ClientError::Lost { server: server.to_owned(), reason: error.to_string() };
        match reader.read(&mut piece).map_err(lost)? {
            0 => return Ok(()),
            count => into.write_all(&piece[..count]).map_err(ClientError::Kept)?,
        }
    }
}

/// A body that moves a progress bar as it is read.
struct Shown<'a> {
    left: &'a [u8],
    bar: Option<&'a indicatif::ProgressBar>,
}

impl Read for Shown<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.left.read(into)?;
        if let Some(bar) = self.bar {
            bar.inc(count as u64);
        }
        Ok(count)
    }
}
