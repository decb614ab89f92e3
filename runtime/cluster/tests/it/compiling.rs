//! Members that are still compiling a deployed component.

use shardloom_cluster::clock;

use crate::many::SharedRuntimeCluster;

const SHARDS: u32 = 16;

/// Reports these members as compiling, as they would every second. The report goes to every node, so that the
/// leader receives it.
fn report_compiling(cluster: &SharedRuntimeCluster, members: &[usize]) {
    for member in members {
        let id = cluster.handle(*member).me();
        (0..cluster.size()).for_each(|node| cluster.handle(node).status().record_compiling(id, clock::now()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compiling_member_owns_no_shards() {
    let mut cluster = SharedRuntimeCluster::new(SHARDS, 2);
    for _ in 0..3 {
        cluster.add_node().await;
    }
    let owned_count = |node: usize| cluster.served_by(node);
    let total_owned = || (0..3).map(owned_count).sum::<usize>();
    let holds = |holds: bool, state: &str| if holds { Ok(()) } else { Err(state.to_owned()) };
    cluster.until("shards on all nodes", || holds(owned_count(2) > 0, "none on the last")).await;
    let check_moved = || {
        report_compiling(&cluster, &[2]);
        holds(owned_count(2) == 0 && total_owned() == SHARDS as usize, "it owns some")
    };
    cluster.until("the others to own all shards", check_moved).await;
    cluster.until("shards on it again", || holds(owned_count(2) > 0, "none")).await;
    let compiles_everywhere = || {
        report_compiling(&cluster, &[0, 1, 2]);
        holds(cluster.handle(0).status().compiling(clock::now()).len() == 3, "not heard")
    };
    cluster.until("all to compile", compiles_everywhere).await;
    cluster
        .until("all shards served all the same", || holds(total_owned() == SHARDS as usize, "some are not"))
        .await;
}
