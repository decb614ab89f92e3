//! The manual's procedures in real time. The simulator runs the same steps under many schedules.

use shardloom_harness::cluster::with_cluster;
use shardloom_harness::procedures::PROCEDURES;

fn check(name: &str) {
    let procedure = PROCEDURES.iter().find(|procedure| procedure.name == name).expect("the procedure exists");
    with_cluster(procedure.options(), |cluster| procedure.check(cluster, 1));
}

#[test]
fn change_the_shard_function() {
    check("change_the_shard_function");
}

#[test]
fn change_the_shard_count() {
    check("change_the_shard_count");
}

#[test]
fn salvage_a_node() {
    check("salvage_a_node");
}

#[test]
fn restore_and_undo() {
    check("restore_and_undo");
}

#[test]
fn convert_to_object_scope() {
    check("convert_to_object_scope");
}

#[test]
fn promote_roll_back_and_redeploy() {
    check("promote_roll_back_and_redeploy");
}

#[test]
fn import_and_migrate_a_database() {
    check("import_and_migrate_a_database");
}

#[test]
fn move_to_new_machines() {
    check("move_to_new_machines");
}

#[test]
fn quarantine_and_restart_each_node() {
    check("quarantine_and_restart_each_node");
}

#[test]
fn change_all_addresses() {
    check("change_all_addresses");
}

#[test]
fn replace_a_lost_node() {
    check("replace_a_lost_node");
}

#[test]
fn repair_after_losing_a_majority() {
    check("repair_after_losing_a_majority");
}

#[test]
fn recover_from_a_leak_and_lost_tokens() {
    check("recover_from_a_leak_and_lost_tokens");
}
