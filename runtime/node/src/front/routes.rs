//! All routes of a node: the operations of `shardloom-api`, each with its handler.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::routing::get;
use shardloom_api as api;

use super::admin_api::{
    access, audit, backup, certificates, components, events, health, logs, nodes, operations, place, plans,
    repair, restore, secrets, settings, status, timers, traffic, weigher, why, workloads,
};
use super::auth::Open;
use super::calls::live::questions;
use super::calls::{self, login, messages, web};
use super::entrance::Entrance;
use super::page;
use super::table::Table;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// The routes of the address for people: no workload answers there.
pub fn for_people(server: &Arc<NodeServer>) -> Router {
    let (api, open) = api(server);
    page::routes_for_people(Arc::clone(server), open, api.with_state(Arc::clone(server)))
}

/// Those of the address for clients of workloads and of the API.
pub fn for_clients(server: &Arc<NodeServer>) -> Entrance {
    let (api, open) = api(server);
    let people =
        page::routes_for_people(Arc::clone(server), open.clone(), api.clone().with_state(Arc::clone(server)));
    // Files, and no operations of the API.
    let api = api.route("/", get(page::lead)).route("/page/{name}", get(page::lead));
    Entrance::new(Arc::clone(server), api.with_state(Arc::clone(server)), people, open)
}

/// All operations, and which of them need no token.
fn api(server: &Arc<NodeServer>) -> (Router<Arc<NodeServer>>, Open) {
    let table = table(Arc::clone(server));
    let open = Open::of(table.operations());
    (table.into_router().0.method_not_allowed_fallback(method_not_allowed).fallback(unknown_route), open)
}

/// The table of them.
pub fn table(server: Arc<NodeServer>) -> Table {
    let table = Table::new(server)
        .serve_under("/v1/call/{*rest}", &api::calls::CALL, calls::call)
        .serve_under("/v1/call/{*rest}", &api::calls::QUESTION, questions::ask)
        .serve_under("/v1/send/{*rest}", &api::messages::SEND, messages::send)
        .serve_under("/v1/sent/{*rest}", &api::messages::FATE, messages::fate)
        .serve_under("/w/{*rest}", &api::calls::WEB, web::serve)
        .serve_under("/.well-known/oauth-protected-resource/{*rest}", &api::calls::LOGIN, login::login)
        .serve(&api::health::HEALTHZ, health::healthz)
        .serve(&api::health::READYZ, health::readyz)
        .serve(&api::health::METRICS, health::metrics);
    let table = watching(table);
    let table = deploying(table);
    let table = administration(table);
    backups(table).describe()
}

/// How the cluster fares, and where shards are.
fn watching(table: Table) -> Table {
    table
        .answer(&api::status::STATUS, status::status)
        .answer(&api::nodes::NODES, status::nodes)
        .answer(&api::nodes::ADDRESSES, status::addresses)
        .answer(&api::shards::SHARDS, status::shards)
        .answer(&api::why::WHY, why::why)
        .answer(&api::moves::MOVES, status::moves)
        .answer(&api::certificates::CERTIFICATES, certificates::show)
        .answer(&api::audit::AUDIT, audit::audit)
        .serve(&api::traffic::TRAFFIC, traffic::traffic)
        .serve(&api::logs::LOGS, logs::logs)
        .serve(&api::events::EVENTS, events::events)
}

/// What runs.
fn deploying(table: Table) -> Table {
    table
        .serve(&api::components::UPLOAD, components::upload)
        .serve(&api::components::DOWNLOAD, components::download)
        .answer(&api::workloads::LIST, workloads::list)
        .answer(&api::workloads::SHOW, workloads::show)
        .answer(&api::workloads::DEPLOY, workloads::deploy)
        .answer(&api::workloads::UNDEPLOY, workloads::undeploy)
        .answer(&api::workloads::STATE, workloads::state)
        .answer(&api::objects::LIST, workloads::objects)
        .answer(&api::objects::ROWS, workloads::rows)
        .serve(&api::objects::ASK, questions::ask_all)
        .serve(&api::place::PLACE, place::place)
        .answer(&api::objects::MEND, workloads::mend)
        .answer(&api::objects::ERASE, workloads::erase)
        .serve(&api::objects::REPLACE, restore::object)
        .answer(&api::secrets::LIST, secrets::list)
        .answer(&api::secrets::CHANGE, secrets::change)
        .answer(&api::timers::LIST, timers::list)
        .answer(&api::timers::CHANGE, timers::change)
        .answer(&api::timers::CHANGE_MANY, timers::change_many)
        .answer(&api::messages::LIST, messages::list)
        .answer(&api::messages::CHANGE, messages::change)
        .answer(&api::messages::CHANGE_MANY, messages::change_many)
        .answer(&api::timers::PAUSE, timers::pause)
        .answer(&api::timers::RESUME, timers::resume)
        .answer(&api::workloads::PROMOTE, workloads::promote)
        .answer(&api::workloads::ROLL_BACK, workloads::roll_back)
        .answer(&api::weigher::SHOW, weigher::show)
        .answer(&api::weigher::SET, weigher::set)
        .answer(&api::weigher::UNSET, weigher::unset)
        .answer(&api::weigher::RUN, weigher::run)
}

/// The cluster itself.
fn administration(table: Table) -> Table {
    table
        .answer(&api::access::ME, access::me)
        .answer(&api::access::JOIN_TOKEN, nodes::create_token)
        .answer(&api::access::LIST, access::list)
        .answer(&api::access::CREATE, access::create)
        .answer(&api::access::REVOKE, access::revoke)
        .answer(&api::certificates::ROTATE, certificates::rotate)
        .answer(&api::nodes::STEP_DOWN, nodes::step_down)
        .answer(&api::nodes::ADD, nodes::add)
        .answer(&api::nodes::DRAIN, nodes::drain)
        .answer(&api::nodes::REMOVE, nodes::remove)
        .answer(&api::nodes::QUARANTINE, nodes::quarantine)
        .answer(&api::nodes::RELEASE, nodes::release)
        .answer(&api::settings::SHOW, settings::show)
        .answer(&api::settings::SET, settings::set)
        .answer(&api::plan::PLAN, plans::plan)
        .answer(&api::plan::REBALANCE, plans::rebalance)
        .answer(&api::repair::DAMAGED, repair::show)
        .answer(&api::repair::REPAIR, repair::repair)
}

/// What workloads keep, out and in.
fn backups(table: Table) -> Table {
    table
        .answer(&api::backup::NAMES, backup::names)
        .answer(&api::backup::DELETIONS, backup::deletions)
        .answer(&api::backup::RETAIN, backup::retain)
        .answer(&api::backup::RELEASE, backup::release)
        .serve(&api::backup::SHARD, backup::read)
        .answer(&api::restore::SHOW, restore::show)
        .answer(&api::restore::BEGIN, restore::begin)
        .answer(&api::restore::GIVE_UP, restore::give_up)
        .answer(&api::restore::NOTE, restore::note)
        .serve(&api::restore::ROWS, restore::shard)
        .answer(&api::restore::END, restore::end)
        .answer(&api::operations::LIST, operations::list)
        .answer(&api::operations::START, operations::start)
        .answer(&api::operations::COMPLETE, operations::complete)
        .answer(&api::operations::ABORT, operations::abort)
}

async fn unknown_route(uri: Uri) -> Problem {
    let path: String = uri.path().chars().take(200).collect();
    Problem::new(Code::UnknownRoute, format!("no such path: {path}"))
}

async fn method_not_allowed(uri: Uri) -> Problem {
    Problem::new(
        Code::MethodNotAllowed,
        format!("{} does not support this method; see the allow header", uri.path()),
    )
}
