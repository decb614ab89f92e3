//! What of the repository is in the binary for new projects: the interfaces, the SDKs, and what a project begins with.

/// A file that is in the binary: its place in the new directory, and what it holds.
pub(super) type Embedded = (&'static str, &'static str);

pub(super) const WIT: &[Embedded] = &[
    ("calendar.wit", include_str!("../../../../wit/calendar.wit")),
    ("handler.wit", include_str!("../../../../wit/handler.wit")),
    ("loads.wit", include_str!("../../../../wit/loads.wit")),
    ("expiry.wit", include_str!("../../../../wit/expiry.wit")),
    ("messages.wit", include_str!("../../../../wit/messages.wit")),
    ("shard-info.wit", include_str!("../../../../wit/shard-info.wit")),
    ("store.wit", include_str!("../../../../wit/store.wit")),
    ("timers.wit", include_str!("../../../../wit/timers.wit")),
    ("world.wit", include_str!("../../../../wit/world.wit")),
    (
        "deps/wasi-clocks-0.2/monotonic-clock.wit",
        include_str!("../../../../wit/deps/wasi-clocks-0.2/monotonic-clock.wit"),
    ),
    ("deps/wasi-clocks-0.3/types.wit", include_str!("../../../../wit/deps/wasi-clocks-0.3/types.wit")),
    ("deps/wasi-config/store.wit", include_str!("../../../../wit/deps/wasi-config/store.wit")),
    ("deps/wasi-http-0.2/handler.wit", include_str!("../../../../wit/deps/wasi-http-0.2/handler.wit")),
    ("deps/wasi-http-0.2/types.wit", include_str!("../../../../wit/deps/wasi-http-0.2/types.wit")),
    ("deps/wasi-http-0.3/handler.wit", include_str!("../../../../wit/deps/wasi-http-0.3/handler.wit")),
    ("deps/wasi-http-0.3/types.wit", include_str!("../../../../wit/deps/wasi-http-0.3/types.wit")),
    ("deps/wasi-io-0.2/error.wit", include_str!("../../../../wit/deps/wasi-io-0.2/error.wit")),
    ("deps/wasi-io-0.2/poll.wit", include_str!("../../../../wit/deps/wasi-io-0.2/poll.wit")),
    ("deps/wasi-io-0.2/streams.wit", include_str!("../../../../wit/deps/wasi-io-0.2/streams.wit")),
    (
        "deps/wasi-keyvalue-draft/atomics.wit",
        include_str!("../../../../wit/deps/wasi-keyvalue-draft/atomics.wit"),
    ),
    (
        "deps/wasi-keyvalue-draft/batch.wit",
        include_str!("../../../../wit/deps/wasi-keyvalue-draft/batch.wit"),
    ),
    (
        "deps/wasi-keyvalue-draft/store.wit",
        include_str!("../../../../wit/deps/wasi-keyvalue-draft/store.wit"),
    ),
    (
        "deps/wasi-keyvalue-draft2/atomics.wit",
        include_str!("../../../../wit/deps/wasi-keyvalue-draft2/atomics.wit"),
    ),
    (
        "deps/wasi-keyvalue-draft2/batch.wit",
        include_str!("../../../../wit/deps/wasi-keyvalue-draft2/batch.wit"),
    ),
    (
        "deps/wasi-keyvalue-draft2/store.wit",
        include_str!("../../../../wit/deps/wasi-keyvalue-draft2/store.wit"),
    ),
    ("deps/wasi-logging/logging.wit", include_str!("../../../../wit/deps/wasi-logging/logging.wit")),
    ("deps/wasi-random-0.2/random.wit", include_str!("../../../../wit/deps/wasi-random-0.2/random.wit")),
    ("deps/wasi-random-0.3/random.wit", include_str!("../../../../wit/deps/wasi-random-0.3/random.wit")),
];

pub(super) const RUST: &[Embedded] = &[
    ("Cargo.toml", include_str!("../../../../sdk/rust/Cargo.toml")),
    ("README.md", include_str!("../../../../sdk/rust/README.md")),
    ("src/call.rs", include_str!("../../../../sdk/rust/src/call.rs")),
    ("src/failure.rs", include_str!("../../../../sdk/rust/src/failure.rs")),
    ("src/host.rs", include_str!("../../../../sdk/rust/src/host.rs")),
    ("src/imports.rs", include_str!("../../../../sdk/rust/src/imports.rs")),
    ("src/lib.rs", include_str!("../../../../sdk/rust/src/lib.rs")),
    ("src/map.rs", include_str!("../../../../sdk/rust/src/map.rs")),
    ("src/reply.rs", include_str!("../../../../sdk/rust/src/reply.rs")),
    ("src/state.rs", include_str!("../../../../sdk/rust/src/state.rs")),
    ("src/state_error.rs", include_str!("../../../../sdk/rust/src/state_error.rs")),
    ("src/sender.rs", include_str!("../../../../sdk/rust/src/sender.rs")),
    ("src/messages.rs", include_str!("../../../../sdk/rust/src/messages.rs")),
    ("src/testing.rs", include_str!("../../../../sdk/rust/src/testing.rs")),
    ("src/testing/bounds.rs", include_str!("../../../../sdk/rust/src/testing/bounds.rs")),
    ("src/testing/desk.rs", include_str!("../../../../sdk/rust/src/testing/desk.rs")),
    ("src/testing/pipe.rs", include_str!("../../../../sdk/rust/src/testing/pipe.rs")),
    ("src/timer.rs", include_str!("../../../../sdk/rust/src/timer.rs")),
    ("src/timers.rs", include_str!("../../../../sdk/rust/src/timers.rs")),
];

pub(super) const JAVASCRIPT: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/javascript/README.md")),
    ("package.json", include_str!("../../../../sdk/javascript/package.json")),
    ("bin/bundle.js", include_str!("../../../../sdk/javascript/bin/bundle.js")),
    ("bin/componentize.js", include_str!("../../../../sdk/javascript/bin/componentize.js")),
    ("bin/interfaces.js", include_str!("../../../../sdk/javascript/bin/interfaces.js")),
    ("bin/intl/dates.js", include_str!("../../../../sdk/javascript/bin/intl/dates.js")),
    ("bin/intl/named.js", include_str!("../../../../sdk/javascript/bin/intl/named.js")),
    ("bin/intl/numbers.js", include_str!("../../../../sdk/javascript/bin/intl/numbers.js")),
    ("bin/intl/order.js", include_str!("../../../../sdk/javascript/bin/intl/order.js")),
    ("bin/intl/sampling.js", include_str!("../../../../sdk/javascript/bin/intl/sampling.js")),
    ("bin/intl/zones.js", include_str!("../../../../sdk/javascript/bin/intl/zones.js")),
    ("bin/places.js", include_str!("../../../../sdk/javascript/bin/places.js")),
    ("src/bucket.js", include_str!("../../../../sdk/javascript/src/bucket.js")),
    ("src/bytes.js", include_str!("../../../../sdk/javascript/src/bytes.js")),
    ("src/described.js", include_str!("../../../../sdk/javascript/src/described.js")),
    ("src/entry/built.js", include_str!("../../../../sdk/javascript/src/entry/built.js")),
    ("src/entry/deferred.js", include_str!("../../../../sdk/javascript/src/entry/deferred.js")),
    ("src/entry/exported.js", include_str!("../../../../sdk/javascript/src/entry/exported.js")),
    ("src/entry/watched.js", include_str!("../../../../sdk/javascript/src/entry/watched.js")),
    ("src/entry/watching.js", include_str!("../../../../sdk/javascript/src/entry/watching.js")),
    ("src/exchange.js", include_str!("../../../../sdk/javascript/src/exchange.js")),
    ("src/expiry.d.ts", include_str!("../../../../sdk/javascript/src/expiry.d.ts")),
    ("src/expiry.js", include_str!("../../../../sdk/javascript/src/expiry.js")),
    ("src/failure.js", include_str!("../../../../sdk/javascript/src/failure.js")),
    ("src/fetch-error.js", include_str!("../../../../sdk/javascript/src/fetch-error.js")),
    ("src/fetch.d.ts", include_str!("../../../../sdk/javascript/src/fetch.d.ts")),
    ("src/fetch.js", include_str!("../../../../sdk/javascript/src/fetch.js")),
    ("src/fetching.js", include_str!("../../../../sdk/javascript/src/fetching.js")),
    ("src/http-error.js", include_str!("../../../../sdk/javascript/src/http-error.js")),
    ("src/http-message.js", include_str!("../../../../sdk/javascript/src/http-message.js")),
    ("src/http.d.ts", include_str!("../../../../sdk/javascript/src/http.d.ts")),
    ("src/http.js", include_str!("../../../../sdk/javascript/src/http.js")),
    ("src/index.d.ts", include_str!("../../../../sdk/javascript/src/index.d.ts")),
    ("src/index.js", include_str!("../../../../sdk/javascript/src/index.js")),
    ("src/intl/date-fields.js", include_str!("../../../../sdk/javascript/src/intl/date-fields.js")),
    ("src/intl/dates.js", include_str!("../../../../sdk/javascript/src/intl/dates.js")),
    ("src/intl/install.js", include_str!("../../../../sdk/javascript/src/intl/install.js")),
    ("src/intl/numbers.js", include_str!("../../../../sdk/javascript/src/intl/numbers.js")),
    ("src/intl/order.js", include_str!("../../../../sdk/javascript/src/intl/order.js")),
    ("src/intl/tables.js", include_str!("../../../../sdk/javascript/src/intl/tables.js")),
    ("src/json.d.ts", include_str!("../../../../sdk/javascript/src/json.d.ts")),
    ("src/log.js", include_str!("../../../../sdk/javascript/src/log.js")),
    ("src/messages.d.ts", include_str!("../../../../sdk/javascript/src/messages.d.ts")),
    ("src/messages.js", include_str!("../../../../sdk/javascript/src/messages.js")),
    ("src/mistake-common.js", include_str!("../../../../sdk/javascript/src/mistake-common.js")),
    ("src/mistake.js", include_str!("../../../../sdk/javascript/src/mistake.js")),
    ("src/place.d.ts", include_str!("../../../../sdk/javascript/src/place.d.ts")),
    ("src/place.js", include_str!("../../../../sdk/javascript/src/place.js")),
    ("src/sender.js", include_str!("../../../../sdk/javascript/src/sender.js")),
    ("src/setting.js", include_str!("../../../../sdk/javascript/src/setting.js")),
    ("src/stack.js", include_str!("../../../../sdk/javascript/src/stack.js")),
    ("src/starting.js", include_str!("../../../../sdk/javascript/src/starting.js")),
    ("src/state.js", include_str!("../../../../sdk/javascript/src/state.js")),
    ("src/timeouts.js", include_str!("../../../../sdk/javascript/src/timeouts.js")),
    ("src/timers.d.ts", include_str!("../../../../sdk/javascript/src/timers.d.ts")),
    ("src/timers.js", include_str!("../../../../sdk/javascript/src/timers.js")),
    ("src/utf8.js", include_str!("../../../../sdk/javascript/src/utf8.js")),
    ("src/wasi-http.js", include_str!("../../../../sdk/javascript/src/wasi-http.js")),
    ("src/web/abort.js", include_str!("../../../../sdk/javascript/src/web/abort.js")),
    ("src/web/absent.js", include_str!("../../../../sdk/javascript/src/web/absent.js")),
    ("src/web/clone.js", include_str!("../../../../sdk/javascript/src/web/clone.js")),
    ("src/web/console.js", include_str!("../../../../sdk/javascript/src/web/console.js")),
    ("src/web/crypto.js", include_str!("../../../../sdk/javascript/src/web/crypto.js")),
    ("src/web/env.js", include_str!("../../../../sdk/javascript/src/web/env.js")),
    ("src/web/fetch.js", include_str!("../../../../sdk/javascript/src/web/fetch.js")),
    ("src/web/form.js", include_str!("../../../../sdk/javascript/src/web/form.js")),
    ("src/web/headers.js", include_str!("../../../../sdk/javascript/src/web/headers.js")),
    ("src/web/locales.js", include_str!("../../../../sdk/javascript/src/web/locales.js")),
    ("src/web/messages.js", include_str!("../../../../sdk/javascript/src/web/messages.js")),
    ("src/web/no-fetch.js", include_str!("../../../../sdk/javascript/src/web/no-fetch.js")),
    ("src/web/performance.js", include_str!("../../../../sdk/javascript/src/web/performance.js")),
    ("src/web/random.js", include_str!("../../../../sdk/javascript/src/web/random.js")),
    ("src/web/streams.js", include_str!("../../../../sdk/javascript/src/web/streams.js")),
    ("src/web/text.js", include_str!("../../../../sdk/javascript/src/web/text.js")),
    ("src/web/url.js", include_str!("../../../../sdk/javascript/src/web/url.js")),
    ("src/world.d.ts", include_str!("../../../../sdk/javascript/src/world.d.ts")),
    ("src/write.js", include_str!("../../../../sdk/javascript/src/write.js")),
    ("testing/as-built.js", include_str!("../../../../sdk/javascript/testing/as-built.js")),
    ("testing/buckets.js", include_str!("../../../../sdk/javascript/testing/buckets.js")),
    ("testing/guest.js", include_str!("../../../../sdk/javascript/testing/guest.js")),
    ("testing/hooks.js", include_str!("../../../../sdk/javascript/testing/hooks.js")),
    ("testing/hosts.js", include_str!("../../../../sdk/javascript/testing/hosts.js")),
    ("testing/http.js", include_str!("../../../../sdk/javascript/testing/http.js")),
    ("testing/own-modules.js", include_str!("../../../../sdk/javascript/testing/own-modules.js")),
    ("testing/pipe-worker.js", include_str!("../../../../sdk/javascript/testing/pipe-worker.js")),
    ("testing/pipe.js", include_str!("../../../../sdk/javascript/testing/pipe.js")),
    ("testing/register.js", include_str!("../../../../sdk/javascript/testing/register.js")),
    ("testing/world.d.ts", include_str!("../../../../sdk/javascript/testing/world.d.ts")),
    ("testing/world.js", include_str!("../../../../sdk/javascript/testing/world.js")),
    ("wit/client.wit", include_str!("../../../../sdk/javascript/wit/client.wit")),
    ("wit/exit.wit", include_str!("../../../../sdk/javascript/wit/exit.wit")),
    ("wit/stderr.wit", include_str!("../../../../sdk/javascript/wit/stderr.wit")),
];

pub(super) const PYTHON: &[Embedded] = &[
    ("shardloom_componentize.py", include_str!("../../../../sdk/python/shardloom_componentize.py")),
    ("shardloom_guest/__init__.py", include_str!("../../../../sdk/python/shardloom_guest/__init__.py")),
    ("shardloom_guest/failure.py", include_str!("../../../../sdk/python/shardloom_guest/failure.py")),
    ("shardloom_guest/expiry.py", include_str!("../../../../sdk/python/shardloom_guest/expiry.py")),
    ("shardloom_guest/messages.py", include_str!("../../../../sdk/python/shardloom_guest/messages.py")),
    ("shardloom_guest/request.py", include_str!("../../../../sdk/python/shardloom_guest/request.py")),
    ("shardloom_guest/serve.py", include_str!("../../../../sdk/python/shardloom_guest/serve.py")),
    ("shardloom_guest/state.py", include_str!("../../../../sdk/python/shardloom_guest/state.py")),
    ("shardloom_guest/timers.py", include_str!("../../../../sdk/python/shardloom_guest/timers.py")),
    ("shardloom_guest/where.py", include_str!("../../../../sdk/python/shardloom_guest/where.py")),
    ("shardloom_http/__init__.py", include_str!("../../../../sdk/python/shardloom_http/__init__.py")),
    ("shardloom_http/body.py", include_str!("../../../../sdk/python/shardloom_http/body.py")),
    ("shardloom_http/bucket.py", include_str!("../../../../sdk/python/shardloom_http/bucket.py")),
    ("shardloom_http/error.py", include_str!("../../../../sdk/python/shardloom_http/error.py")),
    ("shardloom_http/exchange.py", include_str!("../../../../sdk/python/shardloom_http/exchange.py")),
    ("shardloom_http/expiry.py", include_str!("../../../../sdk/python/shardloom_http/expiry.py")),
    ("shardloom_http/fetch.py", include_str!("../../../../sdk/python/shardloom_http/fetch.py")),
    ("shardloom_http/message.py", include_str!("../../../../sdk/python/shardloom_http/message.py")),
    ("shardloom_http/messages.py", include_str!("../../../../sdk/python/shardloom_http/messages.py")),
    ("shardloom_http/opener.py", include_str!("../../../../sdk/python/shardloom_http/opener.py")),
    ("shardloom_http/serve.py", include_str!("../../../../sdk/python/shardloom_http/serve.py")),
    ("shardloom_http/setting.py", include_str!("../../../../sdk/python/shardloom_http/setting.py")),
    ("shardloom_http/timers.py", include_str!("../../../../sdk/python/shardloom_http/timers.py")),
    ("shardloom_http/where.py", include_str!("../../../../sdk/python/shardloom_http/where.py")),
    ("shardloom_http/wire.py", include_str!("../../../../sdk/python/shardloom_http/wire.py")),
    ("shardloom_expiry.py", include_str!("../../../../sdk/python/shardloom_expiry.py")),
    ("shardloom_log.py", include_str!("../../../../sdk/python/shardloom_log.py")),
    ("shardloom_messages.py", include_str!("../../../../sdk/python/shardloom_messages.py")),
    ("shardloom_preload.py", include_str!("../../../../sdk/python/shardloom_preload.py")),
    ("shardloom_sender.py", include_str!("../../../../sdk/python/shardloom_sender.py")),
    ("shardloom_testing.py", include_str!("../../../../sdk/python/shardloom_testing.py")),
    ("shardloom_testing_pipe.py", include_str!("../../../../sdk/python/shardloom_testing_pipe.py")),
    ("shardloom_testing_clock.py", include_str!("../../../../sdk/python/shardloom_testing_clock.py")),
    ("shardloom_testing_imports.py", include_str!("../../../../sdk/python/shardloom_testing_imports.py")),
    ("shardloom_testing_fetch.py", include_str!("../../../../sdk/python/shardloom_testing_fetch.py")),
    ("shardloom_testing_http.py", include_str!("../../../../sdk/python/shardloom_testing_http.py")),
    ("shardloom_text.py", include_str!("../../../../sdk/python/shardloom_text.py")),
    ("shardloom_time.py", include_str!("../../../../sdk/python/shardloom_time.py")),
    ("shardloom_timers.py", include_str!("../../../../sdk/python/shardloom_timers.py")),
];

pub(super) const C: &[Embedded] = &[
    ("shardloom.h", include_str!("../../../../sdk/c/shardloom.h")),
    ("shardloom_base.h", include_str!("../../../../sdk/c/shardloom_base.h")),
    ("shardloom_http.h", include_str!("../../../../sdk/c/shardloom_http.h")),
    ("shardloom_http_serve.h", include_str!("../../../../sdk/c/shardloom_http_serve.h")),
];

pub(super) const GO: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/go/README.md")),
    ("go.mod", include_str!("../../../../sdk/go/go.mod")),
    ("internal/abi/abi.s", include_str!("../../../../sdk/go/internal/abi/abi.s")),
    ("internal/abi/memory_wasip1.go", include_str!("../../../../sdk/go/internal/abi/memory_wasip1.go")),
    ("internal/host/buckets_wasip1.go", include_str!("../../../../sdk/go/internal/host/buckets_wasip1.go")),
    ("internal/host/host.go", include_str!("../../../../sdk/go/internal/host/host.go")),
    ("internal/host/node_wasip1.go", include_str!("../../../../sdk/go/internal/host/node_wasip1.go")),
    ("internal/host/state_wasip1.go", include_str!("../../../../sdk/go/internal/host/state_wasip1.go")),
    ("internal/host/timers_wasip1.go", include_str!("../../../../sdk/go/internal/host/timers_wasip1.go")),
    ("internal/host/world.go", include_str!("../../../../sdk/go/internal/host/world.go")),
    ("internal/host/world_pipe.go", include_str!("../../../../sdk/go/internal/host/world_pipe.go")),
    ("internal/host/world_state.go", include_str!("../../../../sdk/go/internal/host/world_state.go")),
    ("log.go", include_str!("../../../../sdk/go/log.go")),
    ("shard/serve_wasip1.go", include_str!("../../../../sdk/go/shard/serve_wasip1.go")),
    ("shard/shard.go", include_str!("../../../../sdk/go/shard/shard.go")),
    ("shard/state.go", include_str!("../../../../sdk/go/shard/state.go")),
    ("shardloom.go", include_str!("../../../../sdk/go/shardloom.go")),
    ("timers.go", include_str!("../../../../sdk/go/timers.go")),
    ("web/bucket.go", include_str!("../../../../sdk/go/web/bucket.go")),
    ("web/host_wasip1.go", include_str!("../../../../sdk/go/web/host_wasip1.go")),
    ("web/serve_wasip1.go", include_str!("../../../../sdk/go/web/serve_wasip1.go")),
    ("web/web.go", include_str!("../../../../sdk/go/web/web.go")),
    ("world/world.go", include_str!("../../../../sdk/go/world/world.go")),
];

pub(super) const RUST_BEGUN: &[Embedded] = &[
    ("Cargo.toml.in", include_str!("../../../../sdk/templates/rust/Cargo.toml.in")),
    ("README.md", include_str!("../../../../sdk/templates/rust/README.md")),
];

pub(super) const RUST_HTTP_BEGUN: &[Embedded] = &[
    ("Cargo.toml.in", include_str!("../../../../sdk/templates/rust-http/Cargo.toml.in")),
    ("README.md", include_str!("../../../../sdk/templates/rust-http/README.md")),
];

pub(super) const TYPESCRIPT_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/typescript/README.md")),
    ("handler.test.ts", include_str!("../../../../sdk/templates/typescript/handler.test.ts")),
    ("handler.ts", include_str!("../../../../sdk/templates/typescript/handler.ts")),
    ("package.json.in", include_str!("../../../../sdk/templates/typescript/package.json.in")),
    ("tsconfig.json", include_str!("../../../../sdk/templates/typescript/tsconfig.json")),
];

pub(super) const TYPESCRIPT_HTTP_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/typescript-http/README.md")),
    ("handler.test.ts", include_str!("../../../../sdk/templates/typescript-http/handler.test.ts")),
    ("handler.ts", include_str!("../../../../sdk/templates/typescript-http/handler.ts")),
    ("page.html", include_str!("../../../../sdk/templates/typescript-http/page.html")),
    ("text.d.ts", include_str!("../../../../sdk/templates/typescript-http/text.d.ts")),
    ("package.json.in", include_str!("../../../../sdk/templates/typescript/package.json.in")),
    ("tsconfig.json", include_str!("../../../../sdk/templates/typescript/tsconfig.json")),
];

pub(super) const JAVASCRIPT_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/javascript/README.md")),
    ("handler.js", include_str!("../../../../sdk/templates/javascript/handler.js")),
    ("handler.test.js", include_str!("../../../../sdk/templates/javascript/handler.test.js")),
    ("package.json.in", include_str!("../../../../sdk/templates/javascript/package.json.in")),
];

pub(super) const JAVASCRIPT_HTTP_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/javascript-http/README.md")),
    ("handler.js", include_str!("../../../../sdk/templates/javascript-http/handler.js")),
    ("handler.test.js", include_str!("../../../../sdk/templates/javascript-http/handler.test.js")),
    ("package.json.in", include_str!("../../../../sdk/templates/javascript-http/package.json.in")),
];

pub(super) const PYTHON_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/python/README.md")),
    ("handler.py", include_str!("../../../../sdk/templates/python/handler.py")),
    ("test_handler.py", include_str!("../../../../sdk/templates/python/test_handler.py")),
];

pub(super) const PYTHON_HTTP_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/python-http/README.md")),
    ("handler.py", include_str!("../../../../sdk/templates/python-http/handler.py")),
    ("test_handler.py", include_str!("../../../../sdk/templates/python-http/test_handler.py")),
];

pub(super) const C_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/c/README.md")),
    ("handler.c", include_str!("../../../../sdk/templates/c/handler.c")),
];

pub(super) const C_HTTP_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/c-http/README.md")),
    ("handler.c", include_str!("../../../../sdk/templates/c-http/handler.c")),
];

pub(super) const GO_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/go/README.md")),
    ("go.mod.in", include_str!("../../../../sdk/templates/go/go.mod.in")),
    ("main.go", include_str!("../../../../sdk/templates/go/main.go")),
    ("main_test.go", include_str!("../../../../sdk/templates/go/main_test.go")),
];

pub(super) const GO_HTTP_BEGUN: &[Embedded] = &[
    ("README.md", include_str!("../../../../sdk/templates/go-http/README.md")),
    ("go.mod.in", include_str!("../../../../sdk/templates/go-http/go.mod.in")),
    ("main.go", include_str!("../../../../sdk/templates/go-http/main.go")),
    ("main_test.go", include_str!("../../../../sdk/templates/go-http/main_test.go")),
];
