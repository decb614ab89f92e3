//! Short sweeps of the binary under test. `cargo xtask release-check` runs long ones.

use std::process::Command;

use shardloom_harness::procedures::PROCEDURES;
use shardloom_harness::{artefacts, capability};

/// Returns whether the sweep has passed, and its output. Returns `None` if this machine cannot run it.
fn sweep(arguments: &str) -> Option<(bool, String)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulator"));
    command.args(["--jobs=1", "--binary"]).arg(artefacts::binary().expect("the binary builds"));
    let output = command.args(arguments.split(' ')).output().expect("the simulator starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if text.contains("this machine cannot run the simulator") {
        capability::skip(text);
        return None;
    }
    Some((output.status.success(), text))
}

fn assert_passes(arguments: &str) {
    if let Some((has_passed, text)) = sweep(arguments) {
        assert!(has_passed, "{text}");
    }
}

/// Checks that a sweep finds a mutation, and that its replay command gives the same violation.
fn assert_finds(mutation: &str, arguments: &str) {
    let Some((has_passed, text)) = sweep(&format!("--mutation={mutation} {arguments}")) else { return };
    assert!(has_passed, "{text}");
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)).expect(&text);
    let (options, _) = field("Replay:    cargo xtask simulator ").split_once(" --binary").expect(&text);
    let (_, replay) = sweep(options).expect("the simulator has just run");
    assert!(replay.contains(field("Violation:")), "{text}\n{replay}");
}

#[test]
fn each_scenario_passes() {
    assert_passes("--seeds=10 --seconds=8");
}

#[test]
fn each_procedure_passes() {
    assert_passes(&format!("--seeds={} --scenario=procedures", PROCEDURES.len()));
}

#[test]
fn salvage_replays() {
    let seed = PROCEDURES.iter().position(|procedure| procedure.name == "salvage_a_node");
    assert_passes(&format!("--seed={} --scenario=procedures --twice", seed.expect("the procedure exists")));
}

#[test]
fn broken_link_is_survived_and_replays() {
    assert_passes("--seeds=2 --seconds=15 --scenario=liveness --fault=cut,one-way-cut --twice");
}

#[test]
fn new_cluster_survives_blackouts() {
    assert_passes("--seeds=3 --seconds=5 --scenario=calls --fault=blackout");
    // This scenario cuts the power by itself.
    assert_passes("--seeds=3 --seconds=5 --scenario=bootstrap");
}

#[test]
fn node_exits_after_a_failed_sync() {
    assert_passes("--seeds=4 --seconds=8 --scenario=calls --fault=failed-sync,terminate");
}

#[test]
fn edit_keeps_its_restore_point_despite_a_lost_reply() {
    assert_passes("--seeds=6 --scenario=sql --fault=one-way-cut");
}

mod mutations {
    use super::{assert_finds, sweep};

    #[test]
    fn missed_mutation_fails_the_sweep() {
        // This scenario sets no timers.
        let arguments = "--mutation=timer-refire --scenario=bootstrap --seeds=1 --seconds=1";
        let Some((has_passed, text)) = sweep(arguments) else { return };
        assert!(!has_passed && text.contains("no seed found the mutation timer-refire"), "{text}");
    }

    #[test]
    fn missing_epoch_check_is_found() {
        assert_finds("epoch-check", "--scenario=calls --fault=partition,pause");
    }

    #[test]
    fn reply_before_commit_is_found() {
        assert_finds("early-reply", "--scenario=calls --fault=partition,blackout");
    }

    #[test]
    fn acknowledgement_before_append_is_found() {
        assert_finds("early-ack", "--scenario=calls --fault=slow-sync,hung-sync,blackout");
    }

    #[test]
    fn timer_that_fires_again_is_found() {
        assert_finds("timer-refire", "--scenario=messages --fault=kill,terminate");
    }

    #[test]
    fn reshard_bugs_are_found() {
        assert_finds("reshard-pause", "--scenario=calls --fault=jitter");
        assert_finds("reshard-drain", "--scenario=messages --fault=jitter --seconds=15");
        assert_finds("reshard-retry", "--scenario=calls --fault=clock-step --seconds=15");
    }

    #[test]
    fn missing_syncs_are_found() {
        for mutation in ["log-sync", "table-sync", "manifest-sync", "directory-sync"] {
            assert_finds(mutation, "--scenario=calls --fault=blackout");
        }
    }
}
