//! Features of components built for other hosts: exceptions, garbage collection (limited like other memory)
//! and older interface drafts.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use shardloom_host::{CallError, HandlerInstance, Limits, SpanSink};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use crate::fixture::{Fixture, far_deadline, request, text};
use crate::state::TestState;

/// Older drafts that other hosts have linked.
const DRAFTS: [&str; 3] = [
    "package wasi:config@0.2.0-draft;
     interface runtime {
         variant config-error { upstream(string), io(string) }
         get: func(key: string) -> result<option<string>, config-error>;
     }",
    "package wasi:logging;
     interface logging {
         enum level { trace, debug, info, warn, error, critical }
         log: func(level: level, context: string, message: string);
     }",
    TRACING,
];
/// The `wasi:otel` functions that the tests call, with all their types.
const TRACING: &str = "package wasi:otel@0.2.0-rc.1;
    interface types {
        record key-value { key: string, value: string }
        record instrumentation-scope {
            name: string, version: option<string>, schema-url: option<string>, attributes: list<key-value>
        }
    }
    interface tracing {
        use types.{key-value, instrumentation-scope};
        record datetime { seconds: u64, nanoseconds: u32 }
        on-end: func(span: span-data);
        current-span-context: func() -> span-context;
        record span-data {
            span-context: span-context, parent-span-id: string, span-kind: span-kind, name: string,
            start-time: datetime, end-time: datetime, attributes: list<key-value>, events: list<event>,
            links: list<link>, status: status, instrumentation-scope: instrumentation-scope,
            dropped-attributes: u32, dropped-events: u32, dropped-links: u32
        }
        record span-context {
            trace-id: string, span-id: string, trace-flags: trace-flags, is-remote: bool,
            trace-state: list<tuple<string, string>>
        }
        flags trace-flags { sampled }
        enum span-kind { client, server, producer, consumer, internal }
        record event { name: string, time: datetime, attributes: list<key-value> }
        record link { span-context: span-context, attributes: list<key-value> }
        variant status { unset, ok, error(string) }
    }";
const WORLD: &str = "package test:guest;
    world guest {
        include shardloom:shard/shard-handler@0.1.0;
        import wasi:config/runtime@0.2.0-draft;
        import wasi:logging/logging;
        import wasi:otel/tracing@0.2.0-rc.1;
        import wasi:random/random@0.3.0;
    }";

/// Builds a handler whose reply is the bytes at address 1024. The code in the second argument runs on each
/// call and returns the length of the reply.
fn handler(declarations: &str, body: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
            {declarations}
            (memory (export "memory") 2)
            (data (i32.const 1024) "caught")
            (data (i32.const 2048) "colour")
            (global $free (mut i32) (i32.const 65536))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (local $at i32)
                (local.set $at (i32.and (i32.add (global.get $free) (i32.const 7)) (i32.const -8)))
                (global.set $free (i32.add (local.get $at) (local.get 3)))
                (local.get $at))
            (func $answer (result i32) {body})
            (func (export "shardloom:shard/handler@0.1.0#handle")
                (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32)
                ;; The reply in the canonical form: no failure, no headers, the body.
                (i32.store (i32.const 16) (i32.const 0))
                (i32.store (i32.const 20) (i32.const 4))
                (i32.store (i32.const 24) (i32.const 0))
                (i32.store (i32.const 28) (i32.const 1024))
                (i32.store (i32.const 32) (call $answer))
                (i32.const 16)))"#
    );
    let mut module = wat::parse_str(text).unwrap();
    let mut resolve = Resolve::default();
    resolve.push_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit")).unwrap();
    for (number, draft) in DRAFTS.iter().enumerate() {
        resolve.push_str(format!("draft-{number}.wit"), draft).unwrap();
    }
    let package = resolve.push_str("guest.wit", WORLD).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default().module(&module).unwrap().encode().unwrap()
}

async fn instance(fixture: &Fixture, component: &[u8], limits: &Limits) -> HandlerInstance {
    let digest = fixture.host.admit(component).await.unwrap().digest;
    fixture.instantiate(&fixture.host.handler(&digest).await.unwrap(), limits).await.unwrap()
}

#[tokio::test]
async fn guest_catches_exceptions() {
    let fixture = Fixture::new();
    let types = "(tag $thrown (param i32))";
    let body = "(block $caught (result i32)
        (try_table (catch $thrown $caught) (throw $thrown (i32.const 6)))
        (i32.const 0))";
    let mut instance = instance(&fixture, &handler(types, body), &Limits::default()).await;
    assert_eq!(
        text(TestState::default().run(&mut instance, request("k", "", ""), far_deadline()).await),
        "caught"
    );
}

#[tokio::test]
async fn sync_and_async_engines_coexist() {
    let fixture = Fixture::new();
    let random = r#"(import "wasi:random/random@0.3.0" "get-random-u64" (func $random (result i64)))"#;
    let set = r#"(import "$root" "[waitable-set-new]" (func $set (result i32)))"#;
    for (imports, call) in [("", ""), (random, "(drop (call $random))"), (set, "(drop (call $set))")] {
        let component = handler(imports, &format!("{call} (i32.const 6)"));
        // The second iteration loads the code from disk.
        for _ in 0..2 {
            let mut instance = instance(&fixture, &component, &Limits::default()).await;
            let reply = TestState::default().run(&mut instance, request("k", "", ""), far_deadline()).await;
            assert_eq!(text(reply), "caught", "{imports}");
        }
    }
    let files = std::fs::read_dir(fixture.directory.path().join("components")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let engines: BTreeSet<String> =
        names.filter_map(|name| Some(name.strip_suffix(".native")?.split_once('.')?.1.to_owned())).collect();
    assert_eq!(engines.len(), 2, "{engines:?}");
}

#[tokio::test]
async fn gc_objects_count_toward_memory_limit() {
    let fixture = Fixture::new();
    let types = "(type $node (struct (field (ref null $node)) (field i64)))";
    let body = "(local $list (ref null $node))
        (loop $on
            (local.set $list (struct.new $node (local.get $list) (i64.const 1)))
            (br $on))
        (i32.const 0)";
    let limits = Limits { memory_bytes: 32 << 20, deadline_ms: 60_000, ..Limits::default() };
    let mut instance = instance(&fixture, &handler(types, body), &limits).await;
    let result = TestState::default().run(&mut instance, request("k", "", ""), far_deadline()).await;
    assert!(matches!(result, Err(CallError::Limit(_))), "{result:?}");
}

#[tokio::test]
async fn older_config_and_logging_drafts_link() {
    let fixture = Fixture::new();
    let imports = r#"(import "wasi:config/runtime@0.2.0-draft" "get" (func $get (param i32 i32 i32)))
        (import "wasi:logging/logging" "log" (func $log (param i32 i32 i32 i32 i32)))"#;
    // `get` returns a `result<option<string>>`.
    let body = "(call $get (i32.const 2048) (i32.const 6) (i32.const 64))
        (call $log (i32.const 3) (i32.const 2048) (i32.const 6) (i32.load (i32.const 72)) (i32.load (i32.const 76)))
        (memory.copy (i32.const 1024) (i32.load (i32.const 72)) (i32.load (i32.const 76)))
        (i32.load (i32.const 76))";
    let mut instance = instance(&fixture, &handler(imports, body), &Limits::default()).await;
    assert_eq!(
        text(TestState::default().run(&mut instance, request("k", "", ""), far_deadline()).await),
        "blue"
    );
    assert_eq!(fixture.lines.lock().unwrap()[0].0, "Warn colour blue");
}

#[tokio::test]
async fn guest_spans_are_recorded_and_limited() {
    let (mut fixture, spans) = (Fixture::new(), Arc::new(Mutex::new(Vec::new())));
    let span_sink = Arc::clone(&spans);
    fixture.spans = SpanSink::new(move |span| span_sink.lock().unwrap().push(span));
    // A span record has too many fields to be flattened into parameters, so it is passed by pointer.
    let imports = r#"(import "wasi:otel/tracing@0.2.0-rc.1" "on-end" (func $end (param i32)))
        (import "wasi:otel/tracing@0.2.0-rc.1" "current-span-context" (func $context (param i32)))"#;
    let body = "(local $left i32)
        (call $context (i32.const 4096))
        ;; The context of the span is that of the call; its name is the setting's.
        (memory.copy (i32.const 4224) (i32.const 4096) (i32.const 28))
        (i32.store (i32.const 4264) (i32.const 2048))
        (i32.store (i32.const 4268) (i32.const 6))
        (local.set $left (i32.const 200))
        (loop $on
            (call $end (i32.const 4224))
            (br_if $on (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
        (memory.copy (i32.const 1024) (i32.load (i32.const 4096)) (i32.const 32))
        (i32.const 32)";
    let mut instance = instance(&fixture, &handler(imports, body), &Limits::default()).await;
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let traceparent = format!("00-{trace}-00f067aa0ba902b7-01");
    let mut request = request("k", "", "");
    request.headers.push(("traceparent".to_owned(), traceparent.clone()));
    assert_eq!(text(TestState::default().run(&mut instance, request, far_deadline()).await), trace);
    let spans = spans.lock().unwrap();
    assert_eq!(spans.len(), 128);
    let span = &spans[0];
    assert_eq!(
        (&span.traceparent, span.id.as_str(), span.name.as_str()),
        (&traceparent, "00f067aa0ba902b7", "colour")
    );
}
