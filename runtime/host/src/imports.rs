//! Links all imports that are available to workloads.

use wasmtime::component::{HasSelf, Linker};

use crate::bindings::class::shardloom::shard::{ephemeral_frames, sockets, transaction};
use crate::bindings::crypto::shardloom::shard::crypto;
use crate::bindings::intl::shardloom::shard::intl;
use crate::bindings::objects::shardloom::shard::objects;
use crate::bindings::partial_commits::shardloom::shard::partial_commits;
use crate::bindings::placement::shardloom::shard::placement;
use crate::bindings::shard_handler::shardloom::shard::{
    binary_feed, calendar, erasure, expiry, feed, messages, questions, ranges, shard_info, store, timers,
};
use crate::bindings::shard_handler::wasi::config::store as config;
use crate::bindings::shard_handler::wasi::logging::logging;
use crate::bindings::sql::shardloom::shard::{sql, sql_cursors};
use crate::bindings::text::shardloom::shard::text;
use crate::guest::Guest;
use crate::keyvalue;
use crate::spans;
use crate::world::{CONFIG_RUNTIME, CONFIG_STORE, LOGGING, TRACING};

/// Links exactly the imports that a workload is granted. `imports` lists the names that the component
/// imports.
pub(crate) fn link<'a>(
    linker: &mut Linker<Guest>,
    imports: impl Iterator<Item = &'a str>,
) -> wasmtime::Result<()> {
    wasmtime_wasi::p2::add_to_linker_async(linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(linker)?;
    if linker.engine().get_concurrency_support() {
        wasmtime_wasi::p3::add_to_linker(linker)?;
        wasmtime_wasi_http::p3::add_to_linker(linker)?;
        objects::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    }
    store::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    keyvalue::link(linker)?;
    ranges::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    timers::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    calendar::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    expiry::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    erasure::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    messages::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    questions::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    feed::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    binary_feed::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    ephemeral_frames::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    sockets::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    transaction::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    partial_commits::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    sql::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    sql_cursors::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    shard_info::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    placement::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    text::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    intl::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    crypto::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    logging::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    config::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)?;
    imports.filter(|import| !KNOWN_DRAFTS.contains(import)).try_for_each(|import| link_draft(linker, import))
}

/// The draft versions that the bindings were generated from.
const KNOWN_DRAFTS: [&str; 2] = ["wasi:config/store@0.2.0-rc.1", "wasi:logging/logging@0.1.0-draft"];

/// Links the same functions under the name of another draft version.
fn link_draft(linker: &mut Linker<Guest>, import: &str) -> wasmtime::Result<()> {
    let name = import.split_once('@').map_or(import, |(name, _)| name);
    match name {
        CONFIG_STORE | CONFIG_RUNTIME => {
            let mut instance = linker.instance(import)?;
            instance.func_wrap("get", |mut store, (key,): (String,)| {
                Ok((config::Host::get(store.data_mut(), key),))
            })?;
            instance.func_wrap("get-all", |mut store, (): ()| Ok((config::Host::get_all(store.data_mut()),)))
        }
        LOGGING => linker.instance(import)?.func_wrap(
            "log",
            |mut store, (level, context, message): (logging::Level, String, String)| {
                logging::Host::log(store.data_mut(), level, context, message);
                Ok(())
            },
        ),
        TRACING => spans::link(&mut linker.instance(import)?),
        _ => Ok(()),
    }
}
