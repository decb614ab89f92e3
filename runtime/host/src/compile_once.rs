//! Deduplicates the compilations of a component across the hosts in one process, as in `shardloom dev`. Later
//! callers wait for the first caller's result.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use tokio::sync::OnceCell;

use crate::compile_child::CompileOutput;
use crate::options::{CompileLimits, Compiler};

pub(crate) type SharedOutput = Arc<CompileOutput>;

/// The inputs that determine the result of a compilation.
pub(crate) type CompileKey = (Digest, Compiler, CompileLimits);

/// Compilations that are running or being awaited. An entry is removed once it has no callers.
static IN_FLIGHT: LazyLock<Mutex<HashMap<CompileKey, Weak<OnceCell<SharedOutput>>>>> =
    LazyLock::new(Mutex::default);

/// The number of finished compilations that are retained: those of one deploy's handler and shard function.
const RETAINED_MAX: usize = 2;

/// The latest finished compilations, which thereby stay in [`IN_FLIGHT`]. `None` if none are retained.
static RETAINED: Mutex<Option<VecDeque<Arc<OnceCell<SharedOutput>>>>> = Mutex::new(None);

/// Makes this process retain its latest compilations in memory, because it runs several hosts. One of them
/// compiles an upload, and the others need the code only afterwards.
pub fn retain_compilations() {
    RETAINED.lock().get_or_insert_default();
}

/// Runs `compile` unless the same compilation is already in flight, in which case it waits for that result.
/// If the running compilation fails or is cancelled, the next waiter runs its own.
pub(crate) async fn deduplicate<E>(
    job: CompileKey,
    compile: impl Future<Output = Result<SharedOutput, E>>,
) -> Result<SharedOutput, E> {
    let cell = {
        let mut in_flight = IN_FLIGHT.lock();
        in_flight.retain(|_, cell| cell.strong_count() > 0);
        let shared_job = in_flight.get(&job).and_then(Weak::upgrade);
        shared_job.unwrap_or_else(|| {
            let cell = Arc::default();
            in_flight.insert(job, Arc::downgrade(&cell));
            cell
        })
    };
    let output = Arc::clone(cell.get_or_try_init(|| compile).await?);
    if let Some(retained) = &mut *RETAINED.lock() {
        retained.retain(|other| !Arc::ptr_eq(other, &cell));
        retained.push_front(cell);
        retained.truncate(RETAINED_MAX);
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicU32, Ordering};

    use bytes::Bytes;
    use tokio::time::{Duration, sleep};

    use super::*;
    use crate::compile_child::CompiledInfo;
    use crate::engine::EngineKind;
    use crate::world::World;

    #[tokio::test]
    async fn waiters_share_result_or_take_over() {
        let compiler = Compiler { executable: PathBuf::from("/nowhere"), arguments: Vec::new() };
        let job = || (Digest::compute(b"once"), compiler.clone(), CompileLimits::default());
        let attempts = AtomicU32::new(0);
        let compile = || {
            deduplicate(job(), async {
                let number = attempts.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(50)).await;
                let compiled_info = CompiledInfo {
                    world: Some(World::ShardHandler),
                    engine: EngineKind::Handler,
                    imports: Vec::new(),
                    code_bytes: 0,
                    functions_bytes: 0,
                };
                let output =
                    CompileOutput { info: compiled_info, code: Bytes::new(), functions: Bytes::new() };
                if number == 0 { Err("the first one fails") } else { Ok(Arc::new(output)) }
            })
        };
        let (first, second, third) = tokio::join!(compile(), compile(), compile());
        assert!(first.is_err());
        assert!(Arc::ptr_eq(&second.unwrap(), &third.unwrap()));
        assert_eq!(attempts.load(Ordering::Relaxed), 2);
        retain_compilations();
        assert!(Arc::ptr_eq(&compile().await.unwrap(), &compile().await.unwrap()));
        assert_eq!(attempts.load(Ordering::Relaxed), 3);
    }
}
