//! Outgoing HTTP requests from guests. They may only go to granted hosts, and never to this machine,
//! link-local addresses or the cluster. A node can allow loopback for development.
//!
//! A hostname is resolved once, and the connection goes to a checked address from that result, which prevents
//! DNS rebinding. Guests follow redirects themselves, so each redirect is a separate request and is checked
//! again.

mod cluster_addresses;
mod response_body;

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use http::uri::{PathAndQuery, Scheme};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use shardloom_host::{OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts};
use shardloom_protocol::grant::{Grant, strip_host};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_transport::outbound::{OutboundTlsError, TrustStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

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
/// Default timeout for a free connection, for the response head, and between frames of the response body. A
/// longer timeout of the workload replaces it.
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
        if !self.grants.iter().any(|grant| grant.allows_http(host, port)) {
            return Err(OutgoingError::NotGranted(format!("{host}:{port}")));
        }
        if may_have_effect(request.method()) && self.cluster.view().fences.covers(&self.workload) {
            return Err(OutgoingError::Fenced);
        }
        let may_be_loopback =
            self.limiter.allows_loopback.load(Ordering::Relaxed) && !self.is_cluster_port(port);
        Ok(GrantedTarget { host: host.to_owned(), port, tls, may_be_loopback })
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
    may_be_loopback: bool,
}

impl OutgoingHttp for GrantedHosts {
    fn send(
        &self,
        request: http::Request<OutgoingBody>,
        mut timeouts: OutgoingTimeouts,
    ) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>> {
        timeouts.first_byte.get_or_insert(self.response_timeout);
        timeouts.between_bytes.get_or_insert(self.response_timeout);
        let target = self.target(&request);
        let (cluster, wait_max) = (self.cluster_hosts(), self.response_timeout);
        let (limiter, quota) = (Arc::clone(&self.limiter), Arc::clone(&self.quota));
        async move {
            let target = target?;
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
    let resolved_addresses = resolve(host, target.port, &[&quota.lookups, &limiter.lookups]).await?;
    let cluster_ips = limiter.cluster_addresses.resolve_all(cluster, &limiter.lookups).await;
    let mut last = OutgoingError::Forbidden(host.to_owned());
    for address in resolved_addresses {
        let ip = address.ip().to_canonical();
        let is_allowed_loopback = target.may_be_loopback && ip.is_loopback();
        if !is_allowed_loopback
            && (is_never_allowed(ip)
                || cluster_ips.contains(&ip)
                || cluster_ips.contains(&effective_address(ip)))
        {
            continue;
        }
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
            Err(error) => last = OutgoingError::Connect(format!("{address}: {error}")),
        }
    }
    Err(last)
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

/// Returns the address that a connection finally reaches if it passes through NAT64.
fn effective_address(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(v6) => nat64_address(v6).map_or(ip, IpAddr::V4),
        IpAddr::V4(_) => ip,
    }
}

/// Returns whether an address is loopback, unspecified, multicast, broadcast or link-local.
pub fn is_never_allowed(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => is_never_allowed_v4(ip),
        IpAddr::V6(ip) => {
            let [first, ..] = ip.segments();
            let inner = nat64_address(ip);
            ip.is_loopback()
                || ip.is_unspecified()
                || ip.is_multicast()
                || first & 0xffc0 == 0xfe80
                || inner.is_some_and(is_never_allowed_v4)
        }
    }
}

fn is_never_allowed_v4(ip: Ipv4Addr) -> bool {
    ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast() || ip.octets()[0] == 0
}

/// Returns the IPv4 address embedded in a NAT64 address (64:ff9b::/96, RFC 6052).
fn nat64_address(ip: Ipv6Addr) -> Option<Ipv4Addr> {
    match ip.segments() {
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
            let [[a, b], [c, d]] = [high.to_be_bytes(), low.to_be_bytes()];
            Some(Ipv4Addr::new(a, b, c, d))
        }
        _ => None,
    }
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
    let pending_response = sender.send_request(origin_form(request)?);
    let pending_response = timeout(timeouts.first_byte.unwrap_or(RESPONSE_TIMEOUT), pending_response).boxed();
    let (response_result, driver) = match select(pending_response, connection).await {
        Either::Left((response_result, connection)) => (response_result, connection),
        Either::Right(((), pending_response)) => (pending_response.await, async {}.boxed()),
    };
    let response = response_result.map_err(|_| OutgoingError::Timeout)?.map_err(protocol)?;
    let frame_timeout = timeouts.between_bytes.unwrap_or(RESPONSE_TIMEOUT);
    let (head, body) = response.into_parts();
    let (body, fill) = response_body::read_ahead(body, frame_timeout);
    let driver = async move {
        let _permit = permit;
        response_body::drive(driver, fill).await;
    };
    Ok((http::Response::from_parts(head, body), driver.boxed()))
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
    use super::*;

    #[test]
    fn forbids_loopback_link_local_and_multicast() {
        for text in [
            "127.0.0.1",
            "127.8.0.1",
            "0.0.0.0",
            "169.254.169.254",
            "224.0.0.1",
            "255.255.255.255",
            "::1",
            "::",
            "fe80::1",
            "ff02::1",
            "::ffff:127.0.0.1",
            "64:ff9b::7f00:1",
        ] {
            let ip: IpAddr = text.parse().unwrap();
            assert!(is_never_allowed(ip.to_canonical()), "{text}");
        }
        for text in ["10.0.0.1", "192.0.2.1", "2001:db8::1", "fd00::1", "64:ff9b::c000:201"] {
            let ip: IpAddr = text.parse().unwrap();
            assert!(!is_never_allowed(ip.to_canonical()), "{text}");
        }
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
