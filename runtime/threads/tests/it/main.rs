//! Tasks and their connections move to the pool and back, and lose nothing on the way.

#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::mpsc;
use std::time::Duration;

use futures::FutureExt;
use shardloom_threads::{CallRuntime, CallThreads, Socket, follow};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(120);
const POOL_THREADS: usize = 2;

fn run(test: impl Future<Output = ()>) {
    let runtime = CallRuntime::start(POOL_THREADS).unwrap();
    runtime.block_on(async { timeout(PATIENCE, test).await }).unwrap();
}

fn is_on_single() -> bool {
    std::thread::current().name() == Some("calls")
}

async fn until_in_use(threads: usize) {
    while CallThreads::current().count_in_use() != threads {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Keeps calls in the pool until it is dropped: a task holds its thread, as with a slow disk.
async fn crowd() -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(follow(async {
        loop {
            std::thread::sleep(Duration::from_millis(20));
            tokio::task::yield_now().await;
        }
    }));
    until_in_use(POOL_THREADS).await;
    tasks
}

/// Answers each byte with the same, and with whether the single thread has read it.
async fn echo(tasks: &mut JoinSet<()>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move {
        let mut socket = Socket::new(listener.accept().await.unwrap().0);
        let serving = follow(async move {
            while let Ok(byte) = socket.read_u8().await {
                socket.write_all(&[byte, is_on_single().into()]).await.unwrap();
            }
        });
        serving.await;
    });
    address
}

#[test]
fn a_connection_is_served_on_both_sides_and_between_them() {
    run(async {
        let mut tasks = JoinSet::new();
        let mut client = TcpStream::connect(echo(&mut tasks).await).await.unwrap();
        let mut until_served = async |by_single: bool| {
            for byte in (0..=u8::MAX).cycle() {
                client.write_u8(byte).await.unwrap();
                let [echoed, was_single] = client.read_u16().await.unwrap().to_be_bytes();
                assert_eq!(echoed, byte);
                if (was_single == 1) == by_single {
                    break;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        for _ in 0..2 {
            until_served(true).await;
            let (crowd, ()) = tokio::join!(crowd(), until_served(false));
            drop(crowd);
        }
        until_served(true).await;
    });
}

#[test]
fn new_tasks_and_their_connections_run_while_the_single_thread_is_stuck() {
    run(async {
        let ((stuck, is_stuck), (release, released)) = (oneshot::channel(), mpsc::sync_channel::<()>(0));
        let mut tasks = JoinSet::new();
        tasks.spawn(follow(async move {
            stuck.send(is_on_single()).unwrap();
            let _ = released.recv();
        }));
        assert!(is_stuck.await.unwrap());
        until_in_use(POOL_THREADS).await;
        let mut client = TcpStream::connect(echo(&mut tasks).await).await.unwrap();
        // For longer than a calm pool keeps them.
        for byte in 0..15 {
            client.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u16().await.unwrap().to_be_bytes(), [byte, 0]);
            sleep(Duration::from_millis(100)).await;
        }
        drop(release);
    });
}

#[test]
fn a_task_on_the_other_side_gives_its_result_or_its_panic() {
    run(async {
        assert!(follow(async { is_on_single() }).await);
        let panicked = AssertUnwindSafe(follow(async { panic!("on purpose") })).catch_unwind().await;
        assert_eq!(panicked.unwrap_err().downcast_ref(), Some(&"on purpose"));
    });
}

#[test]
fn a_task_on_the_other_side_ends_with_its_owner() {
    run(async {
        let ((begun, has_begun), (alive, is_alive)) = (oneshot::channel(), oneshot::channel::<()>());
        let mut tasks = JoinSet::new();
        tasks.spawn(follow(async move {
            let _alive = alive;
            begun.send(()).unwrap();
            pending::<()>().await;
        }));
        has_begun.await.unwrap();
        drop(tasks);
        assert!(is_alive.await.is_err());
    });
}

#[test]
fn the_end_of_the_runtime_ends_the_tasks_of_the_single_thread() {
    let runtime = CallRuntime::start(POOL_THREADS).unwrap();
    let (alive, mut is_alive) = oneshot::channel::<()>();
    runtime.block_on(async {
        CallThreads::current().in_use().spawn(async move {
            let _alive = alive;
            pending::<()>().await;
        });
    });
    runtime.shutdown_timeout(PATIENCE);
    assert_eq!(is_alive.try_recv(), Err(oneshot::error::TryRecvError::Closed));
}

#[tokio::test]
async fn within_another_runtime_a_task_stays_where_it_is() {
    let thread = std::thread::current().id();
    assert_eq!(follow(async { std::thread::current().id() }).await, thread);
    assert!(CallThreads::current().are_current());
}
