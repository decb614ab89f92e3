//! Tests of one-way message ordering and of request cancellation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_transport::{Delivery, PeerOptions, TrafficClass, TransportError};
use tokio::task::JoinSet;

use crate::fixtures::{TestCluster, test_deadline, wait_for_count};

#[tokio::test]
async fn messages_arrive_once_in_order() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let body = |n: usize| {
        let size = if n.is_multiple_of(100) { 300_000 } else { 8 + n % 50 };
        let mut body = vec![0; size];
        body[..8].copy_from_slice(&n.to_le_bytes());
        Bytes::from(body)
    };
    for n in 0..5000 {
        a.net.send(b.id, b.address(), TrafficClass::Appends, body(n), test_deadline()).await.unwrap();
    }
    wait_for_count(&b.echo.delivered, 5000).await;
    let messages = b.echo.messages.lock().unwrap();
    for (n, message) in messages.iter().enumerate() {
        assert_eq!((message.from, message.class), (Some(a.id), TrafficClass::Appends));
        assert!(message.body == body(n), "message {n} is another or damaged");
    }
}

#[tokio::test]
async fn full_queue_blocks_until_deadline() {
    let cluster = TestCluster::new(1);
    let options = PeerOptions { queued_bytes_max: 4 << 20, ..PeerOptions::default() };
    let (a, b) = (cluster.start_with(1, options), cluster.start(2));
    a.request(&b, TrafficClass::Appends, b"warm").await.unwrap();
    a.net.partition(b.address());
    let body = Bytes::from(vec![0; 1 << 20]);
    let deadline = Instant::now() + Duration::from_secs(1);
    let mut queued_count = 0;
    let error = loop {
        match a.net.send(b.id, b.address(), TrafficClass::Appends, body.clone(), deadline).await {
            Ok(()) => queued_count += 1,
            Err(error) => break error,
        }
        // 4 MiB are queued, and QUIC's own send window holds some more.
        assert!(queued_count < 64, "nothing bounds the queue");
    };
    assert!(matches!(error, TransportError::Deadline { delivery: Delivery::NotSent }), "{error}");
}

#[tokio::test]
async fn cancellation_drops_remote_handler() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let send_then_cancel = |class, number| {
        let (request, started) = (a.request(&b, class, b"hold"), wait_for_count(&b.echo.holding, number));
        async move {
            tokio::select! {
                reply = request => panic!("nobody has released it: {reply:?}"),
                () = started => {}
            }
        }
    };
    // Control requests run to completion even if the caller stops waiting.
    send_then_cancel(TrafficClass::Control, 1).await;
    send_then_cancel(TrafficClass::Requests, 2).await;
    wait_for_count(&b.echo.holding, 1).await;
    // Bulk requests use a dedicated stream.
    send_then_cancel(TrafficClass::Bulk, 2).await;
    wait_for_count(&b.echo.holding, 1).await;
    b.echo.released.send_replace(true);
    wait_for_count(&b.echo.holding, 0).await;
    assert_eq!(a.request(&b, TrafficClass::Requests, b"hold").await.unwrap(), "released");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cancellation_never_affects_other_calls() {
    const PATIENT: usize = 200;
    const IMPATIENT_EACH: usize = 100;
    let cluster = TestCluster::new(1);
    let (a, b) = (Arc::new(cluster.start(1)), Arc::new(cluster.start(2)));
    a.request(&b, TrafficClass::Requests, b"warm").await.unwrap();
    let mut patient = JoinSet::new();
    for _ in 0..PATIENT {
        let mut impatient = JoinSet::new();
        for number in 0..IMPATIENT_EACH {
            let (a, b) = (a.clone(), b.clone());
            impatient.spawn(async move {
                let delay = async {
                    for _ in 0..number % 4 {
                        tokio::task::yield_now().await;
                    }
                };
                tokio::select! {
                    biased;
                    _ = a.request(&b, TrafficClass::Requests, b"hold") => {}
                    () = delay => {}
                }
            });
        }
        let (a, b) = (a.clone(), b.clone());
        patient.spawn(async move { a.request(&b, TrafficClass::Requests, b"hold").await });
        while impatient.join_next().await.is_some() {}
    }
    wait_for_count(&b.echo.holding, PATIENT).await;
    b.echo.released.send_replace(true);
    while let Some(reply) = patient.join_next().await {
        assert_eq!(reply.unwrap().unwrap(), "released");
    }
}
