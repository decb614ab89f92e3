//! The tests that CI runs for each guarantee. CI fails if one of them is renamed, deleted or skipped.

pub(super) const TESTS: &[&str] = &[
    // An acknowledged write survives a power loss, and the loss of a disk.
    "injected_faults::acknowledged_writes_survive_power_loss",
    "lost_disk::wiped_leader_rebuilds_under_load",
    // No read is stale during a partition, or after an owner was paused.
    "leases::site_partition_causes_no_stale_reads",
    "linearizability::linearizable_after_owner_suspension",
    // Calls, messages and timers execute exactly once despite crashes.
    "lost_replies::lost_reply_call_executes_once",
    "messages::exactly_once_and_ordered_despite_crashes",
    "delivery::redelivered_message_runs_once",
    "timers::timers_fire_once_despite_crashes",
    // A procedure that copies data loses no write.
    "fences::no_write_commits_after_a_fence",
    "pools::growth_fails_no_call_and_survives_restart",
    "pools::reshard::failed_reshard_keeps_the_old_layout",
    "pools::reshard::writes_and_messages_stay_in_order",
    "pools::tenants_stay_in_their_regions",
    "procedures::change_the_shard_function",
    "operations::lost_command::lost_restore_leaves_old_rows_or_new_ones",
    // Access gets weaker only if a request asks for that.
    "access_rules::refused_callers_stay_refused",
    "gateways::guard::api_needs_force_to_break_an_application",
    // A bad version's writes can be undone, and a dry run changes nothing.
    "sql_runtime::history::bad_version_is_repaired_or_rewound",
    "sql_runtime::tenants::dry_run_names_the_failures_and_rollout_completes",
    // An operator's command changes the intended data, in the intended cluster.
    "sql_runtime::pending_migrations::listed_migrations_apply_first",
    "sql_runtime::repairs::inserts_fail_if_an_id_was_reused",
    "wrong_cluster::commands_never_fail_over_to_another_cluster",
    "damaged_components::backup_saves_the_intact_data",
    // The guarantees hold in the simulator, and every ready node serves despite a broken link.
    "each_scenario_passes",
    "broken_link_is_survived_and_replays",
    // Nothing crosses between environments.
    "environments::generated::only_links_cross_environments",
    // A gateway calls only granted workloads, and each of its calls commits at most once.
    "gateways::access::only_granted_calls_reach_objects",
    "gateways::access::clients_and_outside_hosts_cannot_act_as_the_gateway",
    "gateways::access::sockets_last_as_long_as_the_grant",
    "gateways::applications::environment_runs_the_same_components",
    "gateways::applications::commands_act_on_whole_releases",
    "gateways::deploys::failed_deploy_changes_nothing",
    "gateways::failures::inner_call_commits_once_when_the_owner_dies",
    "gateways::files::files_come_first_and_the_fallback_last",
    // A rolling upgrade fails no call and loses no state.
    "upgrades::rolling_upgrade_fails_no_call",
    "upgrades::stored_state::survives_rolling_upgrade",
    // A crash during a migration loses nothing.
    "migration::restarts_after_kill",
    // The data and components of every release keep working.
    "released_data_and_replies_stay_compatible",
    "released_backups_restore",
    "released_bucket_backups_restore",
    "released_components_run",
    "tables_survive_upgrade_and_restore",
    "sql_databases_match_their_migrations",
    "typescript_workflow_runs_finish",
    "strict_workflow_runs_finish",
    "python_workflow_runs_finish",
    "application_keeps_its_users",
    "durable_object_keeps_its_state_and_alarm",
    "history_and_fence_survive_upgrade",
    "rebuilt_workflows::typescript",
];
