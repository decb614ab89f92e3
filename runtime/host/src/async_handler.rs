//! Calls to shard handlers that export `async-handler`.

pub(crate) mod checkpoint;
pub(crate) mod memory_exports;

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use futures::future::poll_fn;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, InstancePre, TypedFunc};

use self::checkpoint::Checkpoint;
use crate::bindings::shard_handler::exports::shardloom::shard::handler as wit;
use crate::guest::Guest;
use crate::world::ASYNC_HANDLER;

/// The number of scheduler rounds in which a guest's tasks may exit after it has returned. It is enough to
/// cancel a pending wait, but the call never waits for a clock or a response.
const EXIT_ROUNDS: usize = 4;

/// The result of `handle`. The interface repeats the types of `handler`, so its bindings serve for both.
pub(crate) type HandleResult = Result<wit::Reply, wit::Failure>;

/// A linked component that exports `async-handler`.
#[derive(Clone)]
pub(crate) struct AsyncHandlerPre {
    pre: InstancePre<Guest>,
    handle: ComponentExportIndex,
}

/// The exports of an instantiated component.
pub(crate) struct AsyncHandlerExports {
    handle: TypedFunc<(wit::Request,), (HandleResult,)>,
    pub(crate) checkpoint: Option<Box<Checkpoint>>,
}

impl AsyncHandlerPre {
    /// Returns `None` if the component does not export the interface.
    pub(crate) fn new(pre: &InstancePre<Guest>) -> wasmtime::Result<Option<AsyncHandlerPre>> {
        let (component, component_type) = (pre.component(), pre.component().component_type());
        let mut names = component_type.exports(component.engine()).map(|(name, _)| name);
        let Some(name) = names.find(|name| name.starts_with(ASYNC_HANDLER)) else { return Ok(None) };
        wasmtime::ensure!(
            component.engine().get_concurrency_support(),
            "`handle` of `{name}` must be an async function"
        );
        let interface = component.get_export_index(None, name);
        let handle = component.get_export_index(interface.as_ref(), "handle");
        let handle = handle.ok_or_else(|| wasmtime::format_err!("`{name}` has no function `handle`"))?;
        Ok(Some(AsyncHandlerPre { pre: pre.clone(), handle }))
    }

    pub(crate) async fn instantiate(
        &self,
        store: &mut Store<Guest>,
    ) -> wasmtime::Result<AsyncHandlerExports> {
        let instance = self.pre.instantiate_async(&mut *store).await?;
        let checkpoint = Checkpoint::new(store, &instance).map(Box::new);
        Ok(AsyncHandlerExports { handle: instance.get_typed_func(store, self.handle)?, checkpoint })
    }
}

impl AsyncHandlerExports {
    /// Runs one call. Also returns whether all of the guest's tasks have exited. If not, the instance must be
    /// dropped, because a task would resume in the next call's transaction.
    pub(crate) async fn call(
        &mut self,
        store: &mut Store<Guest>,
        request: wit::Request,
    ) -> wasmtime::Result<(HandleResult, bool)> {
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.prepare(store).await?;
        }
        let run = store.run_concurrent(async |accessor| {
            let (result,) = self.handle.call_concurrent(accessor, (request,)).await?;
            let mut rounds = 0..EXIT_ROUNDS;
            let is_idle = poll_fn(|context| match accessor.poll_no_interesting_tasks(context) {
                Poll::Pending if rounds.next().is_some() => {
                    context.waker().wake_by_ref();
                    Poll::Pending
                }
                state => Poll::Ready(state.is_ready()),
            });
            Ok((result, is_idle.await))
        });
        start_at_once(pin!(run)).await?
    }
}

/// Skips the yield with which wasmtime starts a concurrent call. A caller would take it for a wait, and move
/// the call to a task of its own. The yield is meant for a store's earlier calls, but ours run one at a time.
pub(crate) fn start_at_once<F: Future>(mut run: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut has_started = false;
    poll_fn(move |context| {
        if !std::mem::replace(&mut has_started, true)
            && let Poll::Ready(output) = run.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return Poll::Ready(output);
        }
        run.as_mut().poll(context)
    })
}
