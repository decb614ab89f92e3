//! Bindings that wasmtime generates from `wit/`, one module per world.

#![allow(unsafe_code, unreachable_pub, clippy::disallowed_methods, reason = "generated")]

pub(crate) mod shard_handler {
    wasmtime::component::bindgen!({
        path: "../../wit",
        // The larger of the two worlds. A component imports only the parts that it uses.
        world: "shard-handler-keyvalue",
        // A failure to read state aborts the call.
        imports: { "shardloom:shard/store": trappable, "shardloom:shard/timers": trappable, "shardloom:shard/calendar": trappable, "shardloom:shard/messages": trappable, "shardloom:shard/expiry": trappable, "shardloom:shard/erasure": trappable, "shardloom:shard/ranges": trappable, "shardloom:shard/feed": trappable, "shardloom:shard/binary-feed": trappable, "shardloom:shard/questions": async | trappable, "wasi:keyvalue": trappable },
        exports: { default: async },
        with: {
            "wasi:keyvalue/store@0.2.0-draft.bucket": crate::buckets::Bucket,
            "wasi:keyvalue/store@0.2.0-draft2.bucket": crate::buckets::Bucket,
            "wasi:keyvalue/atomics@0.2.0-draft2.cas": crate::buckets::Cas,
        },
    });
}

pub(crate) mod class {
    wasmtime::component::bindgen!({
        path: "../../wit",
        interfaces: "import shardloom:shard/sockets@0.1.0; import shardloom:shard/transaction@0.1.0;
                     import shardloom:shard/ephemeral-frames@0.1.0;",
        imports: { default: trappable },
        with: { "shardloom:shard/feed": crate::bindings::shard_handler::shardloom::shard::feed },
    });
}

pub(crate) mod crypto {
    wasmtime::component::bindgen!({
        path: "../../wit",
        interfaces: "import shardloom:shard/crypto@0.1.0;",
        // A slow operation yields its thread, and traps when the call runs out of time.
        imports: { default: async | trappable },
    });
}

pub(crate) mod partial_commits {
    wasmtime::component::bindgen!({
        path: "../../wit",
        interfaces: "import shardloom:shard/partial-commits@0.1.0;",
        imports: { default: async | trappable },
    });
}

pub(crate) mod objects {
    wasmtime::component::bindgen!({ path: "../../wit", interfaces: "import shardloom:shard/objects@0.1.0;" });
}

/// The types of `http-handler`. Generating them would also generate a second copy of `wasi:http`.
pub(crate) mod http_handler {
    use wasmtime::component::{ComponentType, Lift, Lower, Resource};

    #[derive(ComponentType, Lower)]
    #[component(record)]
    pub(crate) struct Request {
        pub(crate) method: String,
        pub(crate) origin: String,
        pub(crate) target: String,
        pub(crate) headers: Vec<(String, String)>,
        pub(crate) body: Vec<u8>,
    }

    #[derive(ComponentType, Lift)]
    #[component(record)]
    pub(crate) struct BufferedResponse {
        pub(crate) status: u16,
        pub(crate) headers: Vec<(String, String)>,
        pub(crate) body: Vec<u8>,
    }

    #[derive(ComponentType, Lift)]
    #[component(variant)]
    pub(crate) enum Response {
        #[component(name = "buffered")]
        Buffered(BufferedResponse),
        #[component(name = "streamed")]
        Streamed(Resource<wasmtime_wasi_http::p3::Response>),
    }
}

pub(crate) mod intl {
    wasmtime::component::bindgen!({ path: "../../wit", interfaces: "import shardloom:shard/intl@0.1.0;" });
}

pub(crate) mod placement {
    wasmtime::component::bindgen!({
        path: "../../wit",
        interfaces: "import shardloom:shard/placement@0.1.0;",
    });
}

pub(crate) mod shard_pools {
    wasmtime::component::bindgen!({
        path: "../../wit",
        interfaces: "import shardloom:shard/shard-pools@0.1.0;",
    });
}

pub(crate) mod text {
    wasmtime::component::bindgen!({ path: "../../wit", interfaces: "import shardloom:shard/text@0.1.0;" });
}

pub(crate) mod sql {
    wasmtime::component::bindgen!({
        path: "../../wit",
        interfaces: "import shardloom:shard/sql@0.1.0; import shardloom:shard/sql-cursors@0.1.0;",
        // A long statement yields its thread, and traps when the call runs out of time.
        imports: {
            "shardloom:shard/sql.execute": async | trappable,
            "shardloom:shard/sql-cursors.open": async | trappable,
            "shardloom:shard/sql-cursors.read": async | trappable,
            "shardloom:shard/sql-cursors.close": async | trappable,
            default: trappable,
        },
        additional_derives: [PartialEq],
    });
}

pub(crate) mod shard_function {
    wasmtime::component::bindgen!({ path: "../../wit", world: "shard-function" });
}

pub(crate) mod pool_function {
    wasmtime::component::bindgen!({ path: "../../wit", world: "pool-function" });
}

pub(crate) mod shard_weigher {
    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "shard-weigher",
        exports: { default: async },
    });
}

pub(crate) mod shard_weigher_v2 {
    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "shard-weigher-v2",
        exports: { default: async },
    });
}
