//! Tests that the call threads run the transport's tasks, and that a node stays responsive when they do not.

use std::future::pending;
use std::sync::{Arc, mpsc};
use std::thread;

use bytes::Bytes;
use shardloom_transport::{Phase, TrafficClass};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

use crate::fixtures::{TEST_TIMEOUT, TestCluster, TestNode, test_deadline, wait_for_count};

const CALL_THREAD_NAME: &str = "calls";

/// A single call thread. The test's own thread acts as the cluster thread.
struct TestCallThread(Option<Runtime>);

impl TestCallThread {
    fn attach(node: &TestNode) -> TestCallThread {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name(CALL_THREAD_NAME).enable_all().build();
        let runtime = runtime.unwrap();
        node.net.share_threads(runtime.handle().clone().into()).unwrap();
        TestCallThread(Some(runtime))
    }

    /// Blocks the thread, as a slow disk would, until the returned sender is dropped.
    async fn block(&self) -> mpsc::SyncSender<()> {
        let ((blocked_sender, is_blocked), (release, release_receiver)) =
            (oneshot::channel(), mpsc::sync_channel(0));
        self.0.as_ref().unwrap().spawn(async move {
            blocked_sender.send(()).unwrap();
            let _ = release_receiver.recv();
        });
        is_blocked.await.unwrap();
        release
    }
}

impl Drop for TestCallThread {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

fn is_call_thread() -> bool {
    thread::current().name() == Some(CALL_THREAD_NAME)
}

/// Sends appends and heartbeat-like requests in both directions.
async fn exchange(a: &TestNode, b: &TestNode) {
    for (from, to) in [(a, b), (b, a)] {
        let delivered_before = *to.echo.delivered.borrow();
        for sent_count in 1..=10 {
            from.net
                .send(to.id, to.address(), TrafficClass::Appends, Bytes::from("x"), test_deadline())
                .await
                .unwrap();
            wait_for_count(&to.echo.delivered, delivered_before + sent_count).await;
            assert_eq!(from.request(to, TrafficClass::Control, b"later").await.unwrap(), "later");
        }
    }
}

#[tokio::test]
async fn responsive_without_call_threads() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let calls = [TestCallThread::attach(&a), TestCallThread::attach(&b)];
    exchange(&a, &b).await;
    let blockers = [calls[0].block().await, calls[1].block().await];
    exchange(&a, &b).await;
    // A node that connects only now.
    exchange(&cluster.start(3), &b).await;
    drop(blockers);
    exchange(&a, &b).await;
    drop(calls);
    exchange(&a, &b).await;
}

#[tokio::test]
async fn yielded_task_leaves_blocked_call_thread() {
    let node = TestCluster::new(1).start(1);
    let calls = TestCallThread::attach(&node);
    let handle = calls.0.as_ref().unwrap().handle().clone();
    let threads = node.net.threads().clone();
    let (_release, released) = mpsc::sync_channel::<()>(0);
    let mut tasks = JoinSet::new();
    node.net.threads().spawn_shared(&mut tasks, async move {
        while !is_call_thread() {
            handle.spawn(async {}).await.unwrap();
        }
        handle.spawn(async move { released.recv() });
        while is_call_thread() {
            threads.wait_for(Phase::Send).await;
        }
    });
    timeout(TEST_TIMEOUT, tasks.join_all()).await.expect("the task stalled with the call thread");
}

#[tokio::test]
async fn forwarded_calls_wait_for_call_threads() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let calls = TestCallThread::attach(&b);
    let blocker = calls.block().await;
    b.echo.released.send_replace(true);
    let release_calls = async {
        wait_for_count(&b.echo.holding, 1).await;
        exchange(&a, &b).await;
        assert_eq!(*b.echo.holding.borrow(), 1, "the cluster's thread has run it");
        drop(blocker);
    };
    let (reply, ()) = tokio::join!(a.request(&b, TrafficClass::Requests, b"hold"), release_calls);
    assert_eq!(reply.unwrap(), "released");
    assert!(a.request(&b, TrafficClass::Requests, b"panic later").await.is_err());
}

#[tokio::test]
async fn shared_task_follows_every_wake() {
    const WAKES: usize = 20_000;
    let node = TestCluster::new(1).start(1);
    let calls = TestCallThread::attach(&node);
    let (requests, mut request_rx) = tokio::sync::mpsc::channel::<oneshot::Sender<bool>>(2);
    let mut tasks = JoinSet::new();
    node.net.threads().spawn_shared(&mut tasks, async move {
        while let Some(reply) = request_rx.recv().await {
            reply.send(is_call_thread()).unwrap();
        }
    });
    let send_requests = |requests: tokio::sync::mpsc::Sender<_>| async move {
        let mut on_calls = 0;
        for _ in 0..WAKES {
            let (reply, reply_rx) = oneshot::channel();
            requests.send(reply).await.unwrap();
            on_calls += usize::from(reply_rx.await.unwrap());
        }
        on_calls
    };
    let handle = calls.0.as_ref().unwrap().handle();
    let local_count =
        timeout(TEST_TIMEOUT, handle.spawn(send_requests(requests.clone()))).await.unwrap().unwrap();
    assert!(local_count > WAKES / 2, "{local_count} of {WAKES} ran on the thread that asked");
    let both_tasks = async {
        tokio::join!(handle.spawn(send_requests(requests.clone())), send_requests(requests)).0.unwrap()
    };
    timeout(TEST_TIMEOUT, both_tasks).await.unwrap();
    timeout(TEST_TIMEOUT, tasks.join_next()).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn shared_task_propagates_outcome_and_cancellation() {
    let node = TestCluster::new(1).start(1);
    let calls = TestCallThread::attach(&node);
    // Repeatedly wakes every task from the call thread.
    let (wakes, woken) = watch::channel(());
    calls.0.as_ref().unwrap().spawn(async move {
        while wakes.send(()).is_ok() {
            yield_now().await;
        }
    });
    let on_calls = || {
        let mut woken = woken.clone();
        async move {
            while !is_call_thread() {
                woken.changed().await.unwrap();
            }
        }
    };
    let (threads, mut tasks) = (node.net.threads(), JoinSet::new());
    let shared_task = on_calls();
    threads.spawn_shared(&mut tasks, async move {
        shared_task.await;
        7
    });
    assert_eq!(timeout(TEST_TIMEOUT, tasks.join_next()).await.unwrap().unwrap().unwrap(), 7);

    let shared_task = on_calls();
    threads.spawn_shared(&mut tasks, async move {
        shared_task.await;
        panic!("asked to")
    });
    assert!(timeout(TEST_TIMEOUT, tasks.join_next()).await.unwrap().unwrap().unwrap_err().is_panic());

    let (shared_task, sentinel, (started, has_started)) = (on_calls(), Arc::new(()), oneshot::channel());
    let sentinel_clone = Arc::clone(&sentinel);
    threads.spawn_shared(&mut tasks, async move {
        shared_task.await;
        started.send(()).unwrap();
        let _holds = sentinel_clone;
        pending().await
    });
    timeout(TEST_TIMEOUT, has_started).await.unwrap().unwrap();
    let _blocked = calls.block().await;
    tasks.shutdown().await;
    assert_eq!(Arc::strong_count(&sentinel), 1, "it waits for the thread of calls");
}

#[tokio::test]
async fn blocked_shared_task_does_not_stall_the_others() {
    let cluster = TestCluster::new(1);
    let [a, b] = [1, 2].map(|id| cluster.start(id));
    let calls = TestCallThread::attach(&b);
    let handle = calls.0.as_ref().unwrap().handle().clone();
    let mut tasks = JoinSet::new();
    let (_release, released) = mpsc::sync_channel::<()>(0);
    let (blocked, is_blocked) = oneshot::channel();
    b.net.threads().spawn_shared(&mut tasks, async move {
        while !is_call_thread() {
            handle.spawn(async {}).await.unwrap();
        }
        blocked.send(()).unwrap();
        let _ = released.recv();
    });
    is_blocked.await.unwrap();
    exchange(&a, &b).await;
}
