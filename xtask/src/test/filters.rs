//! The nextest filters of CI and the release check. [`super::names`] checks the names in them.

use super::guarantees;

pub const H2SPEC: &str = "test(=http2_suite::passes_h2spec)";
pub const AUTOBAHN: &str = "test(=websocket_suite::passes_autobahn)";
pub const PACKAGES: &str = "binary_id(xtask-tools::it)";
pub const UPGRADE: &str = "test(=upgrades::stored_state::survives_rolling_upgrade) \
    | test(=upgrades::mixed_builds_deliver_exactly_once)";

/// The tests that read pages of the manual, except for [`PROXIES`].
pub const MANUAL: &str = "package(shardloom-tidy) \
    | test(=commands::reference::cli_reference_is_up_to_date) \
    | test(=commands::tests::guide_lists_every_command) \
    | test(=monitoring::referenced_metrics_exist) \
    | binary(processes) & (test(/^manual::/) | test(=placement_projects::guides_show_template_sources))";

/// These tests take minutes, and read only one page.
pub const PROXIES: &str = "binary(processes) & test(/^proxies::/)";

/// The tests that CI adds to the default profile, besides those of [`guarantees`]. The excluded tests
/// take minutes, and only `--all` installs the Python compiler before the Rust tests.
const CI_ADDITIONS: &str = "package(xtask) | package(shardloom-compatibility) \
    - test(/^migration::survives_/) - test(=rebuilt_workflows::python)";

pub fn ci() -> String {
    let guarantees = guarantees::TESTS.iter().map(|name| format!(" | test(={name})"));
    format!("default() | ({CI_ADDITIONS}){}", String::from_iter(guarantees))
}

pub(super) fn all() -> Vec<String> {
    [H2SPEC, AUTOBAHN, PACKAGES, UPGRADE, MANUAL, PROXIES, &ci()].map(str::to_owned).into()
}
