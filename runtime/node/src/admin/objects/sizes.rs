//! Lists a workload's objects with the size of their state or their history.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom::calls::lookup::{check_not_restoring, lookup_workload, shard_of};
use shardloom::calls::state_handles::StateHandle;
use shardloom::problem::{Code, Problem};
use shardloom_api::objects::{ObjectListQuery, Objects};
use shardloom_objects::{StateError, history, object_size};
use shardloom_protocol::objects::{ObjectsRequest, SizeSubject, SizesRequest};
use shardloom_protocol::peer::{NodePage, rpc};

use crate::objects::inspect;
use crate::objects::paging::{self, PagedRow};
use crate::server::NodeServer;

/// The number of history heads per scan.
const SCAN_HEADS: usize = 64;

type SizedKey = (String, u64);

impl PagedRow for SizedKey {
    type SortKey = String;

    fn sort_key(&self) -> String {
        self.0.clone()
    }

    fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// Like [`inspect::list`], but with sizes if the query requests them.
pub async fn list(server: &NodeServer, name: &str, query: ObjectListQuery) -> Result<Objects, Problem> {
    let subject = match (query.history, query.version) {
        (true, version) => SizeSubject::History { version },
        (false, Some(_)) => return Err(Problem::new(Code::BadRequest, "version requires history=true")),
        _ if query.sizes => SizeSubject::State,
        _ => return inspect::list(server, name, query).await,
    };
    inspect::object_scoped_workload(server, name)?;
    let limit = paging::page_size(query.limit);
    let page = ObjectsRequest { workload: name.to_owned(), prefix: query.prefix, after: query.after, limit };

    let view = server.cluster.view();
    let request = SizesRequest { page, subject };
    let local = || local_page(server, &request);
    let pages =
        paging::fetch_pages(server, &view, name, "sizes", || rpc::ObjectSizes(request.clone()), local).await;
    check_not_restoring(&server.cluster.view(), &request.page.workload)?;
    let page = paging::merge(&view, name, pages, request.page.limit);
    let (objects, bytes): (Vec<String>, _) = page.rows.into_iter().map(|(_, row)| row).unzip();
    let next = objects.last().filter(|_| page.more).cloned();
    Ok(Objects { objects, bytes, next, unknown_shards: page.unknown_shards })
}

/// Returns the first matching objects on the shards that this node serves.
pub async fn local_page(server: &NodeServer, request: &SizesRequest) -> Result<NodePage<SizedKey>, String> {
    let SizesRequest { page, subject } = request;
    let SizeSubject::History { version } = *subject else { return state_sizes(server, page).await };
    let mut rows = BTreeMap::new();
    let mut shards = Vec::new();
    for shard in server.cluster.view().map.shards() {
        let Some(handle) = server.router.state_handle(shard, &page.workload) else { continue };
        add_history_sizes(&handle, page, version, &mut rows).await.map_err(|error| error.to_string())?;
        shards.push(shard);
    }
    Ok(NodePage { rows: rows.into_iter().collect(), shards })
}

async fn state_sizes(server: &NodeServer, page: &ObjectsRequest) -> Result<NodePage<SizedKey>, String> {
    let NodePage { rows: keys, shards } = inspect::local_objects(server, page).await?;
    let view = server.cluster.view();
    let workload = lookup_workload(&view, &page.workload).map_err(|problem| problem.detail)?;
    let mut objects = Vec::new();
    for key in keys {
        let shard =
            shard_of(&server.guests, &view, &workload, &key).await.map_err(|error| error.to_string())?;
        let handle = server.router.state_handle(shard, &page.workload).ok_or("a shard has moved")?;
        objects.push((key, Arc::clone(&handle.view)));
    }
    let measure = move || -> Result<Vec<SizedKey>, StateError> {
        objects
            .into_iter()
            .map(|(key, state)| object_size::measure(&*state, &key).map(|bytes| (key, bytes)))
            .collect()
    };
    let rows = tokio::task::spawn_blocking(measure).await.map_err(|error| error.to_string())?;
    Ok(NodePage { rows: rows.map_err(|error| error.to_string())?, shards })
}

/// Merges a shard's objects into `rows`, which retains the first page.
async fn add_history_sizes(
    handle: &StateHandle,
    page: &ObjectsRequest,
    version: Option<u64>,
    rows: &mut BTreeMap<String, u64>,
) -> Result<(), StateError> {
    let Some(coverage) = handle.coverage()? else { return Ok(()) };
    let mut start =
        page.after.as_ref().map(|after| format!("{after}\0")).unwrap_or_default().max(page.prefix.clone());
    while let heads @ [.., (last, _)] = &history::heads(&*handle.view, &start, SCAN_HEADS)?[..] {
        for (key, head) in heads {
            if !key.starts_with(&page.prefix)
                || rows.len() == page.limit && rows.keys().next_back() < Some(key)
            {
                return Ok(());
            }
            let _lock = handle.history.lock(key).await;
            if history::has_written(&*handle.view, key, &coverage, version)? {
                rows.insert(key.clone(), head.stored_bytes(key));
            }
            if rows.len() > page.limit {
                rows.pop_last();
            }
            tokio::task::yield_now().await;
        }
        start = format!("{last}\0");
    }
    Ok(())
}
