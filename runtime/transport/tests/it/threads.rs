//! The threads of calls do the work between nodes, and a node is heard when they do not.

use std::future::pending;
use std::sync::{Arc, mpsc};
use std::thread;

use bytes::Bytes;
use shardloom_transport::Class;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

use crate::peers::{Cluster, Node, PATIENCE, reaches, soon};

const CALLS: &str = "calls";

/// One thread of calls; the test's own is that of the cluster.
struct Calls(Option<Runtime>);

impl Calls {
    fn of(node: &Node) -> Calls {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name(CALLS).enable_all().build();
        let runtime = runtime.unwrap();
        node.net.share_threads(runtime.handle().clone().into()).unwrap();
        Calls(Some(runtime))
    }

    /// Blocks the thread, as a slow disk would, until the value is dropped.
    async fn block(&self) -> mpsc::SyncSender<()> {
        let ((blocked, is_blocked), (release, released)) = (oneshot::channel(), mpsc::sync_channel(0));
        self.0.as_ref().unwrap().spawn(async move {
            blocked.send(()).unwrap();
            let _ = released.recv();
        });
        is_blocked.await.unwrap();
        release
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

fn is_on_calls() -> bool {
    thread::current().name() == Some(CALLS)
}

/// Sends appends both ways, and asks both ways as heartbeats do.
async fn exchange(a: &Node, b: &Node) {
    for (from, to) in [(a, b), (b, a)] {
        let before = *to.echo.delivered.borrow();
        for sent in 1..=10 {
            from.net.send(to.id, to.address(), Class::Appends, Bytes::from("x"), soon()).await.unwrap();
            reaches(&to.echo.delivered, before + sent).await;
            assert_eq!(from.ask(to, Class::Control, b"later").await.unwrap(), "later");
        }
    }
}

#[tokio::test]
async fn a_node_is_heard_while_its_threads_of_calls_are_blocked_and_after_they_have_ended() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let calls = [Calls::of(&a), Calls::of(&b)];
    exchange(&a, &b).await;
    let blocked = [calls[0].block().await, calls[1].block().await];
    exchange(&a, &b).await;
    // One that dials only now.
    exchange(&cluster.start(3), &b).await;
    drop(blocked);
    exchange(&a, &b).await;
    drop(calls);
    exchange(&a, &b).await;
}

#[tokio::test]
async fn calls_of_peers_wait_for_the_threads_of_calls() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let calls = Calls::of(&b);
    let blocked = calls.block().await;
    b.echo.released.send_replace(true);
    let released = async {
        reaches(&b.echo.holding, 1).await;
        exchange(&a, &b).await;
        assert_eq!(*b.echo.holding.borrow(), 1, "the cluster's thread has run it");
        drop(blocked);
    };
    let (reply, ()) = tokio::join!(a.ask(&b, Class::Requests, b"hold"), released);
    assert_eq!(reply.unwrap(), "released");
    assert!(a.ask(&b, Class::Requests, b"panic later").await.is_err());
}

#[tokio::test]
async fn a_shared_task_runs_where_calls_wake_it_and_misses_no_wake() {
    const WAKES: usize = 20_000;
    let node = Cluster::new(1).start(1);
    let calls = Calls::of(&node);
    let (asks, mut asked) = tokio::sync::mpsc::channel::<oneshot::Sender<bool>>(2);
    let mut tasks = JoinSet::new();
    node.net.threads().spawn_shared(&mut tasks, async move {
        while let Some(answer) = asked.recv().await {
            answer.send(is_on_calls()).unwrap();
        }
    });
    let ask_often = |asks: tokio::sync::mpsc::Sender<_>| async move {
        let mut on_calls = 0;
        for _ in 0..WAKES {
            let (answer, answered) = oneshot::channel();
            asks.send(answer).await.unwrap();
            on_calls += usize::from(answered.await.unwrap());
        }
        on_calls
    };
    let handle = calls.0.as_ref().unwrap().handle();
    let alone = timeout(PATIENCE, handle.spawn(ask_often(asks.clone()))).await.unwrap().unwrap();
    assert!(alone > WAKES / 2, "{alone} of {WAKES} ran on the thread that asked");
    let both = async { tokio::join!(handle.spawn(ask_often(asks.clone())), ask_often(asks)).0.unwrap() };
    timeout(PATIENCE, both).await.unwrap();
    timeout(PATIENCE, tasks.join_next()).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn the_owner_of_a_shared_task_gets_its_result_or_its_panic_and_ends_it() {
    let node = Cluster::new(1).start(1);
    let calls = Calls::of(&node);
    // Wakes every task from a thread of calls, again and again.
    let (wakes, woken) = watch::channel(());
    calls.0.as_ref().unwrap().spawn(async move {
        while wakes.send(()).is_ok() {
            yield_now().await;
        }
    });
    let on_calls = || {
        let mut woken = woken.clone();
        async move {
            while !is_on_calls() {
                woken.changed().await.unwrap();
            }
        }
    };
    let (threads, mut tasks) = (node.net.threads(), JoinSet::new());
    let moved = on_calls();
    threads.spawn_shared(&mut tasks, async move {
        moved.await;
        7
    });
    assert_eq!(timeout(PATIENCE, tasks.join_next()).await.unwrap().unwrap().unwrap(), 7);

    let moved = on_calls();
    threads.spawn_shared(&mut tasks, async move {
        moved.await;
        panic!("asked to")
    });
    assert!(timeout(PATIENCE, tasks.join_next()).await.unwrap().unwrap().unwrap_err().is_panic());

    let (moved, held, (begun, has_begun)) = (on_calls(), Arc::new(()), oneshot::channel());
    let holds = Arc::clone(&held);
    threads.spawn_shared(&mut tasks, async move {
        moved.await;
        begun.send(()).unwrap();
        let _holds = holds;
        pending().await
    });
    timeout(PATIENCE, has_begun).await.unwrap().unwrap();
    let _blocked = calls.block().await;
    tasks.shutdown().await;
    assert_eq!(Arc::strong_count(&held), 1, "it waits for the thread of calls");
}
