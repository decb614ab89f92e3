//! One of the manual's procedures in real time. The simulator runs all of them, under many schedules.

use shardloom_harness::cluster::with_cluster;
use shardloom_harness::procedures::PROCEDURES;

#[test]
fn change_the_shard_function() {
    let procedure = PROCEDURES.iter().find(|procedure| procedure.name == "change_the_shard_function");
    let procedure = procedure.expect("the procedure exists");
    with_cluster(procedure.options(), |cluster| procedure.check(cluster, 1));
}
