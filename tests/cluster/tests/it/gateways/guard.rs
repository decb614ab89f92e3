//! The node's guard, and the tokens that reach a gateway's workloads.

use anyhow::ensure;
use shardloom_harness::http::call_path;

use super::{assert_problem, deploy_gateway, read, with_gateway};

#[test]
fn api_needs_force_to_break_an_application() {
    with_gateway(1, &[], |cluster| {
        let delete = |query: &str| cluster.admin(0, "DELETE", &format!("/v1/workloads/live?{query}")).send();
        for query in ["", "delete_state=true"] {
            let reply = delete(query)?;
            assert_problem(&reply, 409, "no", "live is in use by site");
            assert_eq!(reply.code(), "needs-force");
        }
        assert_problem(&delete("force=true&expect=2")?, 409, "no", "current version is now 1");
        read(cluster, "a")?;

        deploy_gateway(cluster, &["--host=site.example"])?;
        let roll_back =
            |query: &str| cluster.admin(0, "POST", &format!("/v1/workloads/site/rollback?{query}")).send();
        assert_problem(&roll_back("")?, 409, "no", "stop serving site.example");
        roll_back("force=true")?.ensure_ok()?;
        delete("force=true&expect=1")?.ensure_ok().map(drop)
    });
}

#[test]
fn second_cancellation_of_a_canary_spares_production() {
    with_gateway(1, &[], |cluster| {
        cluster.deploy("live", "live", &["--callers=token", "--config=release=2"])?;
        cluster.deploy("live", "live", &["--callers=token", "--config=release=3", "--canary=50%"])?;
        let post =
            |action: &str| cluster.admin(0, "POST", &format!("/v1/workloads/live/{action}?expect=3")).send();
        post("rollback")?.ensure_ok()?;
        for action in ["rollback", "promote"] {
            assert_problem(&post(action)?, 409, "no", "current version is now 2");
        }
        Ok(())
    });
}

#[test]
fn only_named_tokens_bypass_a_gateway() {
    with_gateway(1, &[], |cluster| {
        let create = |name, flags: &[&str]| {
            cluster.cli(&[&["token", "create", "--role=caller", "--name", name], flags].concat())
        };
        let (any, named) = (create("any", &[])?, create("named", &["--workload=live"])?);
        let call = |token: &str| {
            cluster.request(0, "POST", &call_path("live", "a", "get")).token(token.trim()).send()
        };
        for is_deployed in [true, false] {
            assert_problem(&call(&any)?, 403, "no", "--workload live");
            call(&named)?.ensure_ok()?;
            read(cluster, "a")?;
            if is_deployed {
                cluster.cli(&["undeploy", "site"])?;
            }
        }
        cluster.deploy("live", "live", &["--callers=token"])?;
        ensure!(call(&any)?.status == 200);
        Ok(())
    });
}
