//! Call traces, as received by a collector.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use serde_json::json;
use shardloom::config::TraceConfig;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::Timer;
use shardloom_objects::trace::HOPS_MAX;
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::key::shard_of_str;

use crate::client::key_owned_by;
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::{until, until_async};

/// The trace and span IDs of a caller that requests sampling.
const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER_SPAN_ID: &str = "00f067aa0ba902b7";
const SAMPLED: (&str, &str) = ("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");

/// Starts a collector that runs until the test ends. Returns its address and the received spans.
fn start_collector() -> (SocketAddr, Arc<Mutex<Vec<Span>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, spans) = (listener.local_addr().unwrap(), Arc::default());
    let received_spans: Arc<Mutex<Vec<Span>>> = Arc::clone(&spans);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head = stream.by_ref().lines().map(Result::unwrap);
            let head: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
            assert!(head[0].starts_with("POST /v1/traces "), "{head:?}");
            let length = |line: &String| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
            let mut body = vec![0; head.iter().find_map(length).unwrap()];
            stream.read_exact(&mut body).unwrap();
            let request = ExportTraceServiceRequest::decode(&*body).unwrap();
            let scopes = request.resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
            received_spans.lock().unwrap().extend(scopes.flat_map(|scope| scope.spans));
            stream
                .get_mut()
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .unwrap();
        }
    });
    (address, spans)
}

/// The nodes of a cluster that export their spans.
struct TracedNodes<'a> {
    cluster: &'a TestCluster,
    count: usize,
    spans: Arc<Mutex<Vec<Span>>>,
}

impl TracedNodes<'_> {
    fn start(cluster: &TestCluster, count: usize, share: f64) -> TracedNodes<'_> {
        let (address, spans) = start_collector();
        let config = TraceConfig { collector: Some(format!("http://{address}")), share };
        for node in 0..count {
            let server = cluster.server(node);
            server.router.records.traces.start(&config, NodeId(node as u64), Default::default()).unwrap();
        }
        TracedNodes { cluster, count, spans }
    }

    /// Returns all spans, in order of their start.
    async fn finish(self) -> Vec<Span> {
        for node in 0..self.count {
            until("all calls have ended", || self.cluster.in_flight(node) == 0).await;
            let server = self.cluster.server(node);
            tokio::task::spawn_blocking(move || server.router.records.traces.shutdown()).await.unwrap();
        }
        let mut spans = self.spans.lock().unwrap().clone();
        spans.sort_by_key(|span| span.start_time_unix_nano);
        spans
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn named<'a>(spans: &'a [Span], name: &str) -> Vec<&'a Span> {
    spans.iter().filter(|span| span.name == name).collect()
}

fn children<'a>(spans: &'a [Span], parent: &Span) -> Vec<&'a str> {
    let children = spans.iter().filter(|span| span.parent_span_id == parent.span_id);
    children.map(|span| span.name.as_str()).collect()
}

async fn wait_for_total(cluster: &TestCluster, workload: &str, key: &str, total: u64) {
    let client = cluster.client(0);
    let read = async || client.call(workload, key, "get", b"").await.text().parse::<u64>().unwrap();
    until_async("the messages or timers have run", async || read().await >= total).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_write_produces_one_trace() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    client.deploy("counter").await;
    let nodes = TracedNodes::start(&cluster, 2, 0.0);
    assert_eq!(client.call("counter", &key, "add", b"1").await.text(), "1");
    assert_eq!(client.call_with("counter", &key, "add", &[SAMPLED], b"1").await.text(), "2");

    let spans = nodes.finish().await;
    assert!(spans.len() == 6 && spans.iter().all(|span| hex(&span.trace_id) == TRACE_ID), "{spans:?}");
    let call = named(&spans, "call counter")[0];
    assert_eq!(hex(&call.parent_span_id), CALLER_SPAN_ID);
    assert_eq!(children(&spans, call), ["forward", "queue", "guest", "log", "quorum"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_call_continues_the_trace() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    client.deploy("counter").await;
    let options = json!({ "http": { "key_from": "none" }, "grants": ["invoke:counter"] });
    crate::web::deploy(&client, "gateway", options).await;
    let nodes = TracedNodes::start(&cluster, 1, 1.0);
    assert_eq!(client.send("POST", "/w/gateway/v1/call/counter/a?method=add", &[], b"1").await.text(), "1");

    let spans = nodes.finish().await;
    assert_eq!(children(&spans, named(&spans, "call gateway")[0]), ["call counter"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_continue_a_trace_between_nodes_up_to_the_limit() {
    let cluster = TestCluster::start(2).await;
    let (client, [first, second]) = (cluster.client(0), [0, 1].map(|node| key_owned_by(&cluster, node)));
    client.deploy("posted").await;
    let nodes = TracedNodes::start(&cluster, 2, 0.0);
    let passes = u64::from(HOPS_MAX) + 4;
    let body = format!("{second} {passes}");
    assert_eq!(client.call_with("posted", &first, "pass", &[SAMPLED], body.as_bytes()).await.status, 200);
    wait_for_total(&cluster, "posted", &second, passes / 2).await;

    let spans = nodes.finish().await;
    let (mut parent, messages) = (named(&spans, "call posted")[0], named(&spans, "message posted"));
    assert_eq!(messages.len(), usize::from(HOPS_MAX));
    for message in messages {
        assert_eq!((hex(&message.trace_id).as_str(), &message.parent_span_id), (TRACE_ID, &parent.span_id));
        assert!(children(&spans, message).contains(&"guest"));
        parent = message;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_timers_continue_a_trace_on_the_next_owner() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 0));
    client.deploy("timed").await;
    let nodes = TracedNodes::start(&cluster, 2, 0.0);
    for (headers, timer) in [
        (&[SAMPLED][..], "again +3600000 again 0 2"),
        (&[SAMPLED], "repeating *3600000 add 1"),
        (&[], "untraced +3600000 add 1"),
    ] {
        assert_eq!(client.call_with("timed", &key, "set", headers, timer.as_bytes()).await.text(), "ok");
    }
    let shard = shard_of_str(&key, SHARDS);
    let rows = cluster.state(shard).rows("timed", &[TIMERS], &[TIMERS + 1]);
    let has_trace = Vec::from_iter(rows.iter().map(|(_, row)| Timer::decode(row).unwrap().trace.is_some()));
    assert_eq!(has_trace, [true, false, false]);
    cluster.hand_over(shard, 1).await;
    for name in ["again", "repeating", "untraced"] {
        let body = json!({ "key": key, "name": name, "act": "run" }).to_string();
        let reply = client.admin("POST", "/v1/workloads/timed/timers", body.as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    wait_for_total(&cluster, "timed", &key, 4).await;

    let spans = nodes.finish().await;
    let [first, second] = named(&spans, "timer timed")[..] else { panic!("{spans:?}") };
    assert_eq!(first.parent_span_id, named(&spans, "call timed")[0].span_id);
    assert_eq!((hex(&second.trace_id).as_str(), &second.parent_span_id), (TRACE_ID, &first.span_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_traced_requests_name_their_span() {
    let cluster = TestCluster::start(1).await;
    let (client, host) = (cluster.client(0), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = host.local_addr().unwrap();
    cluster.server(0).guests.outgoing().allow_loopback(true);
    let nodes = TracedNodes::start(&cluster, 1, 0.0);
    let server = std::thread::spawn(move || {
        let receive = |stream: std::io::Result<std::net::TcpStream>| {
            let mut stream = BufReader::new(stream.unwrap());
            let head = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            let parent = head.filter_map(|line| Some(line.strip_prefix("traceparent: ")?.to_owned())).last();
            stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").unwrap();
            stream.get_mut().shutdown(std::net::Shutdown::Write).unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
            parent
        };
        Vec::from_iter(host.incoming().take(4).map(receive))
    });
    let component = client.upload(&crate::guests::guest("web-faulty")).await;
    for (name, key_from) in [("object", "path:1"), ("gateway", "none")] {
        let (http, grants) =
            (json!({ "key_from": key_from, "reuse": "always" }), [format!("http:{address}")]);
        let manifest = json!({ "component": component, "http": http, "grants": grants }).to_string();
        let reply = client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        let (path, url) = (format!("/w/{name}/fetch"), format!("http://{address}/"));
        for headers in [&[SAMPLED][..], &[]] {
            assert_eq!(client.send("POST", &path, headers, url.as_bytes()).await.text(), "200: ok");
        }
    }

    let spans = nodes.finish().await;
    let requests = named(&spans, "request");
    let header = |index: usize| Some(format!("00-{TRACE_ID}-{}-01", hex(&requests[index].span_id)));
    assert_eq!(server.join().unwrap(), [header(0), None, header(1), None]);
    for call in ["call object", "call gateway"] {
        assert!(children(&spans, named(&spans, call)[0]).contains(&"request"), "{spans:?}");
    }
}
