//! Call traces, as received by a collector.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use shardloom::config::TraceConfig;
use shardloom_sharding::ids::NodeId;

use crate::client::key_owned_by;
use crate::test_cluster::TestCluster;

/// The trace and span IDs of a caller that requests sampling.
const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER_SPAN_ID: &str = "00f067aa0ba902b7";

/// Starts a collector that runs until the test ends. Returns its address and the received spans by name.
fn start_collector() -> (SocketAddr, Arc<Mutex<BTreeMap<String, Span>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, spans) = (listener.local_addr().unwrap(), Arc::default());
    let received_spans: Arc<Mutex<BTreeMap<String, Span>>> = Arc::clone(&spans);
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
            for span in scopes.flat_map(|scope| scope.spans) {
                received_spans.lock().unwrap().insert(span.name.clone(), span);
            }
            stream
                .get_mut()
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .unwrap();
        }
    });
    (address, spans)
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_write_produces_one_trace() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let (address, spans) = start_collector();
    let config = TraceConfig { collector: Some(format!("http://{address}")), share: 0.0 };
    for node in 0..2 {
        cluster
            .server(node)
            .router
            .records
            .traces
            .start(&config, NodeId(node as u64), Default::default())
            .unwrap();
    }
    let key = key_owned_by(&cluster, 1);
    let parent = format!("00-{TRACE_ID}-{CALLER_SPAN_ID}-01");
    let client = cluster.client(0);
    assert_eq!(client.call("counter", &key, "add", b"1").await.text(), "1");
    let traced_reply = client.call_with("counter", &key, "add", &[("traceparent", &parent)], b"1").await;
    assert_eq!(traced_reply.text(), "2");
    for node in 0..2 {
        let server = cluster.server(node);
        tokio::task::spawn_blocking(move || server.router.records.traces.shutdown()).await.unwrap();
    }

    let spans = spans.lock().unwrap();
    let id = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let names: Vec<&str> = spans.keys().map(String::as_str).collect();
    assert_eq!(names, ["call counter", "forward", "guest", "log", "queue", "quorum"]);
    assert!(spans.values().all(|span| id(&span.trace_id) == TRACE_ID));
    let call = &spans["call counter"];
    assert_eq!(id(&call.parent_span_id), CALLER_SPAN_ID);
    let parts = ["queue", "guest", "log", "quorum"].map(|name| &spans[name]);
    assert!(parts.iter().all(|part| part.parent_span_id == call.span_id));
    assert!(parts.is_sorted_by_key(|part| part.start_time_unix_nano), "{parts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_call_continues_the_trace() {
    let cluster = TestCluster::start(1).await;
    let (client, server) = (cluster.client(0), cluster.server(0));
    client.deploy("counter").await;
    let options = serde_json::json!({ "http": { "key_from": "none" }, "grants": ["invoke:counter"] });
    crate::web::deploy(&client, "gateway", options).await;
    let (address, spans) = start_collector();
    let config = TraceConfig { collector: Some(format!("http://{address}")), share: 1.0 };
    server.router.records.traces.start(&config, NodeId(0), Default::default()).unwrap();
    assert_eq!(client.send("POST", "/w/gateway/v1/call/counter/a?method=add", &[], b"1").await.text(), "1");
    tokio::task::spawn_blocking(move || server.router.records.traces.shutdown()).await.unwrap();

    let spans = spans.lock().unwrap();
    assert_eq!(spans["call counter"].parent_span_id, spans["call gateway"].span_id);
}
