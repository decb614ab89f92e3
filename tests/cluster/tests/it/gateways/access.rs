//! Identity, grants and origins.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use shardloom_harness::http::call_path;
use shardloom_harness::live::socket::Socket;

use super::{add, assert_fails, assert_problem, deploy_gateway, open_socket, path, read, with_gateway};
use crate::sockets::next_message;

#[test]
fn only_granted_calls_reach_objects() {
    with_gateway(1, &[], |cluster| {
        cluster.deploy(
            "web-faulty",
            "web",
            &["--key-from=path:1", "--callers=token", "--host-only=/count"],
        )?;
        let issuer = TcpListener::bind("127.0.0.1:0")?;
        cluster.deploy("counter", "jwt", &[&format!("--callers=jwt:https://{}", issuer.local_addr()?)])?;
        let get = |path: &str| cluster.request(0, "GET", &format!("/w/site{path}"));
        assert_problem(&get("/w/web/seen").token(cluster.token()).send()?, 403, "no", "invoke:web");
        for mode in ["--reuse", "--stream"] {
            deploy_gateway(
                cluster,
                &[mode, "--grant=invoke:web", "--grant=invoke:jwt", "--grant=invoke:site"],
            )?;
            let seen = get("/w/web/seen").header("x-user", "Zo%C3%AB").send()?.ensure_ok()?.text();
            assert!(seen.contains("gateway:site/Zoë"), "{seen}");
            let seen = get("/w/web/seen").header("shardloom-subject", "ada").send()?.ensure_ok()?.text();
            assert!(!seen.contains("shardloom-caller"), "{seen}");
            assert_problem(&get("/w/web/seen").header("x-user", "ada%0A").send()?, 400, "no", "control");
            assert_problem(&get("/w/web/count").send()?, 403, "no", "internal");
            assert_problem(&get("/v1/call/jwt/a?method=get").send()?, 403, "no", "JWT");
            assert_problem(&get("/w/site/w/web/seen").send()?, 403, "no", "another gateway");
            assert_problem(&get("/v1/status").send()?, 404, "no", "a gateway can use only");
            assert_eq!(get("/v1/call/live/a?method=get").send()?.text(), "0");
        }
        assert_problem(&cluster.request(0, "POST", "/v1/send/site/a").send()?, 400, "no", "no objects");
        Ok(())
    });
}

#[test]
fn clients_and_outside_hosts_cannot_act_as_the_gateway() {
    with_gateway(1, &["http.loopback_grants=true"], |cluster| {
        let direct = cluster.request(0, "POST", &call_path("live", "a", "add"));
        assert_eq!(
            direct.header("host", "shardloom.internal").header("shardloom-subject", "ada").send()?.status,
            401
        );
        let proxied =
            add(cluster, 0, "a").header("x-host", "shardloom.internal").header("shardloom-subject", "ada");
        assert_problem(&proxied.send()?, 403, "no", "must set one shardloom-subject");
        assert_eq!(read(cluster, "a")?.text(), "0");
        for key in ["..", "../../counter/a", "a?method=ban", "a#b", "%2F"] {
            add(cluster, 0, key).send()?.ensure_ok()?;
            assert_eq!(read(cluster, key)?.text(), "1", "{key}");
        }

        let listener = TcpListener::bind("127.0.0.1:0")?;
        let outside = listener.local_addr()?.to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            let forward = "shardloom-forward: /v1/call/live/a?method=view\r\nshardloom-subject: ada";
            write!(stream, "HTTP/1.1 200 OK\r\n{forward}\r\ncontent-length: 7\r\n\r\noutside").unwrap();
        });
        deploy_gateway(cluster, &[&format!("--grant=http:{outside}")])?;
        let feed = cluster.request(0, "GET", "/w/site/").header("accept", "text/event-stream");
        assert_eq!(feed.header("x-host", &outside).send()?.text(), "outside");
        Ok(())
    });
}

#[test]
fn subjects_never_share_a_reply() {
    with_gateway(1, &[], |cluster| {
        for key in ["short", "6f9619ff-8b86-4011-b42d-00c04fc964ff"] {
            for (first, second) in [("ada", "bob"), ("", "ada"), ("ada", "")] {
                let room = format!("{key}-{first}-{second}");
                let send = |user| {
                    add(cluster, 0, &room).header("idempotency-key", key).header("x-user", user).send()
                };
                assert_eq!([send(first)?.text(), send(first)?.text()], ["1", "1"]);
                assert_eq!(send(second)?.code(), "key-reused", "{room}");
            }
        }
        let sent =
            cluster.request(0, "POST", "/w/site/v1/send/live/a?method=add").header("x-user", "ada").send()?;
        let status = format!("/w/site{}?wait_ms=10000", sent.header("location"));
        assert_eq!(cluster.request(0, "GET", &status).header("x-user", "ada").send()?.text(), "1");
        assert_eq!(cluster.request(0, "GET", &status).header("x-user", "bob").send()?.status, 404);
        Ok(())
    });
}

#[test]
fn cross_site_forms_and_sockets_are_rejected() {
    with_gateway(1, &[], |cluster| {
        deploy_gateway(cluster, &["--origin=https://partner.example"])?;
        let socket = |origin| {
            Socket::open_path(cluster.node(0).addresses.http, &path("a", "talk"), ("origin", origin))
        };
        for origin in ["https://other.example", "null"] {
            assert_problem(&add(cluster, 0, "a").header("origin", origin).send()?, 403, "no", "--origin");
            assert_fails(socket(origin), "403");
        }
        let own = cluster.url(0, "");
        for origin in ["https://partner.example", &own] {
            add(cluster, 0, "a").header("origin", origin).send()?.ensure_ok()?;
            socket(origin)?;
        }
        assert_eq!(add(cluster, 0, "a").send()?.text(), "3");

        deploy_gateway(cluster, &["--host=site.example"])?;
        assert_problem(&add(cluster, 0, "a").send()?, 404, "no", "site.example");
        let by_host =
            cluster.request(0, "POST", &call_path("live", "a", "add")).header("host", "site.example");
        assert_eq!(by_host.send()?.text(), "4");
        Ok(())
    });
}

#[test]
fn sockets_last_as_long_as_the_grant() {
    with_gateway(1, &[], |cluster| {
        let mut socket = open_socket(cluster, 0, &(path("a", "params") + "&admin=true"))?;
        socket.send("")?;
        assert!(!next_message(&mut socket)?.contains("admin"));
        for undeploys in [false, true] {
            deploy_gateway(cluster, &[])?;
            let mut socket = open_socket(cluster, 0, &path("a", "echo"))?;
            deploy_gateway(cluster, &["--stream"])?;
            socket.send("still open")?;
            assert_eq!(next_message(&mut socket)?, "still open");
            match undeploys {
                true => drop(cluster.cli(&["undeploy", "site"])?),
                false => cluster.deploy("gateway", "site", &["--key-from=none"])?,
            }
            assert_fails(next_message(&mut socket), "may not call live");
        }
        Ok(())
    });
}
