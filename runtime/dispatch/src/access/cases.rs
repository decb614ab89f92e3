//! Runs the authorization cases in `cases.md` as tests.

use shardloom_control::Labels;
use shardloom_protocol::credentials::VerifiedClaims;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::{HttpSpec, WorkloadSpec};

use super::*;

const CASES: &str = include_str!("cases.md");
/// Token digests. Each role's token uses the role's index, and this digest belongs to no token.
const REVOKED: Digest = Digest([9; 32]);
const TEAM: Digest = Digest([8; 32]);

fn tokens() -> AccessTokens {
    let mut tokens = AccessTokens::default();
    for (index, role) in TokenRole::ALL.into_iter().enumerate() {
        tokens.create(role.name().into(), role, Digest([index as u8; 32]), 1).unwrap();
    }
    tokens.create("team".into(), TokenRole::Deployer, TEAM, 1).unwrap();
    let workloads = ["seats", "preview-*"].map(|text| text.parse().unwrap()).into();
    tokens.set_limits([("team".to_owned(), TokenLimits { workloads, ends_at_unix_ms: None })].into());
    tokens
}

fn identity(principal: &str) -> Identity {
    let issued_identity = |subject: Option<&str>, scope: &str| {
        let (issuer, audience) = scope.split_once(", for ").unwrap();
        let (issuer, audience) = (format!("https://{issuer}"), audience.to_owned());
        Credentials::Issued(VerifiedClaims { issuer, audience, subject: subject.map(str::to_owned) })
    };
    let credentials = match principal {
        "a node" => return Identity::Node(NodeId(7)),
        "nobody" => Credentials::Nothing,
        "a local client" => Credentials::Local(None),
        "a local client with a revoked token" => Credentials::Local(Some(REVOKED)),
        "a revoked token" => Credentials::Token(REVOKED),
        "the token team" => Credentials::Token(TEAM),
        _ => match (principal.strip_prefix("the token "), principal.split_once(" of ")) {
            (Some(role), _) => {
                let scope = TokenRole::ALL.iter().position(|known| known.name() == role).unwrap();
                Credentials::Token(Digest([scope as u8; 32]))
            }
            (None, Some(("somebody without a name", scope))) => issued_identity(None, scope),
            (None, Some((name, scope))) => issued_identity(Some(name), scope),
            (None, None) => panic!("{principal}?"),
        },
    };
    Identity::Client(credentials)
}

fn workload(callers: &str) -> Arc<Workload> {
    let mut spec = spec();
    spec.callers = callers.parse().unwrap();
    named("w", spec)
}

/// Returns a workload with a host-only method or path.
fn host_only_workload(name: &str) -> Arc<Workload> {
    let mut spec = spec();
    let host_only = match name {
        "seats" => "release",
        "rooms" => {
            let key_from = "path:2".parse().unwrap();
            spec.http = Some(HttpSpec { key_from, reuse: Default::default(), bodies: Default::default() });
            "/rooms/*/release"
        }
        _ => panic!("{name}?"),
    };
    spec.host_only.insert(host_only.to_owned());
    named(name, spec)
}

fn spec() -> WorkloadSpec {
    WorkloadSpec::new(Digest([1; 32]))
}

fn named(name: &str, spec: WorkloadSpec) -> Arc<Workload> {
    Arc::new(Workload {
        name: name.into(),
        version: 1,
        activation: 1,
        spec,
        canary: None,
        deployed_index: 1,
        active_since_index: 1,
        retained: Vec::new(),
        secrets: Arc::default(),
    })
}

/// Checks whether a deploy may use these flags.
fn check_deploy_flags(authorization: &AuthorizedAction, flags: &str) -> Result<(), AccessError> {
    let (flags, has_current) =
        flags.strip_suffix(", which the current version has").map_or((flags, false), |flags| (flags, true));
    let (mut requested_spec, mut labels) = (spec(), Labels::new());
    match flags.split_once(' ') {
        None => {}
        Some(("--grant", grant)) => requested_spec.grants.push(grant.parse().unwrap()),
        Some(("--host", host)) => drop(requested_spec.hosts.insert(host.parse().unwrap())),
        Some(("--require-label", label)) => {
            let (key, value) = label.split_once('=').unwrap();
            labels.insert(key.into(), value.into());
        }
        Some(_) => panic!("{flags}?"),
    }
    let defaults = (spec(), Labels::new());
    let before = if has_current { (&requested_spec, &labels) } else { (&defaults.0, &defaults.1) };
    authorization.check_deploy_options(Some(before), (&requested_spec, &labels))
}

fn evaluate(principal: &str, wants: &str) -> String {
    let (identity, tokens) = (identity(principal), tokens());
    let run = |callers, trigger| {
        check_access(&identity, RunRequest::new(workload(callers), trigger, "get"), &tokens)
            .map(|access_result| access_result.caller())
    };
    let part = |trigger, part: &str| {
        let (called, name) = part.split_once(" of ").unwrap();
        check_access(&identity, RunRequest::new(host_only_workload(name), trigger, called), &tokens)
            .map(|access_result| access_result.caller())
    };
    let check_action = |check_action| {
        check_access(&identity, check_action, &tokens)
            .map(|access_result| Some(access_result.author().to_string()))
    };
    let decision = match wants {
        "to call a workload for everybody" => run("open", Trigger::Client),
        "to call a workload for tokens" => run("token", Trigger::Client),
        "to call a workload for local clients" => run("local", Trigger::Client),
        "to call seats, which is for named tokens" => {
            let version = named("seats", WorkloadSpec { callers: AuthMode::NamedToken, ..spec() });
            check_access(&identity, RunRequest::new(version, Trigger::Client, "get"), &tokens)
                .map(|run| run.caller())
        }
        "to call a workload for login.example" => run("jwt:https://login.example#shop", Trigger::Client),
        "to ask as a browser what a workload for tokens takes" => run("token", Trigger::Preflight),
        "to carry out what a workload for tokens keeps" => run("token", Trigger::Stored),
        "to deliver messages to a workload for tokens" => run("token", Trigger::Delivered),
        "to change rows of a workload for tokens by hand" => run("token", Trigger::Manual),
        "to read the cluster" => {
            check_action(ClusterAction::Operation(TokenRole::Reader, OperationTarget::Cluster))
        }
        "to deploy" => {
            check_action(ClusterAction::Operation(TokenRole::Deployer, OperationTarget::Workload("w".into())))
        }
        "to upload a component" => {
            check_action(ClusterAction::Operation(TokenRole::Deployer, OperationTarget::Shared))
        }
        "to administer" => check_action(ClusterAction::Operation(TokenRole::Admin, OperationTarget::Cluster)),
        "to administer seats" => check_action(ClusterAction::Operation(
            TokenRole::Admin,
            OperationTarget::Workload("seats".into()),
        )),
        "to revoke a token whose time is over" => check_action(ClusterAction::ExpireToken),
        "to expire a backup" => check_action(ClusterAction::ExpireOperation),
        "to note weights" => check_action(ClusterAction::RecordWeights),
        "to make a token that was asked for on its disk" => check_action(ClusterAction::CreateRescueToken),
        "to hear what has become of its message to seats" => part(Trigger::MessageStatus, "release of seats"),
        _ if wants.starts_with("to deploy ") => {
            let (name, flags) = wants["to deploy ".len()..]
                .split_once(" with ")
                .unwrap_or((&wants["to deploy ".len()..], ""));
            let access_result = check_access(
                &identity,
                ClusterAction::Operation(TokenRole::Deployer, OperationTarget::Workload(name.into())),
                &tokens,
            );
            access_result.and_then(|access_result| {
                check_deploy_flags(&access_result, flags)
                    .map(|()| flags.is_empty().then(|| access_result.author().to_string()))
            })
        }
        _ => {
            let triggers = [
                ("to call ", Trigger::Client),
                ("to ask as a browser what ", Trigger::Preflight),
                ("to fire a timer for ", Trigger::Stored),
                ("to deliver a message for ", Trigger::Delivered),
                ("to carry out what a client has left for ", Trigger::ClientMessage),
            ];
            let trigger_match =
                triggers.iter().find_map(|(prefix, trigger)| Some((trigger, wants.strip_prefix(prefix)?)));
            let (trigger, called) = trigger_match.unwrap_or_else(|| panic!("{wants}?"));
            part(*trigger, called.trim_end_matches(" takes"))
        }
    };
    match decision {
        Ok(None) => "yes".into(),
        Ok(Some(name)) => format!("yes, as {name}"),
        Err(refusal) => format!("no: {}", refusal.code().status()),
    }
}

#[test]
fn decisions_match_case_table() {
    let rows = CASES.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    let rows: Vec<Vec<&str>> = rows.skip(1).map(|row| row.split(" | ").collect()).collect();
    assert!(rows.len() > 30, "{}", rows.len());
    for row in rows {
        assert_eq!(evaluate(row[0], row[1]), row[2], "{} wants {}", row[0], row[1]);
    }
}
