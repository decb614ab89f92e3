//! The address for people, by its name on the port for clients. Its own port is tried with a browser, in
//! `tests/page`.

use serde_json::json;

use crate::access::create;
use crate::client::Client;
use crate::guests::guest;
use crate::world::World;

const PEOPLE: (&str, &str) = ("host", "shardloom.localhost:7080");

async fn deploy(client: &Client, name: &str, component: &str, settings: serde_json::Value) -> u16 {
    let mut manifest = json!({ "component": client.upload(&guest(component)).await });
    manifest.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn browsers_are_led_to_the_page_and_balancers_are_not() {
    let world = World::start(1).await;
    let client = world.client(0);
    let port = world.address(0).port();
    for (path, accept) in [("/", "text/html,*/*;q=0.8"), ("/page/index.html", "text/html")] {
        let led = client.send("GET", path, &[("accept", accept)], b"").await;
        assert_eq!(
            (led.status, led.header("location")),
            (307, &*format!("http://shardloom.localhost:{port}{path}"))
        );
        assert_eq!(led.header("cache-control"), "no-store");
    }
    let asked = client.send("GET", "/", &[], b"").await;
    assert!(asked.status == 200 && asked.text().contains("shardloom.localhost"), "{asked:?}");
    assert!(asked.header("content-security-policy").contains("sandbox"));
    let by_proxy = client.send("GET", "/", &[("accept", "text/html"), ("x-forwarded-for", "::1")], b"").await;
    assert!(by_proxy.status == 200 && by_proxy.text().contains("--admin-url"), "{by_proxy:?}");
    // An old page in a browser's cache finds no scripts.
    client.send("GET", "/page/main.js", &[("accept", "*/*")], b"").await.problem(404, "unknown-route", "no");
    let page = client.send("GET", "/", &[PEOPLE], b"").await;
    assert!(page.status == 200 && page.text().contains("/page/main.js"), "{page:?}");
    assert_eq!(client.send("GET", "/page/main.js", &[PEOPLE], b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_workload_answers_people_but_by_calls_with_a_token_whose_replies_are_data() {
    let world = World::start(1).await;
    let client = world.client(0);
    assert_eq!(deploy(&client, "f", "faulty", json!({})).await, 200);
    let site = json!({ "http": { "key_from": "path:1" }, "hosts": ["pages.example"] });
    assert_eq!(deploy(&client, "site", "web-faulty", site).await, 200);
    for (path, status) in [("/w/site/seen", 404), ("/v1/call/f/k?method=caller", 401), ("/healthz", 401)] {
        assert_eq!(client.send("GET", path, &[PEOPLE], b"").await.status, status, "{path}");
    }
    let token = format!("Bearer {}", create(&client, "ada", "caller").await);
    let headers = [PEOPLE, ("authorization", token.as_str())];
    let called = client.send("POST", "/v1/call/f/k?method=caller", &headers, b"").await;
    assert_eq!((called.status, called.text()), (200, "token:ada"));
    assert_eq!(called.header("content-type"), "application/octet-stream");
    assert_eq!(called.header("content-security-policy"), "default-src 'none'; sandbox");
    assert!(!called.header("shardloom-node").is_empty());
    let own = json!({ "http": { "key_from": "path:1" }, "hosts": ["shardloom.localhost"] });
    assert_eq!(deploy(&client, "mine", "web-faulty", own).await, 409);
}
