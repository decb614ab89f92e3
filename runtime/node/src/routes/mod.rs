//! The node's routes: maps each endpoint in `shardloom-api` to its handler.

pub(crate) mod peer_api;
mod serve;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use shardloom::problem::{Code, Problem};
use shardloom_api as api;

use crate::admin::backup::{
    endpoints as backup, operation_endpoints as operations, restore_endpoints as restore,
};
use crate::admin::components::endpoints as components;
use crate::admin::fence::endpoints as fences;
use crate::admin::load::endpoints as load;
use crate::admin::objects::{history, location as object_location, migrations, sql, timers};
use crate::admin::plans::endpoints as plans;
use crate::admin::releases::endpoints as applications;
use crate::admin::repair::endpoints as repair;
use crate::admin::secrets::endpoints as secrets;
use crate::admin::status::endpoints as status;
use crate::admin::weigh::endpoints as weigher;
use crate::admin::workflows::endpoints as workflows;
use crate::admin::{
    access, audit, certificates, events, health, logs, nodes, pools, settings, traffic, why, workloads,
};
use crate::ingress::auth::PublicPaths;
use crate::ingress::calls::live::queries;
use crate::ingress::calls::{self, gateway, login, messages};
use crate::ingress::middleware::IngressService;
use crate::ingress::table::RouteTable;
use crate::ingress::{dashboard, undeployed_host};
use crate::server::NodeServer;

/// Returns the routes of the admin address, which serves no workloads.
pub fn for_admin(server: &Arc<NodeServer>) -> Router {
    let (api, public_paths) = api(server);
    dashboard::admin_router(Arc::clone(server), public_paths, api.with_state(Arc::clone(server)))
}

/// Returns the routes of the client address, for workloads and the API.
pub fn for_clients(server: &Arc<NodeServer>) -> IngressService {
    let (api, public_paths) = api(server);
    let admin = dashboard::admin_router(
        Arc::clone(server),
        public_paths.clone(),
        api.clone().with_state(Arc::clone(server)),
    );
    // Dashboard files, which are not API endpoints.
    let api = api.route("/", get(dashboard::redirect)).route("/page/{name}", get(dashboard::redirect));
    let api = api.fallback(unknown_client_route);
    IngressService::new(Arc::clone(server), api.with_state(Arc::clone(server)), admin, public_paths)
}

/// Returns the router for all endpoints, and the paths that need no token.
fn api(server: &Arc<NodeServer>) -> (Router<Arc<NodeServer>>, PublicPaths) {
    let table = table(Arc::clone(server));
    let public_paths = PublicPaths::from_operations(table.operations());
    (
        table.into_router().0.method_not_allowed_fallback(method_not_allowed).fallback(unknown_route),
        public_paths,
    )
}

/// Builds the route table.
pub fn table(server: Arc<NodeServer>) -> RouteTable {
    let table = RouteTable::new(server)
        .serve_under("/v1/call/{*rest}", &api::calls::CALL, calls::call)
        .serve_under("/v1/call/{*rest}", &api::calls::QUERY, queries::handle_query)
        .serve_under("/v1/send/{*rest}", &api::messages::SEND, messages::send)
        .serve_under("/v1/sent/{*rest}", &api::messages::RESULT, messages::status)
        .serve_under("/w/{*rest}", &api::calls::WEB, gateway::serve)
        .serve_under(
            "/.well-known/oauth-protected-resource/{*rest}",
            &api::calls::RESOURCE_METADATA,
            login::login,
        )
        .serve(&api::health::HEALTHZ, health::healthz)
        .serve(&api::health::READYZ, health::readyz)
        .serve(&api::health::METRICS, health::metrics);
    let table = add_monitoring_routes(table);
    let table = add_workload_routes(table);
    let table = add_cluster_routes(table);
    add_backup_routes(table).with_openapi()
}

/// Adds the endpoints for cluster status and shard placement.
fn add_monitoring_routes(table: RouteTable) -> RouteTable {
    table
        .json(&api::status::STATUS, status::status)
        .json(&api::nodes::NODES, status::nodes)
        .json(&api::nodes::ADDRESSES, status::addresses)
        .json(&api::shards::SHARDS, status::shards)
        .json(&api::why::WHY, why::why)
        .json(&api::load::LOAD, load::top)
        .json(&api::load::KEY_SHARD, load::key_shard)
        .json(&api::moves::MOVES, status::moves)
        .json(&api::certificates::CERTIFICATES, certificates::show)
        .json(&api::audit::AUDIT, audit::audit)
        .serve(&api::traffic::TRAFFIC, traffic::traffic)
        .serve(&api::logs::LOGS, logs::logs)
        .serve(&api::events::EVENTS, events::events)
}

/// Adds the endpoints for components, workloads and weighers.
fn add_workload_routes(table: RouteTable) -> RouteTable {
    table
        .serve(&api::components::UPLOAD, components::upload)
        .serve(&api::components::DOWNLOAD, components::download)
        .json(&api::workloads::LIST, workloads::list)
        .json(&api::workloads::SHOW, workloads::show)
        .json(&api::workloads::DEPLOY, workloads::deploy)
        .json(&api::workloads::CHECK, workloads::check)
        .json(&api::workloads::UNDEPLOY, workloads::undeploy)
        .json(&api::workloads::STATE, workloads::state)
        .json(&api::objects::LIST, workloads::objects)
        .json(&api::objects::ROWS, workloads::rows)
        .serve(&api::objects::QUERY_ALL, queries::query_all)
        .serve(&api::location::LOCATION, object_location::locate)
        .json(&api::objects::EDIT_ROWS, workloads::edit_rows)
        .json(&api::objects::ERASE, workloads::erase)
        .serve(&api::objects::REPLACE, restore::object)
        .serve(&api::objects::STAGED_RESTORE, restore::staged_object)
        .json(&api::sql::EXECUTE, sql::execute)
        .serve(&api::sql::EXPORT, sql::export)
        .json(&api::migrations::LIST, migrations::list)
        .json(&api::migrations::RUN, migrations::run)
        .serve(&api::migrations::CHECK, migrations::check)
        .json(&api::history::POINTS, history::points)
        .serve(&api::history::PAST, history::past)
        .json(&api::workflows::LIST, workflows::list)
        .json(&api::workflows::SHOW, workflows::show)
        .json(&api::workflows::CHANGE, workflows::change)
        .json(&api::workflows::CHANGE_MANY, workflows::change_many)
        .json(&api::secrets::LIST, secrets::list)
        .json(&api::secrets::CHANGE, secrets::change)
        .json(&api::timers::LIST, timers::list)
        .json(&api::timers::CHANGE, timers::change)
        .json(&api::timers::CHANGE_MANY, timers::change_many)
        .json(&api::messages::LIST, messages::list)
        .json(&api::messages::CHANGE, messages::change)
        .json(&api::messages::CHANGE_MANY, messages::change_many)
        .json(&api::timers::PAUSE, timers::pause)
        .json(&api::timers::RESUME, timers::resume)
        .json(&api::fences::FENCE, fences::fence)
        .json(&api::fences::UNFENCE, fences::unfence)
        .json(&api::pools::RESHARD, pools::reshard)
        .json(&api::pools::LIST, pools::list)
        .json(&api::pools::CREATE, pools::create)
        .json(&api::pools::SET, pools::set)
        .json(&api::workloads::PROMOTE, workloads::promote)
        .json(&api::workloads::ROLL_BACK, workloads::roll_back)
        .json(&api::applications::LIST, applications::list)
        .json(&api::applications::SHOW, applications::show)
        .json(&api::applications::DEPLOY, applications::deploy)
        .json(&api::applications::PROMOTE, applications::promote)
        .json(&api::applications::ROLL_BACK, applications::roll_back)
        .json(&api::weigher::SHOW, weigher::show)
        .json(&api::weigher::SET, weigher::set)
        .json(&api::weigher::UNSET, weigher::unset)
        .json(&api::weigher::RUN, weigher::run)
}

/// Adds the endpoints for cluster administration.
fn add_cluster_routes(table: RouteTable) -> RouteTable {
    table
        .json(&api::access::ME, access::me)
        .json(&api::access::JOIN_TOKEN, nodes::create_token)
        .json(&api::access::LIST, access::list)
        .json(&api::access::CREATE, access::create)
        .json(&api::access::REVOKE, access::revoke)
        .json(&api::certificates::ROTATE, certificates::rotate)
        .json(&api::nodes::STEP_DOWN, nodes::step_down)
        .json(&api::nodes::ADD, nodes::add)
        .json(&api::nodes::DRAIN, nodes::drain)
        .json(&api::nodes::REMOVE, nodes::remove)
        .json(&api::nodes::QUARANTINE, nodes::quarantine)
        .json(&api::nodes::RELEASE, nodes::release)
        .json(&api::settings::SHOW, settings::show)
        .json(&api::settings::SET, settings::set)
        .json(&api::fences::FENCE_CLUSTER, fences::fence_cluster)
        .json(&api::fences::UNFENCE_CLUSTER, fences::unfence_cluster)
        .json(&api::plan::PLAN, plans::plan)
        .json(&api::plan::REBALANCE, plans::rebalance)
        .json(&api::repair::DAMAGED, repair::show)
        .json(&api::repair::REPAIR, repair::repair)
}

/// Adds the endpoints for backup and restore.
fn add_backup_routes(table: RouteTable) -> RouteTable {
    table
        .json(&api::backup::NAMES, backup::names)
        .json(&api::backup::DELETIONS, backup::deletions)
        .json(&api::backup::POOLS, backup::pools)
        .json(&api::backup::RETAIN, backup::retain)
        .json(&api::backup::RELEASE, backup::release)
        .serve(&api::backup::SHARD, backup::read)
        .json(&api::restore::SHOW, restore::show)
        .json(&api::restore::BEGIN, restore::start)
        .json(&api::restore::ABORT, restore::abort)
        .json(&api::restore::PUT_METADATA, restore::put_workload)
        .serve(&api::restore::ROWS, restore::shard)
        .json(&api::restore::END, restore::finish)
        .json(&api::operations::LIST, operations::list)
        .json(&api::operations::START, operations::start)
        .json(&api::operations::COMPLETE, operations::complete)
        .json(&api::operations::COMMIT, operations::commit)
        .json(&api::operations::ABORT, operations::abort)
}

async fn unknown_route(uri: Uri) -> Problem {
    let path: String = uri.path().chars().take(200).collect();
    Problem::new(Code::UnknownRoute, format!("no such path: {path}"))
}

async fn unknown_client_route(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let page = undeployed_host::page(&server.cluster.view(), &request);
    match page {
        Some(page) => page,
        None => unknown_route(request.into_parts().0.uri).await.into_response(),
    }
}

async fn method_not_allowed(uri: Uri) -> Problem {
    Problem::new(
        Code::MethodNotAllowed,
        format!("{} does not support this method; see the allow header", uri.path()),
    )
}
