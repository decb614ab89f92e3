//! Traces of calls, as a collector gets them.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use shardloom::config::TraceConfig;
use shardloom_sharding::ids::NodeId;

use crate::client::key_of;
use crate::world::World;

/// A trace and a span of somebody who wants to see it.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

/// Takes spans until the test ends; says where, and keeps them by name.
fn collector() -> (SocketAddr, Arc<Mutex<BTreeMap<String, Span>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, spans) = (listener.local_addr().unwrap(), Arc::default());
    let found: Arc<Mutex<BTreeMap<String, Span>>> = Arc::clone(&spans);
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
                found.lock().unwrap().insert(span.name.clone(), span);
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
async fn a_forwarded_write_is_one_trace_with_all_its_parts() {
    let world = World::start(2).await;
    world.client(0).deploy("counter").await;
    let (address, spans) = collector();
    let config = TraceConfig { collector: Some(format!("http://{address}")), share: 0.0 };
    for node in 0..2 {
        world
            .server(node)
            .router
            .records
            .traces
            .begin(&config, NodeId(node as u64), Default::default())
            .unwrap();
    }
    let key = key_of(&world, 1);
    let parent = format!("00-{TRACE}-{CALLER}-01");
    let client = world.client(0);
    assert_eq!(client.call("counter", &key, "add", b"1").await.text(), "1");
    let traced = client.call_with("counter", &key, "add", &[("traceparent", &parent)], b"1").await;
    assert_eq!(traced.text(), "2");
    for node in 0..2 {
        let server = world.server(node);
        tokio::task::spawn_blocking(move || server.router.records.traces.end()).await.unwrap();
    }

    let spans = spans.lock().unwrap();
    let id = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let names: Vec<&str> = spans.keys().map(String::as_str).collect();
    assert_eq!(names, ["call counter", "forward", "guest", "log", "queue", "quorum"]);
    assert!(spans.values().all(|span| id(&span.trace_id) == TRACE));
    let call = &spans["call counter"];
    assert_eq!(id(&call.parent_span_id), CALLER);
    let parts = ["queue", "guest", "log", "quorum"].map(|name| &spans[name]);
    assert!(parts.iter().all(|part| part.parent_span_id == call.span_id));
    assert!(parts.is_sorted_by_key(|part| part.start_time_unix_nano), "{parts:?}");
}
