//! A pool function whose result depends on the number of earlier calls.

use std::sync::atomic::{AtomicUsize, Ordering};

wit_bindgen::generate!({ path: "../../wit", world: "pool-function" });

struct Function;

export!(Function);

impl Guest for Function {
    fn pool_of(key: String) -> String {
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        let calls = CALLS.fetch_add(1, Ordering::Relaxed);
        format!("pool-{}", calls + key.len())
    }
}
