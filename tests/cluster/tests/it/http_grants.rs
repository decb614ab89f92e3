//! Guests can reach only the external hosts that they are granted.

use anyhow::{Result, ensure};
use shardloom_harness::artefacts;
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::external::ExternalServers;
use shardloom_harness::network::Network;
use shardloom_harness::options::ClusterOptions;

/// Makes the guest fetch `url`, and returns the result that it reports.
fn fetch(cluster: &Cluster, ingress: usize, url: &str) -> Result<String> {
    let reply = cluster.request(ingress, "POST", "/w/web-faulty/fetch").body(url.as_bytes()).send()?;
    ensure!(reply.status == 200, "{reply:?}");
    Ok(reply.text())
}

const DENIED: &str = "error: ErrorCode::HttpRequestDenied";
const PROHIBITED: &str = "error: ErrorCode::DestinationIpProhibited";

#[test]
fn guest_reaches_only_granted_hosts() {
    if !Capability::all_available(&[Capability::Namespaces]) {
        return;
    }
    let options =
        Network::namespaces().and_then(|network| Ok(ClusterOptions { network, ..ClusterOptions::new(2)? }));
    with_cluster(options, |cluster| {
        let bridge_address = cluster.network().as_namespaces()?.bridge_address();
        let node = cluster.network().as_namespaces()?.address(1);
        let inner = std::net::Ipv4Addr::LOCALHOST;
        let _outside = ExternalServers::start(
            bridge_address,
            &[
                ("granted.test", bridge_address),
                ("other.test", bridge_address),
                ("inner.test", inner),
                ("node.test", node),
            ],
        )?;

        let component = artefacts::guest("web-faulty")?.display().to_string();
        let deploy = ["deploy", &component, "--key-from", "path:1"];
        let deploy_output = cluster.cli_output(&deploy)?;
        let stderr = String::from_utf8_lossy(&deploy_output.stderr).into_owned();
        let has_warning = stderr.contains("no HTTP grant, so its outgoing requests will be denied");
        ensure!(deploy_output.status.success() && has_warning, "{stderr}");
        let output = fetch(cluster, 0, "http://granted.test/")?;
        ensure!(output == DENIED, "{output}");
        let grants = ["granted.test", "inner.test", "node.test"].map(|host| format!("http:{host}"));
        let grants = grants.iter().flat_map(|grant| ["--grant", grant]);
        cluster.cli(&deploy.into_iter().chain(grants).collect::<Vec<_>>())?;

        for (url, expected) in [
            ("http://granted.test/", "200: hello from granted.test"),
            ("http://granted.test/to/granted.test/", "redirected: 200: hello from granted.test"),
            ("http://other.test/", DENIED),
            ("http://granted.test/to/other.test/", DENIED),
            ("http://inner.test:7080/healthz", PROHIBITED),
            ("http://granted.test/to/inner.test:7080/healthz", PROHIBITED),
            ("http://node.test:7080/healthz", PROHIBITED),
            ("http://granted.test/to/node.test:7080/healthz", PROHIBITED),
        ] {
            for ingress in 0..2 {
                let output = fetch(cluster, ingress, url)?;
                ensure!(output == expected, "{url}: {output}");
            }
        }
        // A grant for a hostname does not cover the host's IP address.
        let output = fetch(cluster, 0, &format!("http://{bridge_address}/"))?;
        ensure!(output == DENIED, "{output}");
        Ok(())
    });
}
