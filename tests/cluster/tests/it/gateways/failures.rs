//! Failing handlers, overload and failing nodes.

use std::thread;
use std::time::Duration;

use anyhow::ensure;
use shardloom_harness::http::HttpClient;
use shardloom_harness::relay::Relay;

use super::{
    WAIT_TIMEOUT, add, assert_problem, deploy_gateway, open_socket, path, read, wait_for_count, with_gateway,
};
use crate::sockets::next_message;

#[test]
fn inner_call_commits_once_when_the_owner_dies() {
    with_gateway(3, &[], |cluster| {
        let (entry, owner) = (1, 2);
        let relay = Relay::install(cluster, owner)?;
        cluster.wait_until_settled(WAIT_TIMEOUT)?;
        let mut rooms = (0..).map(|number| format!("room-{number}"));
        let room = cluster.wait("a room on the owner", WAIT_TIMEOUT, |cluster| {
            let room = rooms.next().unwrap();
            ensure!(cluster.owner_of(&read(cluster, &room)?)? == owner);
            Ok(room)
        })?;
        let mut socket = open_socket(cluster, entry, &path(&room, "echo"))?;
        // The call commits with the third node, and its reply is lost.
        relay.drop_packets_to(cluster.node(entry).addresses.peer.ip());
        let url = cluster.url(entry, &path(&room, "add"));
        let call = thread::spawn(|| {
            HttpClient::new()
                .request("POST", url)
                .header("shardloom-timeout-ms", "50000")
                .timeout(WAIT_TIMEOUT)
                .send()
        });
        wait_for_count(cluster, &room, 1)?;
        cluster.kill(owner)?;
        relay.heal()?;
        assert_eq!(call.join().unwrap()?.text(), "1");
        socket.send("still open")?;
        while next_message(&mut socket)? != "still open" {}
        assert_eq!(read(cluster, &room)?.text(), "1");
        Ok(())
    });
}

#[test]
fn failure_after_an_inner_call_has_an_unknown_outcome() {
    with_gateway(1, &[], |cluster| {
        for mode in ["--reuse", "--stream"] {
            deploy_gateway(cluster, &[mode, "--timeout=2s"])?;
            for (action, status, detail) in [
                ("trap", 500, "trapped"),
                ("read-state", 500, "a gateway has no state"),
                ("hang", 504, "--timeout"),
            ] {
                assert_problem(
                    &add(cluster, 0, mode).header("x-then", action).send()?,
                    status,
                    "unknown",
                    detail,
                );
            }
            assert_eq!(add(cluster, 0, mode).send()?.text(), "4");
        }
        let log = cluster.cli(&["logs", "site"])?;
        assert!(log.contains("site error trap") && log.contains("POST /v1/call/live/"), "{log}");
        let details: serde_json::Value = cluster.admin(0, "GET", "/v1/workloads/site").send()?.json()?;
        let versions = details["versions"].as_array().unwrap();
        assert!(versions.iter().any(|version| version["calls"] == 4 && version["errors"] == 3), "{details}");
        Ok(())
    });
}

#[test]
fn stopping_node_finishes_and_isolated_node_stops_serving() {
    with_gateway(3, &[], |cluster| {
        let url = cluster.url(2, &path("a", "add"));
        let call = thread::spawn(|| HttpClient::new().request("POST", url).header("x-then", "repeat").send());
        cluster.wait("the first write", WAIT_TIMEOUT, |cluster| {
            ensure!(read(cluster, "a")?.text() != "0");
            Ok(())
        })?;
        cluster.terminate(2)?;
        assert_eq!(call.join().unwrap()?.text(), "2");

        // This request needs no other node.
        let probe = || cluster.request(0, "GET", "/w/site/").header("shardloom-timeout-ms", "500").send();
        let wait_for_code = |code| {
            cluster.wait(code, WAIT_TIMEOUT, |_| {
                ensure!(probe()?.code() == code);
                Ok(())
            })
        };
        wait_for_code("unknown-route")?;
        cluster.pause(1)?;
        wait_for_code("no-leader")?;
        assert_problem(&probe()?, 503, "no", "no lease");
        cluster.resume(1)?;
        wait_for_code("unknown-route")
    });
}

#[test]
fn disconnect_does_not_stop_a_request_between_writes() {
    with_gateway(1, &[], |cluster| {
        add(cluster, 0, "a").send()?.ensure_ok()?;
        assert!(
            add(cluster, 0, "a")
                .header("x-then", "repeat")
                .timeout(Duration::from_millis(900))
                .send()
                .is_err()
        );
        wait_for_count(cluster, "a", 3)
    });
}

#[test]
fn client_timeout_does_not_stop_a_request_between_writes() {
    with_gateway(1, &[], |cluster| {
        for (room, header, value) in [("a", "shardloom-timeout-ms", "900"), ("b", "grpc-timeout", "900m")] {
            add(cluster, 0, room).send()?.ensure_ok()?;
            let reply = add(cluster, 0, room).header("x-then", "repeat").header(header, value).send()?;
            assert_problem(&reply, 504, "unknown", "the gateway continues");
            wait_for_count(cluster, room, 3)?;
        }
        Ok(())
    });
}

#[test]
fn saturated_gateway_leaves_capacity_for_objects() {
    for (limit, value) in [
        ("limits.gateway_requests_max", 3),
        ("limits.instances_max", 6),
        ("limits.calls_in_flight_max", 6),
        ("limits.guests_memory_bytes_max", 8 << 20),
    ] {
        with_gateway(1, &[&format!("{limit}={value}")], |cluster| {
            deploy_gateway(cluster, &["--timeout=2m"])?;
            let mut socket = open_socket(cluster, 0, &path("b", "echo"))?;
            // The size of an instance depends on the compiler, so fill the gateway until it rejects a
            // request.
            for count in 1..100 {
                if add(cluster, 0, "probe").send()?.status != 200 {
                    assert!(count > 1, "{limit}");
                    break;
                }
                let url = cluster.url(0, &path("a", "add"));
                // The request ends with the node.
                thread::spawn(|| {
                    HttpClient::new()
                        .request("POST", url)
                        .header("x-then", "hang")
                        .timeout(WAIT_TIMEOUT)
                        .send()
                });
                wait_for_count(cluster, "a", count)?;
            }
            assert_problem(&add(cluster, 0, "a").send()?, 503, "no", limit);
            assert_eq!(read(cluster, "new")?.text(), "0");
            socket.send("served")?;
            assert_eq!(next_message(&mut socket)?, "served");
            Ok(())
        });
    }
}
