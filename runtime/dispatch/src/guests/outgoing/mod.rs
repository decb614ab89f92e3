//! Outgoing HTTP requests from guests. They may only go to granted hosts, at the addresses that
//! `address_rule` allows, and never to this machine. A node can allow loopback for development.
//!
//! Each request resolves its hostname once, and opens a connection of its own to a checked address from that
//! result, which prevents DNS rebinding. Guests follow redirects themselves, so each redirect is a separate
//! request and is checked again.

mod address_rule;
mod cluster_addresses;
mod response_body;
mod trace_header;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use http::uri::{PathAndQuery, Scheme};
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use shardloom_host::{OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts};
use shardloom_protocol::grant::{Grant, strip_host};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_transport::outbound::{OutboundTlsError, TrustStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub use self::address_rule::is_never_allowed;
use self::address_rule::{AddressRule, effective_address};
use self::cluster_addresses::ClusterAddresses;
use crate::cluster::ClusterClient;

/// Default connect timeout, including DNS resolution and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent DNS lookups. Each occupies a thread until the resolver responds, even if its
/// caller has stopped waiting.
const LOOKUPS_MAX: usize = 16;
/// Maximum number of concurrent DNS lookups per workload, so that one unresponsive name server cannot starve
/// other workloads.
const WORKLOAD_LOOKUPS_MAX: usize = 4;
/// Default timeout for a free connection, for the response head, and between frames of either body. A longer
/// timeout of the workload replaces it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Concurrency limits on the outgoing requests of all guests on a node.
#[derive(Debug)]
pub struct OutgoingLimiter {
    connections: Arc<Semaphore>,
    /// Half of the node's connections, so that one slow host cannot starve other workloads.
    workload_connections_max: usize,
    /// The quota of each workload that has guests on this node.
    quotas: Mutex<HashMap<String, Arc<WorkloadQuota>>>,
    lookups: Arc<Semaphore>,
    cluster_addresses: ClusterAddresses,
    allows_loopback: AtomicBool,
}

/// One workload's share of the limits.
#[derive(Debug)]
struct WorkloadQuota {
    connections: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
}

impl OutgoingLimiter {
    pub fn new(connections_max: usize) -> OutgoingLimiter {
        OutgoingLimiter {
            connections: Arc::new(Semaphore::new(connections_max)),
            workload_connections_max: connections_max / 2,
            quotas: Mutex::default(),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            cluster_addresses: ClusterAddresses::default(),
            allows_loopback: AtomicBool::new(false),
        }
    }

    /// Sets whether grants may reach loopback addresses.
    pub fn allow_loopback(&self, is_allowed: bool) {
        self.allows_loopback.store(is_allowed, Ordering::Relaxed);
    }

    fn quota(&self, workload: &str) -> Arc<WorkloadQuota> {
        let mut quotas = self.quotas.lock();
        // An unused quota is only referenced by this map.
        quotas.retain(|_, quota| Arc::strong_count(quota) > 1);
        let semaphore = |limit| Arc::new(Semaphore::new(limit));
        let create = || WorkloadQuota {
            connections: semaphore(self.workload_connections_max),
            lookups: semaphore(WORKLOAD_LOOKUPS_MAX),
        };
        Arc::clone(quotas.entry(workload.to_owned()).or_insert_with(|| Arc::new(create())))
    }
}

/// Sends a workload's outgoing requests, restricted to its granted hosts.
pub struct GrantedHosts {
    workload: String,
    grants: Vec<Grant>,
    response_timeout: Duration,
    cluster: Arc<ClusterClient>,
    limiter: Arc<OutgoingLimiter>,
    quota: Arc<WorkloadQuota>,
}

impl GrantedHosts {
    /// Returns `None` if the grants allow no HTTP requests.
    pub fn from_grants(
        workload: &str,
        spec: &WorkloadSpec,
        cluster: &Arc<ClusterClient>,
        limiter: &Arc<OutgoingLimiter>,
    ) -> Option<Arc<dyn OutgoingHttp>> {
        let is_http = |grant: &&Grant| matches!(grant, Grant::Http { .. });
        let grants: Vec<Grant> = spec.grants.iter().filter(is_http).cloned().collect();
        if grants.is_empty() {
            return None;
        }
        let (cluster, quota) = (Arc::clone(cluster), limiter.quota(workload));
        let response_timeout = RESPONSE_TIMEOUT.max(spec.wait_max());
        Some(Arc::new(GrantedHosts {
            workload: workload.to_owned(),
            grants,
            response_timeout,
            cluster,
            limiter: Arc::clone(limiter),
            quota,
        }))
    }

    fn target(&self, request: &http::Request<OutgoingBody>) -> Result<GrantedTarget, OutgoingError> {
        let uri = request.uri();
        let host = uri.host().filter(|host| !host.is_empty()).ok_or(OutgoingError::InvalidUrl)?;
        let tls = uri.scheme() == Some(&Scheme::HTTPS);
        let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
        let matching_grants = self.grants.iter().filter(|grant| grant.allows_http(host, port));
        let Some(grant) = matching_grants.min_by_key(|grant| grant.is_wildcard()) else {
            return Err(OutgoingError::NotGranted(format!("{host}:{port}")));
        };
        if may_have_effect(request.method()) && self.cluster.view().fences.covers(&self.workload) {
            return Err(OutgoingError::Fenced);
        }
        let rule = if grant.is_wildcard() {
            AddressRule::Public
        } else if self.limiter.allows_loopback.load(Ordering::Relaxed) && !self.is_cluster_port(port) {
            AddressRule::ExternalOrLoopback
        } else {
            AddressRule::External
        };
        Ok(GrantedTarget { host: host.to_owned(), port, tls, rule })
    }

    /// Returns whether any node serves its client or admin address on this port. The dashboard uses the same
    /// port number as peer traffic.
    fn is_cluster_port(&self, port: u16) -> bool {
        let (view, suffix) = (self.cluster.view(), format!(":{port}"));
        view.members.values().any(|member| member.http.ends_with(&suffix) || member.peer.ends_with(&suffix))
    }

    /// Returns the hosts that the cluster's nodes advertise to each other.
    fn cluster_hosts(&self) -> BTreeSet<String> {
        let view = self.cluster.view();
        let members = view.members.values();
        let addresses = members.flat_map(|member| [&member.http, &member.peer, &member.gossip]);
        addresses
            .filter_map(|address| address.rsplit_once(':'))
            .map(|(host, _)| strip_host(host).to_owned())
            .collect()
    }
}

/// Returns whether a request may change something at its receiver.
pub fn may_have_effect(method: &http::Method) -> bool {
    !matches!(*method, http::Method::GET | http::Method::HEAD)
}

/// A request's destination, already checked against the grants.
struct GrantedTarget {
    host: String,
    port: u16,
    tls: bool,
    rule: AddressRule,
}

impl OutgoingHttp for GrantedHosts {
    fn send(
        &self,
        mut request: http::Request<OutgoingBody>,
        mut timeouts: OutgoingTimeouts,
    ) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>> {
        timeouts.first_byte.get_or_insert(self.response_timeout);
        timeouts.between_bytes.get_or_insert(self.response_timeout);
        let target = self.target(&request);
        let (cluster, wait_max) = (self.cluster_hosts(), self.response_timeout);
        let (limiter, quota) = (Arc::clone(&self.limiter), Arc::clone(&self.quota));
        async move {
            let target = target?;
            trace_header::add(&mut request, target.rule);
            // The queue is bounded, because each instance has a limit of its own.
            let acquire = async |semaphore: &Arc<Semaphore>| Arc::clone(semaphore).acquire_owned().await.ok();
            let permits =
                async { Some([acquire(&quota.connections).await?, acquire(&limiter.connections).await?]) };
            let permit = timeout(wait_max, permits).await.ok().flatten().ok_or(OutgoingError::TooMany)?;
            let deadline = Instant::now() + timeouts.connect.unwrap_or(CONNECT_TIMEOUT);
            let connect_future = timeout_at(deadline, connect(&target, &cluster, &limiter, &quota));
            let stream = connect_future.await.map_err(|_| OutgoingError::Timeout)??;
            if !target.tls {
                return exchange(stream, request, timeouts, permit).await;
            }
            let tls_error = |error: OutboundTlsError| OutgoingError::Tls(error.to_string());
            let trust = TrustStore::system().map_err(tls_error)?;
            let tls_result = timeout_at(deadline, trust.connect(&target.host, stream)).await;
            let stream = tls_result.map_err(|_| OutgoingError::Timeout)?.map_err(tls_error)?;
            exchange(stream, request, timeouts, permit).await
        }
        .boxed()
    }
}

/// Connects to the first of the host's addresses that is allowed and reachable.
async fn connect(
    target: &GrantedTarget,
    cluster: &BTreeSet<String>,
    limiter: &OutgoingLimiter,
    quota: &WorkloadQuota,
) -> Result<TcpStream, OutgoingError> {
    let host = strip_host(&target.host);
    let mut last = OutgoingError::Forbidden(host.to_owned());
    if !target.rule.allows_spelling(host) {
        return Err(last);
    }
    let resolved_addresses = resolve(host, target.port, &[&quota.lookups, &limiter.lookups]).await?;
    let cluster_ips = limiter.cluster_addresses.resolve_all(cluster, &limiter.lookups).await;
    for address in resolved_addresses {
        if !target.rule.allows(address.ip(), &cluster_ips) {
            continue;
        }
        let connect_error = |error: io::Error| OutgoingError::Connect(format!("{address}: {error}"));
        if target.rule == AddressRule::Public {
            match is_own_address(address) {
                Ok(false) => {}
                Ok(true) => continue,
                Err(error) => {
                    last = connect_error(error);
                    continue;
                }
            }
        }
        let is_allowed_loopback = address.ip().to_canonical().is_loopback();
        match TcpStream::connect(address).await {
            // The source and destination match, so this is another address of this machine, which the cluster
            // may not advertise.
            Ok(stream)
                if !is_allowed_loopback
                    && stream.local_addr().is_ok_and(|local| local.ip() == address.ip()) =>
            {
                last = OutgoingError::Forbidden(host.to_owned());
            }
            Ok(stream) => return Ok(stream),
            Err(error) => last = connect_error(error),
        }
    }
    Err(last)
}

/// Returns whether an address belongs to this machine. Connecting a UDP socket selects a route and a source
/// address, but sends nothing.
fn is_own_address(address: SocketAddr) -> io::Result<bool> {
    let ip = effective_address(address.ip());
    // IPv6 always selects the destination as the source if it can. IPv4 prefers a subnet's primary address.
    let source = if ip.is_ipv4() { ip } else { Ipv6Addr::UNSPECIFIED.into() };
    match UdpSocket::bind((source, 0)) {
        // With `ip_nonlocal_bind`, another machine's address can be bound, but then has no route.
        Ok(socket) => Ok(socket.connect((ip, address.port())).is_ok() && socket.local_addr()?.ip() == ip),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(false),
        Err(error) => Err(error),
    }
}

/// Resolves a hostname to at least one address. An abandoned lookup holds its permits until the resolver
/// responds.
async fn resolve(
    host: &str,
    port: u16,
    semaphores: &[&Arc<Semaphore>],
) -> Result<Vec<SocketAddr>, OutgoingError> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let dns_error = |error: &dyn std::fmt::Display| OutgoingError::Dns(format!("{host}: {error}"));
    let mut permits = Vec::with_capacity(semaphores.len());
    for semaphores in semaphores {
        permits.push(Arc::clone(semaphores).acquire_owned().await.map_err(|error| dns_error(&error))?);
    }
    let name = host.to_owned();
    let looked_up = tokio::task::spawn_blocking(move || {
        let _permits = permits;
        (name.as_str(), port).to_socket_addrs().map(Iterator::collect::<Vec<_>>)
    });
    let addresses = looked_up.await.map_err(|error| dns_error(&error))?.map_err(|error| dns_error(&error))?;
    if addresses.is_empty() {
        return Err(dns_error(&"no addresses found"));
    }
    Ok(addresses)
}

/// Sends the request over a dedicated connection. Returns the response and the future that drives the
/// connection.
async fn exchange<S>(
    stream: S,
    request: http::Request<OutgoingBody>,
    timeouts: OutgoingTimeouts,
    permit: [OwnedSemaphorePermit; 2],
) -> Result<OutgoingResponse, OutgoingError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let protocol = |error: hyper::Error| OutgoingError::Protocol(error.to_string());
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(protocol)?;
    let connection = connection.map(drop).boxed();
    let progress = Arc::new(Notify::new());
    let body_progress = Arc::clone(&progress);
    let request = origin_form(request)?.map(|body| body.inspect_frame(move |_| body_progress.notify_one()));
    let head_timeout = timeouts.first_byte.unwrap_or(RESPONSE_TIMEOUT);
    let pending_response = unless_stalled(sender.send_request(request), &progress, head_timeout).boxed();
    let (response_result, driver) = match select(pending_response, connection).await {
        Either::Left((response_result, connection)) => (response_result, connection),
        Either::Right(((), pending_response)) => (pending_response.await, async {}.boxed()),
    };
    let response = response_result.ok_or(OutgoingError::Timeout)?.map_err(protocol)?;
    let frame_timeout = timeouts.between_bytes.unwrap_or(RESPONSE_TIMEOUT);
    let (head, body) = response.into_parts();
    let (body, fill) = response_body::read_ahead(body, frame_timeout);
    let driver = async move {
        let _permit = permit;
        response_body::drive(driver, fill).await;
    };
    Ok((http::Response::from_parts(head, body), driver.boxed()))
}

/// Awaits `future`, or returns `None` once there has been no `progress` for `stall_max`.
async fn unless_stalled<F: Future>(future: F, progress: &Notify, stall_max: Duration) -> Option<F::Output> {
    let mut future = pin!(future);
    loop {
        tokio::select! {
            biased;
            output = &mut future => return Some(output),
            () = progress.notified() => {}
            () = sleep(stall_max) => return None,
        }
    }
}

/// Reduces the request's URI to its path and query, as sent to an origin server.
fn origin_form(
    mut request: http::Request<OutgoingBody>,
) -> Result<http::Request<OutgoingBody>, OutgoingError> {
    let path = request.uri().path_and_query().cloned();
    let path = path.unwrap_or_else(|| PathAndQuery::from_static("/"));
    *request.uri_mut() =
        http::Uri::builder().path_and_query(path).build().map_err(|_| OutgoingError::InvalidUrl)?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::{StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tokio::io::{copy, duplex, sink};

    use super::*;

    #[tokio::test]
    async fn response_timeout_starts_at_the_last_part_of_the_request() {
        let (client, mut server) = duplex(4096);
        let parts = stream::iter(0..10).then(|_| async {
            sleep(Duration::from_millis(50)).await;
            Ok(Frame::data(Bytes::from_static(b"part")))
        });
        let request = http::Request::put("/").body(StreamBody::new(parts).boxed_unsync()).unwrap();
        let permits = [(); 2].map(|()| Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap());
        let (started, mut discard) = (Instant::now(), sink());
        let timeouts = OutgoingTimeouts { first_byte: Some(Duration::from_secs(1)), ..Default::default() };
        let sent = exchange(client, request, timeouts, permits);
        let (result, _) = tokio::join!(sent, copy(&mut server, &mut discard));
        assert!(matches!(result, Err(OutgoingError::Timeout)));
        assert!(started.elapsed() >= Duration::from_millis(1_500));
    }

    #[test]
    fn one_workload_cannot_exhaust_limits() {
        let limiter = OutgoingLimiter::new(100);
        let (quota, same_quota) = (limiter.quota("slow"), limiter.quota("slow"));
        for (own, same_permits, other_permits, limit) in [
            (&quota.connections, &same_quota.connections, &limiter.quota("other").connections, 100),
            (&quota.lookups, &same_quota.lookups, &limiter.quota("other").lookups, LOOKUPS_MAX),
        ] {
            let permits: Vec<_> = std::iter::from_fn(|| own.try_acquire().ok()).collect();
            assert!(same_permits.try_acquire().is_err() && other_permits.try_acquire().is_ok());
            assert!(permits.len() <= limit / 2);
        }
    }
}
