//! The project commands `new`, `build` and `deploy`, with the compilers that `cargo xtask guests` has
//! fetched.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::compilers::{has_tool, with_compilers};
use shardloom_harness::process::clean_environment;
use shardloom_harness::{ClusterOptions, artefacts};

/// A C handler that stores a row and lists all rows that it can see.
const CART: &str = r#"
#include "shardloom_http.h"

static void tell(sl_keys *keys, sl_response *response) {
  sl_buffer all = {0};
  sl_bytes item;
  while (sl_next(keys, &item, response)) {
    sl_append(&all, item.ptr, item.len);
    sl_append_c(&all, "\n");
  }
  sl_keys_end(keys);
  sl_respond_take_text(response, 200, all);
}

static void answer(sl_request *request, sl_response *response) {
  sl_bytes owner, item;
  sl_keys keys = {0};
  if (!sl_segment(request, 0, &owner) || !sl_segment(request, 1, &item)) return;
  if (!sl_open_of("cart", owner, &keys.bucket, response)) return;
  if (sl_set(keys.bucket, item, sl_c("1"), response)) tell(&keys, response);
  sl_close(keys.bucket);
  sl_free(&item);
  sl_free(&owner);
}

SL_SERVE(answer)
"#;

const HOUR: Duration = Duration::from_secs(60 * 60);

pub(crate) fn run(cluster: &Cluster, args: &[&str]) -> Result<Output> {
    with_compilers(&mut cluster.cli_command(args)?, cluster.directory())
}

/// Runs a command that must succeed, and returns its stderr.
pub(crate) fn run_ok(cluster: &Cluster, args: &[&str]) -> Result<String> {
    let output = run(cluster, args)?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{args:?}: {stderr}");
    Ok(stderr)
}

/// Replaces text in a file under the cluster's directory.
pub(crate) fn edit(cluster: &Cluster, file: &str, from: &str, to: &str) -> Result<()> {
    let path = cluster.directory().join(file);
    let text = fs::read_to_string(&path)?;
    ensure!(text.contains(from), "{file} has no {from:?}");
    Ok(fs::write(path, text.replace(from, to))?)
}

fn expect_greeting(cluster: &Cluster, expected: &str) -> Result<()> {
    let reply = cluster.call(0, "greeter", "ada", "", b"Hello")?.ensure_ok()?;
    ensure!(reply.text().contains(expected), "unexpected reply: {}", reply.text());
    Ok(())
}

#[test]
fn deploy_rebuilds_stale_source_or_fails() {
    if !has_tool("zig") {
        return;
    }
    with_cluster(ClusterOptions::new(1), |cluster| {
        run_ok(cluster, &["new", "greeter", "--lang", "c"])?;
        ensure!(run_ok(cluster, &["deploy", "greeter"])?.contains("does not exist; building it"));
        expect_greeting(cluster, "(greeted 1 times)")?;

        edit(cluster, "greeter/handler.c", "(greeted ", "(welcomed ")?;
        ensure!(run_ok(cluster, &["deploy", "greeter"])?.contains("is out of date; rebuilding it"));
        expect_greeting(cluster, "(welcomed 2 times)")?;

        edit(cluster, "greeter/handler.c", "SL_SERVE(answer)", "SL_SERVE(answer")?;
        ensure!(!run(cluster, &["build", "greeter"])?.status.success(), "the build succeeded");
        let rejection = run(cluster, &["deploy", "greeter"])?;
        let stderr = String::from_utf8_lossy(&rejection.stderr);
        ensure!(!rejection.status.success() && stderr.contains("nothing was deployed"), "{stderr}");
        expect_greeting(cluster, "(welcomed 3 times)")?;
        let workloads: Value = cluster.admin(0, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
        ensure!(workloads[0]["version"] == 2, "{workloads}");

        edit(cluster, "greeter/handler.c", "SL_SERVE(answer", "SL_SERVE(answer)")?;
        run_ok(cluster, &["build", "greeter"])?;
        // A new modification time alone does not count as a change.
        edit(cluster, "greeter/handler.c", "SL_SERVE", "SL_SERVE")?;
        let stderr = run_ok(cluster, &["deploy", "greeter"])?;
        let workloads: Value = cluster.admin(0, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
        ensure!(!stderr.contains("building") && workloads[0]["version"] == 2, "{stderr}{workloads}");
        edit(cluster, "greeter/handler.c", "(welcomed ", "(greeted ")?;
        run_ok(cluster, &["deploy", "greeter", "--no-build"])?;
        expect_greeting(cluster, "(welcomed 4 times)")
    });
}

#[test]
fn prebuilt_component_warns_of_newer_source() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let project = cluster.directory().join("words");
        fs::create_dir(&project)?;
        fs::write(project.join("shardloom.toml"), "name = \"words\"\nlanguage = \"rust\"\n")?;
        fs::copy(artefacts::guest("word-count")?, project.join("words.wasm"))?;
        fs::write(project.join("lib.rs"), "not even Rust")?;
        let component = fs::File::options().append(true).open(project.join("words.wasm"))?;
        component.set_modified(SystemTime::now() + HOUR)?;
        let stderr = run_ok(cluster, &["deploy", "words"])?;
        ensure!(!stderr.contains("newer"), "{stderr}");
        component.set_modified(SystemTime::now() - HOUR)?;
        let stderr = run_ok(cluster, &["deploy", "words"])?;
        ensure!(
            stderr.contains("was not built here") && stderr.contains("`shardloom build words`"),
            "{stderr}"
        );
        cluster.call(0, "words", "key", "", b"")?.ensure_ok().map(drop)
    });
}

#[test]
fn deploy_reports_changes() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let component = artefacts::guest("word-count")?.display().to_string();
        let deploy = ["deploy", component.as_str(), "--name", "words"];
        let with_flags = |flags: &[&'static str]| [&deploy[..], flags].concat();
        let first = ["--config", "tone=calm", "--config", "size=1", "--limit", "deadline_ms=200"];
        ensure!(
            !run_ok(cluster, &with_flags(&first))?.contains("changes from"),
            "the first deploy reported changes"
        );

        let later = run(cluster, &with_flags(&["--config", "size=2"]))?;
        let (out, stderr) = (String::from_utf8_lossy(&later.stdout), String::from_utf8_lossy(&later.stderr));
        ensure!(out == "words version 2 is deployed, confirmed by 1 node(s)\n", "unexpected stdout: {out}");
        for line in [
            "changes from version 1",
            "config tone removed\n",
            "config size changed\n",
            "limit deadline_ms removed (was 200)\n",
            "`shardloom rollback words` to return to version 1",
        ] {
            ensure!(stderr.contains(line), "no {line:?} in {stderr}");
        }
        ensure!(!stderr.contains("calm"), "a value that may be a secret was printed: {stderr}");

        // A canary is compared with the current version, and so is the first deploy after a rollback.
        let canary =
            run(cluster, &with_flags(&["--config", "size=2", "--config", "tone=loud", "--canary", "50%"]))?;
        let stderr = String::from_utf8_lossy(&canary.stderr);
        ensure!(
            stderr.contains("changes from version 2") && stderr.contains("config tone added"),
            "{stderr}"
        );
        run_ok(cluster, &["rollback", "words"])?;
        run_ok(cluster, &["rollback", "words"])?;
        let reply: Value = serde_json::from_slice(&run(cluster, &with_flags(&["--json"]))?.stdout)?;
        let differences = reply["differences"].as_array().context("no differences")?;
        let names: Vec<&Value> = differences.iter().map(|difference| &difference["setting"]).collect();
        ensure!(reply["against"] == 1, "{reply}");
        ensure!(names == ["config size", "config tone", "limit deadline_ms"], "{reply}");
        Ok(())
    });
}

#[test]
fn keys_on_one_shard_are_isolated() {
    if !has_tool("zig") {
        return;
    }
    let options = ClusterOptions::new(1).map(|options| ClusterOptions { shards: 1, ..options });
    with_cluster(options, |cluster| {
        run_ok(cluster, &["new", "cart", "--lang", "c", "--http"])?;
        fs::write(cluster.directory().join("cart/handler.c"), CART)?;
        // In object scope, the rows would be isolated anyway.
        run_ok(cluster, &["deploy", "cart", "--state-scope", "shard"])?;
        for (path, expected) in [("ada/tea", "tea\n"), ("bob/cup", "cup\n"), ("ada/milk", "milk\ntea\n")] {
            let reply = cluster.request(0, "PUT", &format!("/w/cart/{path}")).send()?.ensure_ok()?;
            ensure!(reply.text() == expected, "{path} returned {}", reply.text());
        }
        // A NUL byte does not terminate a name.
        let reply = cluster.request(0, "PUT", "/w/cart/ada%00x/hat").send()?.ensure_ok()?;
        ensure!(reply.text() == "hat\n", "unexpected reply: {}", reply.text());
        Ok(())
    });
}

#[test]
fn built_file_keeps_the_scope_of_its_project() {
    if !has_tool("zig") {
        return;
    }
    with_cluster(ClusterOptions::new(1), |cluster| {
        run_ok(cluster, &["new", "cart", "--lang", "c", "--http"])?;
        for (before, scope) in [("\"object\"", "\"shard\""), ("\"shard\"", "\"object\"")] {
            edit(cluster, "cart/shardloom.toml", before, scope)?;
            run_ok(cluster, &["build", "cart"])?;
            // Outside its project, only the file can tell the scope.
            let copy = cluster.directory().join("copy.wasm");
            fs::copy(cluster.directory().join("cart/cart.wasm"), &copy)?;
            cluster.deploy_file(&copy, "copy", &["--key-from", "path:1"])?;
            let workload = cluster.admin(0, "GET", "/v1/workloads/copy").send()?.ensure_ok()?.text();
            let has_objects = workload.contains(r#""state_scope":"object""#);
            ensure!(has_objects == (scope == "\"object\""), "{workload}");
        }
        Ok(())
    });
}

/// A script for a new Python project that counts the calls of two keys.
const SCOPE_SCRIPT: &str = r#"
from shardloom_testing import world
from shardloom_guest import serve, state

def add(request):
    state.set_json("total", state.get_json("total", 0) + 1)
    return str(state.get_json("total"))

print(world.place.workload, *[world.call(serve(add), key).body.decode() for key in ["ada", "bob", "ada"]])
"#;

#[test]
fn test_host_follows_project_manifest() -> Result<()> {
    if !has_tool("componentize-py") {
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    run_offline_ok(directory.path(), &["new", "shop", "--lang", "python", "--template", "handler"], &[])?;
    let project = directory.path().join("shop");
    fs::write(project.join("scope.py"), SCOPE_SCRIPT)?;
    let run = |program: &str| {
        let mut python = Command::new("python3");
        let output =
            python.arg(project.join("scope.py")).env("SHARDLOOM_BIN", program).current_dir("/").output()?;
        anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };
    ensure!(run("")? == "shop 1 1 2\n", "{}", run("")?);
    ensure!(run("nowhere")?.contains("Add shardloom to PATH"), "{}", run("nowhere")?);
    let file = project.join("shardloom.toml");
    fs::write(&file, fs::read_to_string(&file)?.replace("\"object\"", "\"shard\""))?;
    ensure!(run("")? == "shop 1 2 3\n", "{}", run("")?);
    Ok(())
}

/// Runs the CLI without a cluster.
fn run_offline(directory: &Path, args: &[&str], variables: &[(&str, PathBuf)]) -> Result<Output> {
    let mut command = Command::new(artefacts::binary()?);
    clean_environment(&mut command, directory);
    with_compilers(command.args(args).envs(variables.iter().cloned()), directory)
}

fn run_offline_ok(directory: &Path, args: &[&str], variables: &[(&str, PathBuf)]) -> Result<()> {
    let output = run_offline(directory, args, variables)?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn c_build_ignores_system_headers() -> Result<()> {
    if !has_tool("zig") {
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let root = directory.path();
    run_offline_ok(root, &["new", "greeter", "--lang", "c"], &[])?;
    let handler = root.join("greeter/handler.c");
    fs::write(&handler, format!("#include <word.h>\n{}", fs::read_to_string(&handler)?))?;
    let machine = root.join("machine");
    fs::create_dir(&machine)?;
    fs::write(machine.join("word.h"), "")?;
    for variable in ["CPATH", "C_INCLUDE_PATH"] {
        let rejection = run_offline(root, &["build", "greeter"], &[(variable, machine.clone())])?;
        ensure!(!rejection.status.success(), "{variable} exposed a system header to the build");
    }
    fs::rename(machine.join("word.h"), root.join("greeter/word.h"))?;
    run_offline_ok(root, &["build", "greeter"], &[])
}

/// Handlers that reply with a number from their language's random number generator.
const RANDOM_HANDLERS: [(&str, &str, &str); 2] = [
    (
        "javascript",
        "handler.js",
        "import { serve } from '@shardloom/guest';\nexport const handler = serve(() => String(Math.random()));\n",
    ),
    (
        "python",
        "handler.py",
        "import random\nfrom shardloom_guest import serve\nHandler = serve(lambda _: str(random.random()))\n",
    ),
];

#[test]
fn instances_get_distinct_random_numbers() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let root = directory.path();
    let mut languages = Vec::new();
    for (language, file, handler) in RANDOM_HANDLERS {
        if language == "python" && !has_tool("componentize-py") {
            continue;
        }
        run_offline_ok(root, &["new", language, "--lang", language, "--template", "handler"], &[])?;
        fs::write(root.join(language).join(file), handler)?;
        run_offline_ok(root, &["build", language], &[])?;
        languages.push(language);
    }
    with_cluster(crate::examples::slow_compile_options(1), |cluster| {
        for language in &languages {
            let component = root.join(language).join(format!("{language}.wasm"));
            cluster.deploy_file(&component, language, &[])?;
            // Keys on different shards run on different instances.
            let draw = |key| Ok(cluster.call(0, language, &format!("k{key}"), "", b"")?.ensure_ok()?.text());
            let drawn = (0..20).map(draw).collect::<Result<BTreeSet<String>>>()?;
            ensure!(drawn.len() == 20, "{language} generated only {drawn:?}");
        }
        Ok(())
    });
    Ok(())
}

/// Creates the parts of a virtual environment that a build uses: an interpreter and one package.
fn create_venv(root: &Path, package: &str, word: &str) -> Result<()> {
    let packages = root.join("lib/python3/site-packages");
    fs::create_dir_all(packages.join(package))?;
    fs::create_dir_all(root.join("bin"))?;
    fs::write(packages.join(package).join("__init__.py"), format!("WORD = {word:?}\n"))?;
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output()?;
    Ok(symlink(String::from_utf8(python.stdout)?.trim(), root.join("bin/python"))?)
}

#[test]
fn python_build_uses_only_project_packages() -> Result<()> {
    if !has_tool("componentize-py") {
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let root = directory.path();
    run_offline_ok(root, &["new", "greeter", "--lang", "python", "--template", "handler"], &[])?;
    let handler = "import ours\ntry:\n    import theirs\nexcept ImportError:\n    theirs = ours\n\
                   from shardloom_guest import serve\nHandler = serve(lambda _: ours.WORD + theirs.WORD)\n";
    fs::write(root.join("greeter/handler.py"), handler)?;
    create_venv(&root.join("greeter/.venv"), "ours", "a word of the project")?;
    // Simulate a user who has activated a different environment.
    create_venv(&root.join("machine"), "theirs", "a word of the machine")?;
    let variables = [("VIRTUAL_ENV", root.join("machine"))];
    run_offline_ok(root, &["build", "greeter"], &variables)?;
    let component = fs::read(root.join("greeter/greeter.wasm"))?;
    let contains = |word: &str| component.windows(word.len()).any(|part| part == word.as_bytes());
    ensure!(contains("a word of the project"), "the project's package is missing");
    ensure!(!contains("a word of the machine"), "a system package is in the component");
    Ok(())
}
