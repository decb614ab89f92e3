//! The CLI's lists have all items, unless `--limit` asks for fewer.

use anyhow::ensure;
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::with_cluster;

/// More than a node returns in one page.
const OBJECTS: usize = 1_020;
const CLIENTS: usize = 20;

#[test]
fn lists_span_pages() {
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 2, ..options }), |cluster| {
        cluster.deploy("timed", "w", &["--state-scope=object"])?;
        cluster.cli(&["pause", "w"])?;
        let cluster = &*cluster;
        run_clients(0..CLIENTS, |client| {
            for key in (client..OBJECTS).step_by(CLIENTS).map(|number| format!("k{number:04}")) {
                cluster.call(0, "w", &key, "add", b"1")?.ensure_ok()?;
                cluster.call(0, "w", &key, "set", b"late @1 add 1")?.ensure_ok()?;
                let sent =
                    cluster.request(0, "POST", &format!("/v1/send/w/{key}?method=add")).body("1").send()?;
                ensure!(sent.status == 202, "{}", sent.text());
            }
            Ok(())
        })?;
        let keys = cluster.cli(&["objects", "w"])?;
        ensure!(keys == String::from_iter((0..OBJECTS).map(|number| format!("k{number:04}\n"))), "{keys}");
        for list in ["objects", "timers", "messages"] {
            for (flags, expected) in [(&[][..], OBJECTS), (&["--limit=1010"], 1_010)] {
                let output: Value =
                    serde_json::from_str(&cluster.cli(&[&[list, "w", "--json"], flags].concat())?)?;
                let count = output[list].as_array().map(Vec::len);
                ensure!(count == Some(expected), "{list} {flags:?} has {count:?} items");
            }
        }
        Ok(())
    });
}
