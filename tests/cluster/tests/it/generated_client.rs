//! A client generated from the API description: `examples/typescript-client` compiles against it, deploys,
//! calls and reads the status.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts, capability};

/// The example's source files. Everything else is generated.
const FILES: [&str; 5] = [".npmrc", "client.ts", "package-lock.json", "package.json", "tsconfig.json"];

#[test]
fn typescript_client_builds_and_runs() {
    if Command::new("npm").arg("--version").output().is_err() {
        capability::skip("Node.js with npm is not installed");
        return;
    }
    with_cluster(ClusterOptions::new(3), |cluster| {
        let directory = tempfile::tempdir()?;
        let example = artefacts::workspace().join("examples/typescript-client");
        for file in FILES {
            std::fs::copy(example.join(file), directory.path().join(file)).context(file)?;
        }
        run(cluster, directory.path(), "npm", &["ci", "--no-audit", "--no-fund", "--silent"])?;
        run(cluster, directory.path(), "npm", &["run", "build", "--silent"])?;
        let component = artefacts::guest("counter")?.display().to_string();
        let output = run(cluster, directory.path(), "node", &["client.js", &component])?;
        ensure!(
            output.starts_with("counter is deployed on 3 node(s)\ntea count: 2\nthe cluster is ok"),
            "{output}"
        );
        Ok(())
    });
}

fn run(cluster: &Cluster, directory: &Path, program: &str, args: &[&str]) -> Result<String> {
    let server = cluster.url(0, "");
    let output = Command::new(program)
        .args(args)
        .current_dir(directory)
        .env("SHARDLOOM_SERVER", server.trim_end_matches('/'))
        .env("SHARDLOOM_ADMIN_TOKEN", cluster.token())
        .output()
        .with_context(|| program.to_owned())?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{program} {args:?} exited with {}: {stdout}{stderr}", output.status);
    Ok(stdout.into_owned())
}
