//! Tests that tasks and their connections migrate to the pool and back without losing anything.

#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::mpsc;
use std::time::Duration;

use futures::FutureExt;
use shardloom_threads::{CallRuntime, CallThreads, MigratingSocket, run_on_call_threads};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TEST_TIMEOUT: Duration = Duration::from_secs(120);
const POOL_THREADS: usize = 2;

fn run(test: impl Future<Output = ()>) {
    let runtime = CallRuntime::start(POOL_THREADS).unwrap();
    runtime.block_on(async { timeout(TEST_TIMEOUT, test).await }).unwrap();
}

fn is_on_single() -> bool {
    std::thread::current().name() == Some("calls")
}

async fn wait_for_active_count(threads: usize) {
    while CallThreads::current().active_count() != threads {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Keeps calls in the pool until the result is dropped, with a task that blocks its thread as a slow disk
/// would.
async fn force_pool() -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(run_on_call_threads(async {
        loop {
            std::thread::sleep(Duration::from_millis(20));
            tokio::task::yield_now().await;
        }
    }));
    wait_for_active_count(POOL_THREADS).await;
    tasks
}

/// Starts a server that echoes each byte, followed by whether the single thread read it.
async fn echo(tasks: &mut JoinSet<()>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move {
        let mut socket = MigratingSocket::new(listener.accept().await.unwrap().0);
        let echo_task = run_on_call_threads(async move {
            while let Ok(byte) = socket.read_u8().await {
                socket.write_all(&[byte, is_on_single().into()]).await.unwrap();
            }
        });
        echo_task.await;
    });
    address
}

#[test]
fn connection_survives_migration() {
    run(async {
        let mut tasks = JoinSet::new();
        let mut client = TcpStream::connect(echo(&mut tasks).await).await.unwrap();
        let mut until_served = async |by_single: bool| {
            for byte in (0..=u8::MAX).cycle() {
                client.write_u8(byte).await.unwrap();
                let [echoed_byte, was_single] = client.read_u16().await.unwrap().to_be_bytes();
                assert_eq!(echoed_byte, byte);
                if (was_single == 1) == by_single {
                    break;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        for _ in 0..2 {
            until_served(true).await;
            let (load, ()) = tokio::join!(force_pool(), until_served(false));
            drop(load);
        }
        until_served(true).await;
    });
}

#[test]
fn stuck_single_thread_blocks_nothing_new() {
    run(async {
        let ((stuck, is_stuck), (release, release_rx)) = (oneshot::channel(), mpsc::sync_channel::<()>(0));
        let mut tasks = JoinSet::new();
        tasks.spawn(run_on_call_threads(async move {
            stuck.send(is_on_single()).unwrap();
            let _ = release_rx.recv();
        }));
        assert!(is_stuck.await.unwrap());
        wait_for_active_count(POOL_THREADS).await;
        let mut client = TcpStream::connect(echo(&mut tasks).await).await.unwrap();
        // Run for longer than calls would stay in an idle pool.
        for byte in 0..15 {
            client.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u16().await.unwrap().to_be_bytes(), [byte, 0]);
            sleep(Duration::from_millis(100)).await;
        }
        drop(release);
    });
}

#[test]
fn migrated_task_propagates_result_and_panic() {
    run(async {
        assert!(run_on_call_threads(async { is_on_single() }).await);
        let panic_result =
            AssertUnwindSafe(run_on_call_threads(async { panic!("on purpose") })).catch_unwind().await;
        assert_eq!(panic_result.unwrap_err().downcast_ref(), Some(&"on purpose"));
    });
}

#[test]
fn migrated_task_drops_with_owner() {
    run(async {
        let ((started, has_started), (alive, is_alive)) = (oneshot::channel(), oneshot::channel::<()>());
        let mut tasks = JoinSet::new();
        tasks.spawn(run_on_call_threads(async move {
            let _alive = alive;
            started.send(()).unwrap();
            pending::<()>().await;
        }));
        has_started.await.unwrap();
        drop(tasks);
        assert!(is_alive.await.is_err());
    });
}

#[test]
fn shutdown_drops_single_thread_tasks() {
    let runtime = CallRuntime::start(POOL_THREADS).unwrap();
    let (alive, mut is_alive) = oneshot::channel::<()>();
    runtime.block_on(async {
        CallThreads::current().active().spawn(async move {
            let _alive = alive;
            pending::<()>().await;
        });
    });
    runtime.shutdown_timeout(TEST_TIMEOUT);
    assert_eq!(is_alive.try_recv(), Err(oneshot::error::TryRecvError::Closed));
}

#[tokio::test]
async fn task_stays_in_foreign_runtime() {
    let thread = std::thread::current().id();
    assert_eq!(run_on_call_threads(async { std::thread::current().id() }).await, thread);
    assert!(CallThreads::current().is_current());
}
