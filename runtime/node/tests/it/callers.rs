//! Caller authentication, and call limits by key prefix.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use jsonwebtoken::jwk::{Jwk, JwkSet};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use shardloom_protocol::call::{Call, CallReply, GuestRequest};
use shardloom_protocol::credentials::{ClientCall, Credentials};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::access::create_token;
use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster, short_timeouts};
use crate::wait::until;

/// Deploys the guest that returns its caller's identity.
async fn deploy(client: &Client, admission: Value) -> Reply {
    let mut manifest = json!({ "component": client.upload(&guest("faulty")).await });
    manifest.as_object_mut().unwrap().extend(admission.as_object().unwrap().clone());
    client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await
}

async fn whoami(client: &Client, token: &str) -> Reply {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str()), ("shardloom-caller", "token:forged")];
    client.call_with("w", "k", "caller", &headers, b"").await
}

/// A local JWT issuer.
struct Issuer {
    address: String,
    key: EncodingKey,
}

impl Issuer {
    fn start() -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let key = fresh_key();
        let mut public = Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap();
        public.common.key_id = Some("k1".into());
        let keys = serde_json::to_string(&JwkSet { keys: vec![public] }).unwrap();
        let description = json!({ "issuer": address, "jwks_uri": format!("{address}/keys") }).to_string();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let mut lines = Vec::new();
                while lines.last().is_none_or(|line: &String| line != "\r\n") {
                    let mut line = String::new();
                    stream.read_line(&mut line).unwrap();
                    lines.push(line);
                }
                let body = match lines[0].split(' ').nth(1) {
                    Some("/.well-known/openid-configuration") => &description,
                    Some("/keys") => &keys,
                    other => panic!("unexpected path {other:?}"),
                };
                write!(stream.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                    .unwrap();
            }
        });
        Issuer { address, key }
    }

    fn token(&self, claims: Value) -> String {
        signed(&self.key, &self.claims(claims))
    }

    fn claims(&self, overrides: Value) -> Value {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        let mut claims = json!({ "iss": self.address, "aud": "w", "sub": "ada", "exp": now + 600 });
        claims.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        claims
    }
}

fn fresh_key() -> EncodingKey {
    let pair = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).unwrap();
    EncodingKey::from_ec_der(pair.as_ref())
}

fn signed(key: &EncodingKey, claims: &Value) -> String {
    let header = Header { kid: Some("k1".into()), ..Header::new(Algorithm::ES256) };
    encode(&header, claims, key).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_identity_cannot_be_forged() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let token = create_token(&client, "shop", "caller").await;
    assert_eq!(deploy(&client, json!({})).await.status, 200);
    for node in 0..2 {
        assert_eq!(whoami(&cluster.client(node), "nobody's").await.text(), "");
        assert_eq!(whoami(&cluster.client(node), &token).await.text(), "token:shop");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_callers_require_caller_token() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let token = create_token(&client, "shop", "caller").await;
    assert_eq!(deploy(&client, json!({ "callers": "token" })).await.status, 200);
    client.call("w", "k", "caller", b"").await.problem(401, "unauthenticated", "no");
    whoami(&client, "nobody's").await.problem(401, "unauthenticated", "no");
    assert_eq!(whoami(&cluster.client(1), &token).await.text(), "token:shop");
    let bearer = format!("Bearer {token}");
    let status = client.send("GET", "/v1/status", &[("authorization", &bearer)], b"").await;
    status.problem(403, "forbidden", "no");
    assert_eq!(client.admin("DELETE", "/v1/admin/access/shop", b"").await.status, 200);
    whoami(&client, &token).await.problem(401, "unauthenticated", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn jwt_claims_are_validated() {
    let (cluster, issuer) = (TestCluster::start(1).await, Issuer::start());
    let client = cluster.client(0);
    let callers = format!("jwt:{}", issuer.address);
    assert_eq!(deploy(&client, json!({ "callers": callers })).await.status, 200);
    assert_eq!(whoami(&client, &issuer.token(json!({}))).await.text(), "jwt:ada");
    assert_eq!(
        whoami(&client, &issuer.token(json!({ "aud": ["x", "w"], "sub": "bo" }))).await.text(),
        "jwt:bo"
    );

    let public = json!({ "alg": "none", "kid": "k1" }).to_string();
    let unsigned_token =
        format!("{}.{}.", base64url(&public), base64url(&issuer.claims(json!({})).to_string()));
    for (token, reason) in [
        (issuer.token(json!({ "exp": 1_000_000 })), "expired"),
        (issuer.token(json!({ "nbf": 4_000_000_000_u64 })), "not valid yet"),
        (issuer.token(json!({ "aud": "other" })), "audience is not \"w\""),
        (issuer.token(json!({ "aud": null })), "aud"),
        (issuer.token(json!({ "iss": "http://localhost:1" })), "not issued by"),
        (signed(&fresh_key(), &issuer.claims(json!({}))), "not signed by its issuer"),
        (unsigned_token, "not a JSON Web Token"),
        ("nonsense".to_owned(), "not a JSON Web Token"),
    ] {
        let problem = whoami(&client, &token).await.problem(401, "unauthenticated", "no");
        assert!(problem["detail"].as_str().unwrap().contains(reason), "{reason}: {problem}");
    }

    let callers = format!("jwt:{}#shop", issuer.address);
    assert_eq!(deploy(&client, json!({ "callers": callers })).await.status, 200);
    assert_eq!(whoami(&client, &issuer.token(json!({ "aud": "shop" }))).await.text(), "jwt:ada");
}

/// Makes a node lag: it accepts calls but receives no updates, like a node that has just started.
fn make_lagging(cluster: &TestCluster, node: usize) {
    cluster.set_lease_live(node, false);
    cluster.set_lagging(&[node]);
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_authenticates_despite_stale_entry_node() {
    let cluster = TestCluster::start_with(2, Default::default(), short_timeouts()).await;
    let (client, entry, key) = (cluster.client(1), cluster.client(0), key_owned_by(&cluster, 1));
    let old_token = create_token(&client, "old", "caller").await;
    assert_eq!(deploy(&client, json!({})).await.status, 200);
    let whoami = async |token: &str| {
        let bearer = format!("Bearer {token}");
        entry.call_with("w", &key, "caller", &[("authorization", bearer.as_str())], b"").await
    };
    assert_eq!(whoami(&old_token).await.text(), "token:old");
    make_lagging(&cluster, 0);
    let new_token = create_token(&client, "new", "caller").await;
    assert_eq!(client.admin("DELETE", "/v1/admin/access/old", b"").await.status, 200);
    assert_eq!(whoami(&new_token).await.text(), "token:new", "the entry node does not know this token");
    assert_eq!(whoami(&old_token).await.text(), "", "the entry node still considers this token valid");
    assert_eq!(deploy(&client, json!({ "callers": "token" })).await.status, 200);
    entry.call("w", &key, "caller", b"").await.problem(401, "unauthenticated", "no");
    whoami(&old_token).await.problem(401, "unauthenticated", "no");
    assert_eq!(whoami(&new_token).await.text(), "token:new");
}

#[tokio::test(flavor = "multi_thread")]
async fn jwt_rechecked_after_entry_node_catches_up() {
    let cluster = TestCluster::start_with(2, Default::default(), short_timeouts()).await;
    let issuer = Issuer::start();
    let client = cluster.client(1);
    let entry = cluster.client(0);
    let key = key_owned_by(&cluster, 1);
    assert_eq!(deploy(&client, json!({})).await.status, 200);
    make_lagging(&cluster, 0);
    let callers = format!("jwt:{}", issuer.address);
    assert_eq!(deploy(&client, json!({ "callers": callers })).await.status, 200);
    let bearer = format!("Bearer {}", issuer.token(json!({})));
    let forwarded = || cluster.server(0).metrics.calls_forwarded.get();
    assert_eq!(forwarded(), 0);
    let mut calls = JoinSet::new();
    calls.spawn(async move {
        entry.call_with("w", &key, "caller", &[("authorization", bearer.as_str())], b"").await
    });
    // The owner rejects the forwarded call, because the entry node did not verify its token against the
    // issuer's keys.
    until("the lagging node has forwarded the call", || forwarded() > 0).await;
    cluster.set_lagging(&[]);
    assert_eq!(calls.join_next().await.unwrap().unwrap().text(), "jwt:ada");
    assert!(forwarded() > 1, "the owner accepted the first attempt");
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_cannot_vouch_for_callers() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let token = create_token(&client, "shop", "caller").await;
    let manifest = json!({ "component": client.upload(&guest("counter")).await, "callers": "token" });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    let bearer = format!("Bearer {token}");
    let once = "0123456789abcdef0123456789abcdef";
    let headers = [("authorization", bearer.as_str()), ("idempotency-key", once)];
    assert_eq!(client.call_with("w", "k", "add", &headers, b"5").await.text(), "5");

    let removed_node = cluster.former_member().await;
    let headers = [("shardloom-caller", "token:shop"), ("idempotency-key", once)];
    let request = GuestRequest {
        key: "k".into(),
        method: "add".into(),
        headers: headers.map(|(name, value)| (name.into(), value.into())).into(),
        body: "5".into(),
        http: None,
    };
    let call = || Call {
        id: 1,
        workload: "w".into(),
        activation: 0,
        shard: shard_of_str("k", SHARDS),
        epoch: cluster.view(0).map.epoch(shard_of_str("k", SHARDS)),
        hops: 1,
        time_left_ms: 10_000,
        request: Arc::new(request.clone()),
        limit: None,
    };
    let anonymous: fn(Call) -> PeerRequest =
        |call| PeerRequest::ClientCall(Box::new(ClientCall { call, shown: Credentials::Nothing }));
    let vouched: fn(Call) -> PeerRequest = |call| {
        PeerRequest::ClientCall(Box::new(ClientCall { call, shown: Credentials::Token(Digest([1; 32])) }))
    };
    // A client with valid credentials must be able to retry on another node.
    for (wrap, expected) in [(vouched, "no-leader"), (anonymous, "unauthenticated")] {
        let deadline = Instant::now() + Duration::from_secs(60);
        let code = loop {
            let reply = cluster.server(0).handle_peer(removed_node, wrap(call()).encode().unwrap()).await;
            match PeerReply::decode(&reply).unwrap() {
                PeerReply::Call(CallReply::Failed { code, .. }) => break code,
                // The join and the removal can still change the shard's epoch.
                PeerReply::Call(CallReply::Moved { .. }) if Instant::now() < deadline => {
                    sleep(Duration::from_millis(10)).await;
                }
                other => panic!("unexpected reply: {other:?}"),
            }
        };
        assert_eq!(code, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subjectless_callers_do_not_share_replies() {
    let (cluster, issuer) = (TestCluster::start(1).await, Issuer::start());
    let client = cluster.client(0);
    let component = client.upload(&guest("counter")).await;
    let manifest = json!({ "component": component, "callers": format!("jwt:{}", issuer.address) });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    let mut replies = Vec::new();
    for subject in
        [json!({ "sub": null, "client_id": "till-1" }), json!({ "sub": "", "client_id": "till-2" })]
    {
        let bearer = format!("Bearer {}", issuer.token(subject));
        let headers = [("authorization", bearer.as_str()), ("idempotency-key", "order-1")];
        replies.push(client.call_with("w", "k", "add", &headers, b"5").await);
    }
    assert_eq!((replies[0].status, replies[0].text()), (200, "5"));
    assert_eq!(replies[1].json()["code"], "key-reused", "{:?}", replies[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn component_sees_only_verified_token() {
    let (cluster, issuer) = (TestCluster::start(1).await, Issuer::start());
    let client = cluster.client(0);
    let site = json!({
        "component": client.upload(&guest("web-faulty")).await,
        "http": { "key_from": "path:2" },
        "callers": format!("jwt:{}", issuer.address),
    });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", site.to_string().as_bytes()).await.status, 200);
    let [valid_bearer, forged_bearer] =
        [issuer.token(json!({})), signed(&fresh_key(), &issuer.claims(json!({})))]
            .map(|token| format!("Bearer {token}"));
    let both_headers = [("authorization", valid_bearer.as_str()), ("authorization", forged_bearer.as_str())];
    let reply = client.send("GET", "/w/w/seen", &both_headers, b"").await;
    assert!(reply.text().contains(&valid_bearer) && !reply.text().contains(&forged_bearer), "{reply:?}");
    let reversed_headers = [both_headers[1], both_headers[0]];
    client.send("GET", "/w/w/seen", &reversed_headers, b"").await.problem(401, "unauthenticated", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_issuer_rejects_all_callers() {
    let (cluster, issuer) = (TestCluster::start(1).await, Issuer::start());
    let client = cluster.client(0);
    // Nothing listens on this port.
    let closed_address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    assert_eq!(
        deploy(&client, json!({ "callers": format!("jwt:http://{closed_address}") })).await.status,
        200
    );
    whoami(&client, &issuer.token(json!({}))).await.problem(503, "issuer-unavailable", "no");
}

fn base64url(text: &str) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let chunk = |bytes: &[u8]| {
        let word =
            (0..3).fold(0, |word, index| word << 8 | u32::from(bytes.get(index).copied().unwrap_or(0)));
        let digits = (0..4).map(move |index| DIGITS[(word >> (18 - 6 * index) & 63) as usize] as char);
        digits.take(bytes.len() + 1).collect::<String>()
    };
    text.as_bytes().chunks(3).map(chunk).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_affects_only_matching_keys() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, json!({ "key_limits": ["*/=3/min"] })).await.status, 200);
    let call = |key: &'static str| client.call("w", key, "caller", b"");
    for _ in 0..3 {
        assert_eq!(call("a%2F1").await.status, 200);
    }
    let rejection = call("a%2F2").await;
    rejection.problem(429, "too-many-calls", "no");
    let wait: u64 = rejection.header("retry-after").parse().unwrap();
    assert!((1..=20).contains(&wait), "{wait}");
    assert_eq!(call("b%2F1").await.status, 200);
    assert_eq!(deploy(&client, json!({ "key_limits": ["*/=many"] })).await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn key_limit_is_exact_across_nodes() {
    let cluster = TestCluster::start(3).await;
    assert_eq!(deploy(&cluster.client(0), json!({ "key_limits": ["*=2/min"] })).await.status, 200);
    let key = key_owned_by(&cluster, 1);
    let mut statuses = Vec::new();
    for node in [0, 2, 1, 0] {
        let reply = cluster.client(node).call("w", &key, "caller", b"").await;
        if reply.status == 429 {
            assert!((1..=60).contains(&reply.header("retry-after").parse::<u64>().unwrap()));
        }
        statuses.push(reply.status);
    }
    assert_eq!(statuses, [200, 200, 429, 429]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrency_limit_is_cluster_wide() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, json!({ "key_limits": ["=1"] })).await.status, 200);
    // A call waiting on one node occupies the only slot, once the other nodes learn of it.
    cluster.hold(0, (0..SHARDS).map(ShardId));
    let (busy, slow) = (client.clone(), key_owned_by(&cluster, 0));
    let mut held_calls = JoinSet::new();
    held_calls.spawn(async move { busy.call("w", &slow, "caller", b"").await });
    let (other_client, other_key) = (cluster.client(1), key_owned_by(&cluster, 1));
    let await_rejection = async {
        while other_client.call("w", &other_key, "caller", b"").await.status != 429 {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(30), await_rejection)
        .await
        .expect("the other node receives the usage report");
    cluster.hold(0, []);
    assert_eq!(held_calls.join_next().await.unwrap().unwrap().status, 200);
    let next = other_client.call("w", &other_key, "caller", b"").await;
    assert_eq!(next.status, 200, "the slot is free on every node as soon as the call has ended");
}
