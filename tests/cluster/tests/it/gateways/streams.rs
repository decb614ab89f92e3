//! Large and slow bodies, with the guest `gateway-direct`.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::{Reply, RequestBuilder};

use super::{WAIT_TIMEOUT, assert_problem, deploy_direct, wait_for_count, with_gateway};

const CHUNKED_POST: &str = "POST /w/site/ HTTP/1.1\r\ntransfer-encoding: chunked";
const LAST_CHUNK: &str = "0\r\n\r\n";

/// A connection on which the test decides when to send and to read.
struct Connection(TcpStream);

impl Connection {
    fn open(cluster: &Cluster, head: &str) -> Result<Connection> {
        let mut stream = TcpStream::connect(cluster.node(0).addresses.http)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        write!(stream, "{head}\r\nhost: site.example\r\n\r\n")?;
        Ok(Connection(stream))
    }

    /// Sends a chunk, and waits for its echo.
    fn echo(&mut self, text: &str) -> Result<()> {
        write!(self.0, "{:x}\r\n{text}\r\n", text.len())?;
        self.read_until(text)
    }

    fn read_until(&mut self, end: &str) -> Result<()> {
        let (mut received, mut buffer) = (Vec::<u8>::new(), vec![0; 64 << 10]);
        while !received.windows(end.len()).any(|window| window == end.as_bytes()) {
            received.drain(..received.len().saturating_sub(end.len()));
            let count = match self.0.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            };
            ensure!(count > 0, "the connection closed before {end:?}");
            received.extend(&buffer[..count]);
        }
        Ok(())
    }
}

fn stream(cluster: &Cluster, parts: usize, bytes: usize, pause_ms: u64) -> RequestBuilder<'_> {
    let request = cluster.request(0, "GET", "/w/site/stream").header("x-parts", &parts.to_string());
    request.header("x-bytes", &bytes.to_string()).header("x-pause-ms", &pause_ms.to_string())
}

fn wait_for_log(cluster: &Cluster, text: &str) -> Result<()> {
    cluster.wait(text, WAIT_TIMEOUT, |cluster| {
        let log = cluster.cli(&["logs", "site"])?;
        ensure!(log.contains(text), "{log}");
        Ok(())
    })
}

/// Repeats a request until an instance serves it for the second time. The next request can overtake the end
/// of a handler whose response was streamed.
fn wait_for_reuse(cluster: &Cluster, send: impl Fn() -> Result<Reply>) -> Result<Reply> {
    cluster.wait("a reused instance", WAIT_TIMEOUT, |_| {
        let reply = send()?.ensure_ok()?;
        ensure!(reply.header("x-served") != "1");
        Ok(reply)
    })
}

#[test]
fn bodies_beyond_the_limits_stream_through_reused_instances() {
    with_gateway(1, &["limits.body_bytes_max=4096"], |cluster| {
        for flags in [&["--reuse"][..], &["--reuse", "--stream"]] {
            deploy_direct(cluster, flags)?;
            let body = Vec::from_iter((0..20_000_u32).map(|index| (index % 251) as u8));
            let echo =
                wait_for_reuse(cluster, || cluster.request(0, "POST", "/w/site/").body(&*body).send())?;
            assert!(echo.body == body);
            deploy_direct(cluster, &[flags, &["--config=fresh=instances"]].concat())?;
            let download = wait_for_reuse(cluster, || stream(cluster, 150, 64 << 10, 0).send())?;
            assert_eq!(download.body.len(), 150 * (64 << 10));
            cluster.wait("a length", WAIT_TIMEOUT, |cluster| {
                ensure!(stream(cluster, 2, 5, 0).send()?.header("content-length") == "10");
                Ok(())
            })?;
        }
        stream(cluster, 3, 7, 50).header("x-status", "500").send()?;
        wait_for_log(cluster, "status 500: xxxxxxx")
    });
}

#[test]
fn disconnect_fails_the_stream_and_the_handler_continues() {
    with_gateway(1, &[], |cluster| {
        for (count, flags) in (1..).zip([&["--timeout=1m"][..], &["--stream"]]) {
            deploy_direct(cluster, flags)?;
            let head = "GET /w/site/stream HTTP/1.1\r\nx-parts: 10000\r\nx-bytes: 4\r\nx-pause-ms: 30";
            Connection::open(cluster, head)?.read_until("xxxx")?;
            wait_for_count(cluster, "disconnected", count)?;
        }
        Ok(())
    });
}

#[test]
fn timeout_covers_only_a_handler_without_progress() {
    with_gateway(1, &[], |cluster| {
        deploy_direct(cluster, &["--timeout=2s"])?;
        let head = "GET /w/site/stream HTTP/1.1\r\nx-parts: 400\r\nx-bytes: 65536";
        let mut download = Connection::open(cluster, head)?;
        download.read_until("xxxx")?;
        let mut upload = Connection::open(cluster, CHUNKED_POST)?;
        upload.read_until("x-export: wasi")?;
        for index in 0..12 {
            upload.echo(&format!("part {index}"))?;
            sleep(Duration::from_millis(200));
        }
        upload.0.write_all(LAST_CHUNK.as_bytes())?;
        upload.read_until(LAST_CHUNK)?;
        download.read_until(&format!("\r\n{LAST_CHUNK}"))?;

        assert_eq!(stream(cluster, 12, 1, 200).send()?.body.len(), 12);
        assert!(stream(cluster, 2, 1, 3_600_000).send().is_err());
        wait_for_log(cluster, "deadline exceeded")?;
        deploy_direct(cluster, &["--timeout=2s", "--stream"])?;
        assert_eq!(stream(cluster, 1, 1, 2_400).send()?.body.len(), 1);
        Ok(())
    });
}

#[test]
fn idle_response_ends_despite_stream() {
    with_gateway(1, &["timings.body_idle_ms=500"], |cluster| {
        deploy_direct(cluster, &["--stream", "--timeout=10m"])?;
        assert!(stream(cluster, 2, 1, 3_600_000).send().is_err());
        wait_for_log(cluster, "no progress")
    });
}

#[test]
fn slow_uploads_occupy_at_most_half_of_the_requests() {
    with_gateway(1, &["limits.gateway_requests_max=2", "limits.body_bytes_max=4096"], |cluster| {
        deploy_direct(cluster, &["--timeout=1m"])?;
        let mut streamed = Connection::open(cluster, CHUNKED_POST)?;
        streamed.read_until("x-export: wasi")?;
        let mut buffered = Connection::open(cluster, CHUNKED_POST)?;
        let large = cluster.request(0, "POST", "/w/site/").body(vec![0; 5_000]).send()?;
        assert_problem(&large, 503, "no", "too many bodies");
        sleep(Duration::from_millis(100));
        cluster.request(0, "GET", "/w/site/").send()?.ensure_ok()?;
        write!(buffered.0, "3\r\nabc\r\n{LAST_CHUNK}")?;
        buffered.read_until("with 3 bytes")?;
        streamed.echo("still open")
    });
}
