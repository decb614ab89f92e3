//! The `objects` import and the `http-handler` export, with the guest `gateway-direct`.

use std::net::TcpListener;

use serde_json::Value;
use shardloom_harness::http::call_path;

use super::{add, assert_problem, deploy_direct, deploy_gateway, read, wait_for_count, with_gateway};

/// An HTTP method, a path, the headers, and the expected status and part of the body.
type Case<'a> = (&'static str, String, &'a [(&'a str, &'a str)], u16, &'a str);

#[test]
fn import_and_inner_requests_get_the_same_answers() {
    with_gateway(1, &[], |cluster| {
        cluster.deploy("counter", "hidden", &["--callers=token"])?;
        cluster.deploy("counter", "guarded", &["--callers=token", "--host-only=add"])?;
        cluster.deploy("web-faulty", "web", &["--key-from=path:1"])?;
        let issuer = TcpListener::bind("127.0.0.1:0")?;
        cluster.deploy("counter", "jwt", &[&format!("--callers=jwt:https://{}", issuer.local_addr()?)])?;
        let grants = ["guarded", "web", "jwt", "site"].map(|name| format!("--grant=invoke:{name}"));
        let grants = grants.each_ref().map(String::as_str);
        let (long, bearer) = ("a".repeat(5_000), format!("Bearer {}", cluster.token()));
        let live = |method| call_path("live", "a", method);
        let cases: &[Case<'_>] = &[
            ("GET", live("get"), &[], 200, "0"),
            ("POST", live("who"), &[("x-inner-shardloom-from", "forged")], 200, "nobody"),
            ("POST", live("fail"), &[], 409, "conflict"),
            ("POST", live("add"), &[("x-inner-shardloom-subject", "root")], 403, "one shardloom-subject"),
            ("POST", live("add"), &[("x-user", "ada%0A")], 400, "control"),
            ("POST", live("add"), &[("x-user", "%20ada")], 400, "spaces"),
            ("POST", live("add"), &[("x-user", &long)], 400, "512 bytes"),
            ("POST", live("add"), &[("x-inner-upgrade", "websocket")], 400, "cannot open a WebSocket"),
            ("POST", live("add"), &[("x-inner-shardloom-timeout-ms", "0")], 400, "positive integer"),
            ("POST", call_path("live", &long, "add"), &[], 414, "key_bytes_max"),
            ("POST", call_path("hidden", "a", "add"), &[], 403, "invoke:hidden"),
            ("GET", call_path("hidden", "a", "get"), &[], 403, "invoke:hidden"),
            ("POST", call_path("hidden", "a", "add"), &[("x-inner-authorization", &bearer)], 403, "invoke:"),
            ("POST", call_path("guarded", "a", "add"), &[], 403, "internal"),
            ("GET", call_path("guarded", "a", "add"), &[], 403, "internal"),
            ("POST", call_path("jwt", "a", "add"), &[], 403, "JWT"),
            ("POST", call_path("site", "a", "add"), &[], 400, "no objects"),
            ("POST", call_path("web", "a", "add"), &[], 400, "HTTP component"),
            ("POST", call_path("absent", "a", "add"), &[], 404, "unknown-workload"),
        ];
        let mut answers = [Vec::new(), Vec::new()];
        for (deploy, answers) in [deploy_gateway, deploy_direct].into_iter().zip(&mut answers) {
            deploy(cluster, &grants)?;
            for (index, (method, path, headers, status, text)) in cases.iter().enumerate() {
                let request = cluster.request(0, method, &format!("/w/site{path}"));
                let reply =
                    headers.iter().fold(request, |request, (name, value)| request.header(name, value));
                let reply = reply.send()?;
                assert!(reply.status == *status && reply.text().contains(text), "{index}: {}", reply.text());
                answers.push(reply.text());
            }
        }
        assert_eq!(answers[0], answers[1]);
        assert_eq!(read(cluster, "a")?.text(), "0");

        let send =
            |user| add(cluster, 0, "b").header("x-inner-idempotency-key", "k").header("x-user", user).send();
        assert_eq!([send("ada")?.text(), send("ada")?.text()], ["1", "1"]);
        assert_eq!(send("bob")?.code(), "key-reused");
        Ok(())
    });
}

#[test]
fn only_a_gateway_can_use_the_import() {
    with_gateway(1, &[], |cluster| {
        deploy_direct(cluster, &[])?;
        let path = call_path("hidden", "a", "add");
        cluster.deploy("gateway-direct", "hidden", &["--key-from=path:1"])?;
        let refused = cluster.request(0, "POST", &format!("/w/hidden{path}")).send()?;
        assert_problem(&refused, 403, "no", "only a gateway can call objects");
        // The problem has the form of the node's own.
        let mut model: Value = cluster
            .request(0, "POST", "/w/site/v1/call/live/a")
            .header("x-inner-shardloom-subject", "")
            .send()?
            .json()?;
        let refused: Value = refused.json()?;
        model["detail"] = refused["detail"].clone();
        assert_eq!(refused, model);
        Ok(())
    });
}

#[test]
fn calls_can_fan_out_be_cancelled_and_follow_the_response() {
    with_gateway(1, &[], |cluster| {
        deploy_direct(cluster, &["--reuse"])?;
        let send = |action| add(cluster, 0, action).header("x-then", action).send();
        send("fan-out")?.ensure_ok()?;
        assert_eq!(read(cluster, "fan-out")?.text(), "201");
        assert_eq!(send("cancel")?.text(), "1");
        assert_eq!(send("later")?.text(), "1");
        wait_for_count(cluster, "later", 2)?;
        assert_eq!(read(cluster, "cancel")?.text(), "1");
        assert_problem(&send("trap")?, 500, "unknown", "trapped");
        deploy_direct(cluster, &["--timeout=2s"])?;
        assert_problem(&add(cluster, 0, "a").header("x-then", "hang").send()?, 504, "unknown", "--timeout");
        Ok(())
    });
}

#[test]
fn records_follow_the_rules_of_wasi_http() {
    with_gateway(1, &[], |cluster| {
        deploy_direct(cluster, &["--reuse"])?;
        cluster.deploy("gateway-direct", "keyed", &["--key-from=path:1", "--reuse"])?;
        for name in ["site", "keyed"] {
            let request =
                |method| cluster.request(0, method, &format!("/w/{name}/a?b")).header("host", "shop.example");
            let seen = request("POST").header("http2-settings", "x").body("abc").send()?.ensure_ok()?.text();
            assert!(seen.starts_with("POST http://shop.example/a?b with 3 bytes\n"), "{seen}");
            assert!(
                seen.matches("\nhost: shop.example\n").count() == 1 && !seen.contains("http2-"),
                "{seen}"
            );
            let large = request("POST").body(vec![b'x'; (1 << 20) + 1]).send()?.ensure_ok()?;
            assert_eq!([large.header("x-export"), large.header("x-host")], ["wasi", "shop.example"]);

            let with_header = |method, name: &str, value: &str| {
                request(method).header("x-name", name).header("x-value", value).send()
            };
            assert_eq!(with_header("GET", "X-Mixed", "a")?.header("x-mixed"), "a");
            for dropped in ["Transfer-Encoding", "Upgrade", "Host", "Shardloom-Node-Http", "Clear-Site-Data"]
            {
                assert_ne!(
                    with_header("GET", dropped, "a")?.ensure_ok()?.header(&dropped.to_lowercase()),
                    "a"
                );
            }
            let stale = with_header("GET", "content-length", "1")?;
            assert_eq!(stale.header("content-length"), stale.body.len().to_string());
            assert!(stale.body.len() > 1);
            assert_eq!(with_header("HEAD", "content-length", "7")?.header("content-length"), "7");
            for (name, value) in [("trailer:grpc-status", "0"), ("a%20b", "c"), ("a", "b%0D%0Ac:%20d")] {
                assert_eq!(with_header("GET", name, value)?.code(), "no-response", "{name}");
            }
            assert_eq!(with_header("GET", "a", &"b".repeat(17_000))?.code(), "guest-limit");
            for status in ["0", "101", "1000"] {
                assert_eq!(
                    request("GET").header("x-status", status).send()?.code(),
                    "no-response",
                    "{status}"
                );
            }
        }
        Ok(())
    });
}
