//! `live`: the host forwards queries, events and ephemeral events.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use shardloom_host::{
    CallOutput, GuestQuery, GuestQueryError, HandlerInstance, InstanceContext, InvocationKind, ObjectGateway,
    Request,
};
use shardloom_objects::feed;
use shardloom_objects::memory::MemoryState;
use shardloom_protocol::live::{FeedEvent, FrameRecipients, ObjectName};
use shardloom_sharding::ids::{Epoch, ShardId};

use crate::fixture::{Fixture, relaxed_limits};

/// Answers each query with a description of it, and records ephemeral events.
#[derive(Default)]
struct EchoGateway(Mutex<Vec<String>>);

impl ObjectGateway for EchoGateway {
    fn query(
        &self,
        GuestQuery { from, to, method, .. }: GuestQuery,
    ) -> BoxFuture<'static, Result<Vec<u8>, GuestQueryError>> {
        async move {
            tokio::task::yield_now().await;
            Ok(format!("{} asks {} {} {method}", from.key, to.workload, to.key).into())
        }
        .boxed()
    }

    fn send_ephemeral(
        &self,
        _: ShardId,
        _: Epoch,
        ObjectName { key, .. }: ObjectName,
        event: FeedEvent,
        _: Option<FrameRecipients>,
    ) {
        self.0.lock().unwrap().push(format!(
            "{key} {} {}",
            event.topic,
            String::from_utf8_lossy(&event.data)
        ));
    }
}

async fn call(
    echo: &Arc<EchoGateway>,
    invocation_kind: InvocationKind,
    method: &str,
    body: &str,
) -> CallOutput {
    let (fixture, limits) = (Fixture::new(), relaxed_limits());
    let setting = InstanceContext { gateway: Some(echo.clone()), ..fixture.context(&limits) };
    let mut instance =
        HandlerInstance::instantiate(&fixture.handler("live").await, &limits, setting).await.unwrap();
    let request = Request {
        key: "a".into(),
        method: method.into(),
        body: body.into(),
        purpose: invocation_kind,
        ..Request::default()
    };
    instance.call(request, Instant::now() + Duration::from_secs(60), Arc::new(MemoryState::default())).await
}

#[tokio::test]
async fn queries_nest_once_and_cannot_publish() {
    let echo = Arc::default();
    let output = call(&echo, InvocationKind::Call, "ask", "- b get").await;
    assert_eq!(output.result.unwrap().body, b"a asks tested b get");
    assert!(
        call(&echo, InvocationKind::Call, "publish", "said hello").await.writes.iter().any(feed::is_staged)
    );
    assert_eq!(call(&echo, InvocationKind::Call, "hint", "soon 1").await.writes, []);
    let output = call(&echo, InvocationKind::ClientQuery, "ask", "- b get").await.result.unwrap();
    assert_eq!(output.body, b"a asks tested b get");
    for kind in [InvocationKind::ObjectQuery, InvocationKind::Preflight] {
        let output = call(&echo, kind, "ask", "- b get").await.result.unwrap();
        assert!(String::from_utf8_lossy(&output.body).contains("`ask` is not allowed"));
    }
    for method in ["publish", "hint"] {
        let error = call(&echo, InvocationKind::ClientQuery, method, "soon 2").await.result.unwrap_err();
        assert!(error.to_string().contains(&format!("`{method}` is not allowed")), "{error}");
    }
    assert_eq!(*echo.0.lock().unwrap(), ["a soon 1"]);
}
