//! Runs the same components in three environments, with random links, and lets them address random names in
//! every way that code can. A table of each workload's names predicts all replies, and all rows at the end.
//!
//! `SHARDLOOM_RUNS=20` runs that many seeds, starting at `SHARDLOOM_SEED`.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::endpoint::encode_segment;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::{Reply, call_path};
use shardloom_harness::live::socket::Socket;
use shardloom_harness::random::Random;

use super::{deploy_class, set_secret, with_nodes};
use crate::sockets::next_message;

pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const NODES: usize = 2;
const STEPS: usize = 450;
const KEYS: [&str; 3] = ["a", "b", "c"];

/// `tracker-staging` is a copy that predates environments. Staging has no `billing` of its own.
const CLASSES: [&str; 8] = [
    "tracker",
    "tracker-search",
    "tracker-staging",
    "billing",
    "tracker@staging",
    "tracker-search@staging",
    "tracker@pr-7",
    "tracker-search@pr-7",
];
/// Gateways that use the HTTP form.
const HTTP_GATEWAYS: [&str; 3] = ["site", "site@staging", "site@pr-7"];
/// Gateways that use the `objects` import.
const DIRECT_GATEWAYS: [&str; 2] = ["direct", "direct@staging"];
const OTHER_NAMES: [&str; 13] = [
    "search",
    "partner",
    "search@staging",
    "billing@default",
    "tracker@default",
    "tracker@",
    "@staging",
    "tracker@staging@staging",
    "tracker%40staging",
    "tracker:1",
    "../tracker",
    "TRACKER",
    ".admin",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    Message,
    Query,
    HttpCall,
    HttpQuery,
    HttpMessage,
    Socket,
    KeyListing,
    DirectCall,
    DirectQuery,
}

const ROUTES: [(Route, &[&str]); 9] = [
    (Route::Message, &CLASSES),
    (Route::Query, &CLASSES),
    (Route::HttpCall, &HTTP_GATEWAYS),
    (Route::HttpQuery, &HTTP_GATEWAYS),
    (Route::HttpMessage, &HTTP_GATEWAYS),
    (Route::Socket, &HTTP_GATEWAYS),
    (Route::KeyListing, &HTTP_GATEWAYS),
    (Route::DirectCall, &DIRECT_GATEWAYS),
    (Route::DirectQuery, &DIRECT_GATEWAYS),
];

/// Returns a workload's short name and its environment.
fn split(full_name: &str) -> (&str, &str) {
    full_name.split_once('@').unwrap_or((full_name, "default"))
}

fn explicit(full_name: &str) -> String {
    let (name, environment) = split(full_name);
    format!("{name}@{environment}")
}

#[test]
fn only_links_cross_environments() {
    let number =
        |name, default| env::var(name).map_or(default, |text| text.parse().expect("the value is a number"));
    let first = number("SHARDLOOM_SEED", 0);
    for seed in first..first + number("SHARDLOOM_RUNS", 1) {
        with_nodes(NODES, |cluster| run(cluster, seed).with_context(|| format!("SHARDLOOM_SEED={seed}")));
    }
}

fn run(cluster: &Cluster, seed: u64) -> Result<()> {
    cluster.wait_for_format_level()?;
    let mut model = Model {
        cluster,
        random: Random::new(seed, 0),
        names: BTreeMap::new(),
        with_secret: BTreeSet::new(),
        rows: BTreeMap::new(),
    };
    for workload in [&CLASSES[..], &HTTP_GATEWAYS, &DIRECT_GATEWAYS].concat() {
        model.deploy(workload)?;
    }
    let mut outcomes = BTreeSet::new();
    for id in 0..STEPS {
        let (route, sources) = ROUTES[id % ROUTES.len()];
        let source = *model.random.pick(sources);
        let name = model.pick_name(source);
        model
            .step(id, route, source, name)
            .with_context(|| format!("{route:?} from {source} to {name:?}"))?;
        let crosses = model.names[source].get(name).map(|target| split(target).1 != split(source).1);
        outcomes.insert((route, crosses));
    }
    ensure!(outcomes.len() == 3 * ROUTES.len(), "a route was never refused, local or linked: {outcomes:?}");
    cluster.wait("all messages", WAIT_TIMEOUT, |_| model.check_rows())
}

struct Model<'a> {
    cluster: &'a Cluster,
    random: Random,
    /// For each workload, the class behind each name that its code can use. It has a grant for all of them.
    names: BTreeMap<&'static str, BTreeMap<&'static str, &'static str>>,
    with_secret: BTreeSet<&'static str>,
    /// The lines that each class and key must store.
    rows: BTreeMap<(&'static str, &'static str), Vec<String>>,
}

impl Model<'_> {
    fn choose_links(&mut self, workload: &'static str) -> BTreeMap<&'static str, &'static str> {
        let (own_name, environment) = split(workload);
        let mut links = BTreeMap::new();
        if ["tracker-staging", "billing"].contains(&workload) {
            return links;
        }
        let search = CLASSES.into_iter().find(|class| split(class) == ("tracker-search", environment));
        links.extend(search.map(|search| ("search", search)));
        if environment == "staging" {
            // With this grant, a name that fell through to production would also pass the access check.
            links.insert("partner", "billing");
        }
        let foreign = Vec::from_iter(CLASSES.into_iter().filter(|class| split(class).1 != environment));
        for (name, percent) in [("partner", 100), ("billing", 20), ("tracker", 30)] {
            let target = *self.random.pick(&foreign);
            if self.random.percent(percent) && name != own_name && links.values().all(|old| *old != target) {
                links.entry(name).or_insert(target);
            }
        }
        links
    }

    fn deploy(&mut self, workload: &'static str) -> Result<()> {
        let mut names = self.choose_links(workload);
        let mut flags = Vec::from_iter(names.iter().map(|(name, target)| format!("--link={name}={target}")));
        for sibling in CLASSES.into_iter().filter(|class| split(class).1 == split(workload).1) {
            if names.values().all(|target| *target != sibling) {
                names.entry(split(sibling).0).or_insert(sibling);
            }
        }
        let kinds: &[&str] = if CLASSES.contains(&workload) { &["call", "ask"] } else { &["invoke"] };
        for kind in kinds {
            flags.extend(names.values().map(|target| format!("--grant={kind}:{target}")));
        }
        self.names.insert(workload, names);
        if self.random.percent(60) {
            self.with_secret.insert(workload);
            set_secret(self.cluster, workload, &format!("secret-of-{workload}"))?;
        }
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        if CLASSES.contains(&workload) {
            deploy_class(self.cluster, workload, &flags)?;
            // This key identifies the class in a listing.
            let marker = call_path(workload, &format!("marker-{workload}"), "visit");
            return self.cluster.request(0, "POST", &marker).send()?.ensure_ok().map(drop);
        }
        let guest = if HTTP_GATEWAYS.contains(&workload) { "gateway" } else { "gateway-direct" };
        self.cluster.deploy(guest, workload, &[&["--key-from=none"], &flags[..]].concat())
    }

    fn pick_name(&mut self, source: &str) -> &'static str {
        let candidates = match self.random.below(5) {
            0 => OTHER_NAMES.to_vec(),
            1 | 2 => CLASSES.to_vec(),
            _ => Vec::from_iter(self.names[source].keys().copied()),
        };
        candidates[self.random.below(candidates.len())]
    }

    /// Returns the name under which the code of `viewer` sees a class.
    fn seen_name(&self, viewer: &str, class: &str) -> String {
        let name = self.names[viewer].iter().find(|(_, target)| **target == class);
        name.map_or_else(|| explicit(class), |(name, _)| (*name).to_owned())
    }

    fn origin(&self, route: Route, source: &str, target: &str) -> String {
        match route {
            Route::Message => format!("message {} a", self.seen_name(target, source)),
            Route::Query => format!("question {} a", self.seen_name(target, source)),
            _ if split(source).1 == split(target).1 => format!("gateway:{}/ada", split(source).0),
            _ => format!("gateway:{}/ada", explicit(source)),
        }
    }

    fn step(&mut self, id: usize, route: Route, source: &str, name: &str) -> Result<()> {
        let key = *self.random.pick(&KEYS);
        let reply = self.send(id, route, source, name, key)?;
        let Some(&target) = self.names[source].get(name) else {
            ensure!(reply.is_none(), "the name was not refused: {reply:?}");
            return Ok(());
        };
        let origin = self.origin(route, source, target);
        let secret =
            if self.with_secret.contains(target) { format!("secret-of-{target}") } else { "-".to_owned() };
        let expected = match route {
            Route::Message => String::new(),
            Route::KeyListing => format!(r#"{{"keys":["marker-{target}"],"next":null}}"#),
            _ => format!("{target} {secret} {} {origin}", self.seen_name(target, target)),
        };
        ensure!(reply.as_ref() == Some(&expected), "got {reply:?} instead of {expected:?}");
        if matches!(route, Route::Message | Route::HttpCall | Route::HttpMessage | Route::DirectCall) {
            self.rows.entry((target, key)).or_default().push(format!("{id} {origin}"));
        }
        Ok(())
    }

    /// Makes the code of `source` address `name`. Returns the reply, or `None` if it was refused.
    fn send(
        &mut self,
        id: usize,
        route: Route,
        source: &str,
        name: &str,
        key: &str,
    ) -> Result<Option<String>> {
        let (cluster, node) = (self.cluster, self.random.below(NODES));
        let at = *self.random.pick(&["@", "%40"]);
        let request = |method, path: &str, body: String| {
            let path = path.replace('@', "%40").replace("%40", at);
            cluster
                .request(node, method, &path)
                .header("x-user", "ada")
                .timeout(WAIT_TIMEOUT)
                .body(body)
                .send()
        };
        let inner = |method| format!("/w/{source}{}", call_path(name, key, method));
        let reply = match route {
            Route::Message => request("POST", &call_path(source, "a", "send"), format!("{name} {key} {id}"))?,
            Route::Query => request("POST", &call_path(source, "a", "ask"), format!("{name} {key}"))?,
            Route::HttpCall | Route::DirectCall => request("POST", &inner("visit"), id.to_string())?,
            Route::HttpQuery | Route::DirectQuery => request("GET", &inner("who"), String::new())?,
            Route::HttpMessage => {
                let reply =
                    request("POST", &inner("visit").replace("/v1/call/", "/v1/send/"), id.to_string())?;
                match reply.status {
                    202 => {
                        let status = format!("/w/{source}{}?wait_ms=9000", reply.header("location"));
                        request("GET", &status, String::new())?.ensure_ok()?
                    }
                    _ => reply,
                }
            }
            Route::KeyListing => {
                let path = format!("/w/{source}/v1/keys/{}?prefix=marker-", encode_segment(name));
                request("GET", &path, String::new())?
            }
            Route::Socket => {
                return match Socket::open_path(
                    cluster.node(node).addresses.http,
                    &inner("who"),
                    ("x-user", "ada"),
                ) {
                    Ok(mut socket) => next_message(&mut socket).map(Some),
                    Err(error) if ["403", "404"].iter().any(|status| error.to_string().contains(status)) => {
                        Ok(None)
                    }
                    Err(error) => Err(error),
                };
            }
        };
        text_unless_refused(reply)
    }

    fn check_rows(&self) -> Result<()> {
        for (class, key) in CLASSES.into_iter().flat_map(|class| KEYS.map(|key| (class, key))) {
            let text =
                self.cluster.request(0, "POST", &call_path(class, key, "visits")).send()?.ensure_ok()?.text();
            let mut actual = Vec::from_iter(text.lines());
            let mut expected = self.rows.get(&(class, key)).cloned().unwrap_or_default();
            actual.sort_unstable();
            expected.sort_unstable();
            ensure!(actual == expected, "{key} of {class} has {actual:?} instead of {expected:?}");
        }
        Ok(())
    }
}

fn text_unless_refused(reply: Reply) -> Result<Option<String>> {
    let is_refused =
        matches!(reply.status, 403 | 404) || (reply.status == 422 && reply.text().contains("Refused"));
    if is_refused { Ok(None) } else { Ok(Some(reply.ensure_ok()?.text())) }
}
