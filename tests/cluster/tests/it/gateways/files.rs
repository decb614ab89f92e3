//! A gateway's static files.

use anyhow::Result;
use shardloom_harness::artefacts;
use shardloom_harness::cluster::Cluster;

use super::{assert_fails, with_gateway};

/// Encodes the section for a site in which each file holds its own name after `prefix`.
fn site(prefix: &str) -> Result<Vec<u8>> {
    let names = ["index.html", "docs/index.html", "caf\u{e9} +menu.HTML"];
    let files = names.map(|name| (name, "text/html", format!("{prefix} {name}")));
    Ok(postcard::to_vec(&("shardloom-files", &files[..], Some("index.html")))?)
}

fn deploy(cluster: &Cluster, section: &[u8], key_from: &str) -> Result<String> {
    let file = cluster.directory().join("site.wasm");
    // Postcard encodes lengths as WebAssembly does, and 0 is the ID of a custom section.
    std::fs::write(
        &file,
        [std::fs::read(artefacts::guest("gateway")?)?, postcard::to_vec(&(0u8, section))?].concat(),
    )?;
    cluster.deploy_file(&file, "site", &["--key-from", key_from, "--yes"])
}

#[test]
fn files_come_first_and_the_fallback_last() {
    with_gateway(1, &[], |cluster| {
        let section = site("old")?;
        assert!(deploy(cluster, &section, "none")?.contains(&cluster.url(0, "/w/site/")));
        let get = |path: &str| cluster.request(0, "GET", &format!("/w/site{path}"));
        let page = get("/?a=1").send()?;
        assert_eq!(page.text(), "old index.html");
        assert_eq!(
            ["content-type", "cache-control", "x-content-type-options"].map(|name| page.header(name)),
            ["text/html", "no-cache", "nosniff"]
        );
        let revalidate = || get("/").header("if-none-match", &format!("W/{}", page.header("etag"))).send();
        assert_eq!(revalidate()?.status, 304);
        assert_eq!(cluster.request(0, "HEAD", "/w/site/").send()?.header("content-length"), "14");
        let part = get("/").header("range", "bytes=4-8").header("if-range", page.header("etag")).send()?;
        assert_eq!((part.status, part.header("content-range")), (206, "bytes 4-8/14"));
        assert_eq!(part.text(), "index");
        assert_eq!(get("/docs?a=1").send()?.header("location"), "./docs/?a=1");
        assert_eq!(get("/docs/").send()?.text(), "old docs/index.html");
        for path in ["/caf%C3%A9%20+menu.HTML", "/cafe%CC%81%20%2Bmenu.HTML"] {
            assert_eq!(get(path).send()?.status, 200, "{path}");
        }
        for path in ["/missing.js", "/../admin.token", "/docs/%2e%2e/index.html", "//docs", "/%FF"] {
            assert_eq!(get(path).header("accept", "*/*").send()?.status, 404, "{path}");
        }
        let navigate = |path| get(path).header("accept", "text/html");
        assert_eq!(navigate("/rooms/a").send()?.text(), "old index.html");
        assert_eq!(navigate("/rooms/a").header("sec-fetch-mode", "cors").send()?.status, 404);
        assert_eq!(navigate("/v1/call/live/a?method=get").send()?.status, 403);
        assert_eq!(cluster.request(0, "POST", "/w/site/").header("accept", "text/html").send()?.status, 404);

        assert_fails(deploy(cluster, &section[..section.len() - 1], "none"), "section is malformed");
        assert_fails(deploy(cluster, &section, "path:1"), "only a gateway serves");
        deploy(cluster, &site("new")?, "none")?;
        assert_eq!(revalidate()?.text(), "new index.html");
        cluster.cli(&["rollback", "site"])?;
        assert_eq!(revalidate()?.status, 304);
        Ok(())
    });
}
