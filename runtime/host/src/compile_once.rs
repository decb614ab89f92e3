//! Several hosts in one process, as `shardloom dev` has them, compile a component once: who comes second waits for the code of the first.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use tokio::sync::OnceCell;

use crate::compile_child::Output;
use crate::digest::Digest;
use crate::options::{CompileBounds, Compiler};

/// What a component has become.
pub(crate) type Code = Arc<Output>;

/// What decides what comes out.
pub(crate) type Job = (Digest, Compiler, CompileBounds);

/// Components that somebody compiles or waits for. What nobody holds is forgotten.
static UNDER_WAY: LazyLock<Mutex<HashMap<Job, Weak<OnceCell<Code>>>>> = LazyLock::new(Mutex::default);

/// The code of a component, by the first who asks; if that one fails or gives up, by the next.
///
/// # Errors
/// Those of compiling it.
pub(crate) async fn once<E>(job: Job, compile: impl Future<Output = Result<Code, E>>) -> Result<Code, E> {
    let cell = {
        let mut under_way = UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner);
        under_way.retain(|_, cell| cell.strong_count() > 0);
        let shared = under_way.get(&job).and_then(Weak::upgrade);
        shared.unwrap_or_else(|| {
            let cell = Arc::default();
            under_way.insert(job, Arc::downgrade(&cell));
            cell
        })
    };
    cell.get_or_try_init(|| compile).await.cloned()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicU32, Ordering};

    use bytes::Bytes;
    use tokio::time::{Duration, sleep};

    use super::*;
    use crate::compile_child::Compiled;
    use crate::engine::EngineKind;
    use crate::world::World;

    #[tokio::test]
    async fn who_comes_while_a_component_is_compiled_gets_its_code_and_goes_on_if_that_fails() {
        let compiler = Compiler { executable: PathBuf::from("/nowhere"), arguments: Vec::new() };
        let job = || (Digest::of(b"once"), compiler.clone(), CompileBounds::default());
        let tries = AtomicU32::new(0);
        let ask = || {
            once(job(), async {
                let number = tries.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(50)).await;
                let compiled = Compiled {
                    world: World::ShardHandler,
                    engine: EngineKind::Handler,
                    imports: Vec::new(),
                    code_bytes: 0,
                    functions_bytes: 0,
                };
                let output = Output { compiled, code: Bytes::new(), functions: Bytes::new() };
                if number == 0 { Err("the first one fails") } else { Ok(Arc::new(output)) }
            })
        };
        let (first, second, third) = tokio::join!(ask(), ask(), ask());
        assert!(first.is_err());
        assert!(Arc::ptr_eq(&second.unwrap(), &third.unwrap()));
        assert_eq!(tries.load(Ordering::Relaxed), 2);
    }
}
