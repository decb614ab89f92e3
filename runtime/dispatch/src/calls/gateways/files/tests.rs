//! Tests of the responses for files, without a node.

use axum::http::HeaderName;
use bytes::Bytes;
use futures::FutureExt;
use http_body_util::BodyExt;
use proptest::prelude::*;
use shardloom_host::site::rules::{HeaderRule, HtmlHandling, RedirectRule};
use shardloom_host::site::{FileHints, SiteFile};

use super::*;

const NAVIGATE: (&str, &str) = ("sec-fetch-mode", "navigate");
const GZIP: (&str, &str) = ("accept-encoding", "br, gzip");
const HANDLINGS: [HtmlHandling; 4] = [
    HtmlHandling::AutoTrailingSlash,
    HtmlHandling::ForceTrailingSlash,
    HtmlHandling::DropTrailingSlash,
    HtmlHandling::None,
];

/// Creates a site in which each file holds its own name. Scripts are compressed and immutable.
fn table(names: &[&str], rules: Rules) -> FileTable {
    let files = names.iter().map(|&name| {
        let is_script = name.ends_with(".js");
        let hints = FileHints { gzip: is_script.then(|| "gzip".into()), is_immutable: is_script };
        let contents = Bytes::from(name.to_owned());
        (name.to_owned(), SiteFile { content_type: "text/plain".into(), contents, hints })
    });
    FileTable::new(Site { files: files.collect(), fallback: None, rules }).unwrap()
}

fn routed(names: &[&str], routing: Routing) -> FileTable {
    table(names, Rules { routing: Some(routing), ..Rules::default() })
}

fn send(
    table: &FileTable,
    method: Method,
    target: &str,
    headers: &[(&str, &str)],
) -> Option<Response<String>> {
    let parse = |&(name, value): &(&str, &str)| (HeaderName::try_from(name).unwrap(), value.parse().unwrap());
    let headers: HeaderMap = headers.iter().map(parse).collect();
    let response = table.serve(&FileRequest::new(&method, "shop.example:80", target, &headers), false)?;
    Some(response.map(|body| {
        String::from_utf8(body.collect().now_or_never().unwrap().unwrap().to_bytes().into()).unwrap()
    }))
}

fn field<'a>(response: &'a Response<String>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

/// Returns the status of a `GET` with its location or body, or `handler`.
fn get(table: &FileTable, target: &str, headers: &[(&str, &str)]) -> String {
    let Some(response) = send(table, Method::GET, target, headers) else { return "handler".into() };
    format!("{} {}{}", response.status().as_u16(), field(&response, "location"), response.body())
}

#[test]
fn conditions_and_compression() {
    let table = table(&["a.js"], Rules::default());
    let [plain, gzip] =
        [&[][..], &[GZIP][..]].map(|headers| send(&table, Method::GET, "/a.js", headers).unwrap());
    assert_eq!(
        ["content-encoding", "vary", "cache-control"].map(|name| field(&gzip, name)),
        ["gzip", "accept-encoding", "max-age=31536000, immutable"]
    );
    let (strong, weak, range) = (field(&plain, "etag"), field(&gzip, "etag"), ("range", "bytes=1-"));
    let cases: [(&[(&str, &str)], &str); 14] = [
        (&[GZIP], "200 gzip"),
        (&[("accept-encoding", "GZIP ; q=0.5")], "200 gzip"),
        (&[("accept-encoding", "gzip;q=0.0, br")], "200 a.js"),
        (&[GZIP, range], "206 .js"),
        (&[range, ("if-range", strong)], "206 .js"),
        (&[range, ("if-range", weak)], "200 a.js"),
        (&[range, ("if-none-match", weak)], "304 "),
        (&[("if-none-match", "\"other\"")], "200 a.js"),
        (&[("if-match", strong)], "200 a.js"),
        (&[("if-match", weak)], "412 "),
        (&[("range", "bytes=0-0,2-2")], "200 a.js"),
        (&[("range", "bytes=+1-")], "200 a.js"),
        (&[("range", "lines=1-")], "200 a.js"),
        (&[("range", "bytes=1-99999999999999999999999")], "206 .js"),
    ];
    for (headers, expected) in cases {
        assert_eq!(get(&table, "/a.js", headers), expected, "{headers:?}");
    }
    assert_eq!(send(&table, Method::HEAD, "/a.js", &[range]).unwrap().status(), StatusCode::OK);
}

#[test]
fn pages_have_cloudflares_paths() {
    // One column for each of the handlings.
    let cases = [
        ("/", ["200 index.html", "200 index.html", "200 index.html", "handler"]),
        ("/index.html?q", ["307 /?q", "307 /?q", "307 /?q", "200 index.html"]),
        ("/a", ["200 a.html", "307 /a/", "200 a.html", "handler"]),
        ("/a/", ["307 /a", "200 a.html", "307 /a", "handler"]),
        ("/a.html", ["307 /a", "307 /a/", "307 /a", "200 a.html"]),
        ("/a/index", ["307 /a", "307 /a/", "307 /a", "handler"]),
        ("/b", ["307 /b/", "307 /b/", "200 b/index.html", "handler"]),
        ("/b/", ["200 b/index.html", "200 b/index.html", "307 /b", "handler"]),
        ("/b.html", ["307 /b/", "307 /b/", "307 /b", "handler"]),
        ("/b/index.html", ["307 /b/", "307 /b/", "307 /b", "200 b/index.html"]),
    ];
    for (column, html_handling) in HANDLINGS.into_iter().enumerate() {
        let routing = Routing { html_handling, ..Routing::default() };
        let table = routed(&["index.html", "a.html", "b/index.html"], routing);
        for (path, expected) in cases {
            assert_eq!(get(&table, path, &[]), expected[column], "{path} with {html_handling:?}");
        }
    }
}

#[test]
fn routing_order() {
    let names = ["index.html", "404.html", "docs/404.html", "api/a.txt", "api/docs/a.txt"];
    let site = |not_found_handling, patterns: &[&str], navigation_prefers_assets| {
        let run_worker_first = patterns.iter().map(|&pattern| pattern.to_owned()).collect();
        let html_handling = HtmlHandling::default();
        routed(
            &names,
            Routing { html_handling, not_found_handling, run_worker_first, navigation_prefers_assets },
        )
    };
    let application = site(NotFoundHandling::SinglePageApplication, &[], true);
    assert_eq!(get(&application, "/rooms/1", &[NAVIGATE]), "200 index.html");
    assert_eq!(get(&application, "/rooms/1", &[("upgrade-insecure-requests", "1")]), "200 index.html");
    assert_eq!(get(&application, "/rooms/1", &[("accept", "text/html")]), "handler");
    assert_eq!(send(&application, Method::POST, "/", &[]).unwrap().status(), StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(get(&site(NotFoundHandling::SinglePageApplication, &[], false), "/a", &[NAVIGATE]), "handler");
    assert_eq!(get(&site(NotFoundHandling::None, &["/api/*"], true), "/a", &[NAVIGATE]), "handler");

    let guarded = site(NotFoundHandling::ErrorPage, &["/api/*", "/*/edit", "!/api/docs/*"], true);
    for (path, expected) in [
        ("/api/a.txt", "handler"),
        ("/rooms/1/edit", "handler"),
        ("/api/docs/a.txt", "200 api/docs/a.txt"),
        ("/api/docs/../a.txt", "404 404.html"),
        ("/docs/a/b", "404 docs/404.html"),
        ("/%61pi/a.txt", "307 /api/a.txt"),
        ("//api%2Fa.txt", "307 /api/a.txt"),
    ] {
        assert_eq!(get(&guarded, path, &[]), expected, "{path}");
    }
}

#[test]
fn redirects() {
    let redirects = [
        ("/old", "/new?own#top", 301),
        ("/users/:id/:id2.json", "https://api.example/:id2/:id", 307),
        ("/latest.js", "/a.js", 200),
        ("/lost", "/nothing", 200),
        ("/old*", "/:splat", 302),
    ];
    let redirects = redirects.map(|(pattern, target, status)| RedirectRule {
        pattern: pattern.into(),
        target: target.into(),
        status,
    });
    let table = table(&["a.js", "old"], Rules { redirects: redirects.into(), ..Rules::default() });
    for (target, expected) in [
        ("/old?q", "301 /new?own#top"),
        ("/users/:id2/b.json?q", "307 https://api.example/b/:id2?q"),
        ("/users/a/b/c.json", "handler"),
        ("/latest.js", "200 a.js"),
        ("/lost", "404 "),
        ("/old//other.example", "302 /other.example"),
        ("/old\\other.example", "302 /other.example"),
    ] {
        assert_eq!(get(&table, target, &[]), expected, "{target}");
    }
    assert_eq!(field(&send(&table, Method::GET, "/latest.js", &[]).unwrap(), "cache-control"), "no-cache");
}

#[test]
fn header_rules() {
    let rule = |pattern: &str, removed: &[&str], added: &[(&str, &str)]| HeaderRule {
        pattern: pattern.into(),
        removed: removed.iter().map(|&name| name.into()).collect(),
        added: added.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
    };
    let headers = vec![
        rule("/*", &[], &[("Cache-Control", "private"), ("X-Frame-Options", "DENY"), ("Vary", "origin")]),
        rule("/:name.js", &["x-frame-options", "etag", "content-encoding"], &[("cache-control", "x-:name")]),
        rule("https://:site.example/*", &[], &[("x-site", ":site at https://:splat")]),
        rule("https://other.example/*", &[], &[("x-site", "other")]),
    ];
    let table = table(&["a.js"], Rules { headers, ..Rules::default() });
    let response = send(&table, Method::GET, "/a.js", &[GZIP]).unwrap();
    assert_eq!(
        ["cache-control", "x-frame-options", "etag", "content-encoding", "vary", "x-site"]
            .map(|name| field(&response, name)),
        ["private, x-a", "", "", "gzip", "origin, accept-encoding", "shop at https://a.js"]
    );
}

proptest! {
    #[test]
    fn ranges_select_their_bytes(
        name in "[a-z]{1,12}",
        first in proptest::option::of(0..15usize),
        last in proptest::option::of(0..15usize),
    ) {
        let text = |bound: Option<usize>| bound.map(|bound| bound.to_string()).unwrap_or_default();
        let range = format!("bytes={}-{}", text(first), text(last));
        let table = table(&[&name], Rules::default());
        let response = send(&table, Method::GET, &format!("/{name}"), &[("range", &range)]).unwrap();
        let selected = Vec::from_iter((0..name.len()).filter(|&index| match (first, last) {
            (None, Some(count)) => name.len() - index <= count,
            _ => first <= Some(index) && last.is_none_or(|last| index <= last),
        }));
        let is_invalid = first.map_or(last.is_none(), |first| last.is_some_and(|last| last < first));
        let expected = match (selected.first(), selected.last()) {
            _ if is_invalid => (200, String::new(), name.as_str()),
            (Some(&start), Some(&end)) => {
                (206, format!("bytes {start}-{end}/{}", name.len()), &name[start..=end])
            }
            _ => (416, format!("bytes */{}", name.len()), ""),
        };
        let content_range = field(&response, "content-range").to_owned();
        prop_assert_eq!((response.status().as_u16(), content_range, response.body().as_str()), expected);
    }

    #[test]
    fn redirects_end_at_the_named_file(
        names in proptest::collection::vec("(a/|index/){0,2}(a|index)(\\.html)?", 1..6),
        path in "(/a|/index|/%61|/){1,3}(\\.html)?",
        html_handling in proptest::sample::select(HANDLINGS.to_vec()),
    ) {
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let table = routed(&names, Routing { html_handling, ..Routing::default() });
        let follow = |path: &str| {
            let response = get(&table, path, &[]);
            response.strip_prefix("307 ").map(|location| get(&table, location, &[])).unwrap_or(response)
        };
        prop_assert!(!follow(&path).starts_with("307"));
        for name in names {
            prop_assert_eq!(follow(&format!("/{name}")), format!("200 {name}"));
        }
    }
}
