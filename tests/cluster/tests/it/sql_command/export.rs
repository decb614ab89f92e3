//! `shardloom sql --export`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::capability;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::tool;

use super::{expect_error, insert_blobs, sql, with_workload};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A write that keeps the sum of two rows, which are at opposite ends of the file.
const TRANSFER: &str = "UPDATE debits SET n = n - 1; UPDATE credits SET n = n + 1; \
    UPDATE blobs SET data = randomblob(4000) WHERE id IN (1, 13000, 26000)";

/// Checks a file with the `sqlite3` program, and the output of a statement on it.
fn check_with_sqlite3(file: &Path, statement: &str, expected: &str) -> Result<()> {
    if Command::new("sqlite3").arg("-version").output().is_err() {
        capability::skip("sqlite3 is not installed, so no export is opened");
        return Ok(());
    }
    let output = tool::run("sqlite3", &[&file.to_string_lossy(), "PRAGMA integrity_check", statement])?;
    ensure!(output == format!("ok\n{expected}\n"), "{output}");
    Ok(())
}

/// Checks that replacing the whole object restores its database bit for bit.
pub(super) fn survives_restore(cluster: &Cluster) -> Result<()> {
    // Deleted rows leave pages of zeros, which are not stored.
    sql(cluster, &["--write", "DELETE FROM blobs WHERE id > 250"])?;
    let (file, backup) = (cluster.directory().join("ada.sqlite"), cluster.directory().join("backup"));
    sql(cluster, &["--export", &file.to_string_lossy()])?;
    check_with_sqlite3(&file, "SELECT count(*), sum(length(data)) FROM blobs", "250|1000000")?;
    cluster.cli(&["backup", &backup.to_string_lossy()])?;
    cluster.cli(&["erase", "w", "ada"])?;
    expect_error(sql(cluster, &["--export", "-"]), "has no data")?;
    cluster.cli(&["restore", &backup.to_string_lossy(), "--workload", "w", "--key", "ada"])?;
    let restored = cluster.cli_output(&["sql", "w", "ada", "--export", "-"])?;
    ensure!(restored.stdout == fs::read(&file)?, "{}", String::from_utf8_lossy(&restored.stderr));
    Ok(())
}

pub(super) fn keeps_existing_files(cluster: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir_in(cluster.directory())?;
    let path = |name: &str| directory.path().join(name).display().to_string();
    fs::write(path("old"), "precious")?;
    fs::write(path("open-wal"), "")?;
    for (name, cause) in [
        ("old", "pass --force"),
        ("open", "belongs to another database"),
        ("", "not a regular file"),
        ("missing/new", "cannot write"),
    ] {
        expect_error(sql(cluster, &["--export", &path(name)]), cause)?;
    }
    expect_error(cluster.cli(&["sql", "w", "adda", "--export", &path("old"), "--force"]), "has no data")?;
    ensure!(fs::read(path("old"))? == b"precious");
    sql(cluster, &["--export", &path("old"), "--force"])?;
    ensure!(fs::read(path("old"))?.starts_with(b"SQLite") && fs::read_dir(&directory)?.count() == 2);
    Ok(())
}

/// Reads the head of an HTTP request or response.
fn read_head(stream: &mut BufReader<TcpStream>) -> Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head)? > 0, "the connection closed after {head:?}");
    }
    Ok(head)
}

#[test]
fn interrupted_export_leaves_no_file() -> Result<()> {
    const SENT_BYTES: usize = 32 << 20;
    let mut body = vec![0; SENT_BYTES];
    body[..16].copy_from_slice(b"SQLite format 3\0");
    body[28..32].copy_from_slice(&100_000_u32.to_be_bytes());
    for (header, is_killed) in
        [("content-length: 409600000", false), ("connection: close", false), ("connection: close", true)]
    {
        let (home, directory) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let servers = vec![format!("http://{}", server.local_addr()?)];
        let user = CommandLine { servers, token: "token".into(), directory: home.path().into() };
        let mut command = user.command(&["sql", "w", "ada", "--export", "ada.sqlite"])?;
        let mut child = command.current_dir(&directory).stderr(Stdio::piped()).spawn()?;
        let mut stream = BufReader::new(server.accept()?.0);
        read_head(&mut stream)?;
        stream.get_mut().write_all(format!("HTTP/1.1 200 OK\r\n{header}\r\n\r\n").as_bytes())?;
        // This exceeds the socket buffers, so the command has started to write when it returns.
        stream.get_mut().write_all(&body)?;
        if is_killed {
            child.kill()?;
        }
        drop(stream);
        let output = child.wait_with_output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && (is_killed || error.contains("nothing was written")), "{error}");
        ensure!(fs::read_dir(&directory)?.count() == 0, "{header}: a file is left");
    }
    Ok(())
}

/// Starts an export through a node, and returns its size and its unread body.
fn start_export(cluster: &Cluster, node: usize) -> Result<(u64, BufReader<TcpStream>)> {
    let mut stream = TcpStream::connect(cluster.node(node).addresses.http)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let headers = format!("host: x\r\nconnection: close\r\nauthorization: Bearer {}", cluster.token());
    write!(stream, "GET /v1/workloads/w/database?key=ada HTTP/1.1\r\n{headers}\r\n\r\n")?;
    let mut stream = BufReader::new(stream);
    let head = read_head(&mut stream)?;
    ensure!(head.starts_with("HTTP/1.1 200"), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).context("no length")?;
    Ok((length.parse()?, stream))
}

/// Returns the memory of a node that no file backs, in bytes.
fn anonymous_memory(cluster: &Cluster, node: usize) -> Result<u64> {
    let status =
        fs::read_to_string(format!("/proc/{}/status", cluster.node(node).pid().context("no process")?))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("no RssAnon")?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? << 10)
}

#[test]
fn large_export_is_a_snapshot() {
    with_workload(3, |cluster| {
        sql(cluster, &["--write", "CREATE TABLE debits AS SELECT 0 AS n"])?;
        for _ in 0..13 {
            sql(cluster, &["--write", "--timeout", "2m", &insert_blobs(2_000)])?;
        }
        sql(cluster, &["--write", "CREATE TABLE credits AS SELECT 0 AS n"])?;
        let owner = cluster.index_of(cluster.call(0, "w", "ada", "", b"get a")?.header("shardloom-node"))?;
        let (other, file) = ((owner + 1) % 3, cluster.directory().join("ada.sqlite"));

        // Four clients stall. Buffering even one of their exports would take 100 MB on some node.
        let memory = |cluster: &Cluster| [owner, other].map(|node| anonymous_memory(cluster, node));
        let before = memory(cluster);
        let mut exports = (0..4).map(|_| start_export(cluster, other)).collect::<Result<Vec<_>>>()?;
        for _ in 0..3 {
            sql(cluster, &["--write", TRANSFER])?;
        }
        for (before, now) in before.into_iter().zip(memory(cluster)) {
            let growth = now?.saturating_sub(before?);
            ensure!(growth < 80 << 20, "a node has grown by {growth} bytes");
        }
        let (length, mut body) = exports.pop().context("no export")?;
        drop(exports);
        ensure!(length > 100 << 20 && io::copy(&mut body, &mut File::create(&file)?)? == length);
        check_with_sqlite3(&file, "SELECT * FROM debits, credits", "0|0")?;

        let (is_done, user) = (AtomicBool::new(false), cluster.command_line());
        std::thread::scope(|scope| -> Result<()> {
            let writer = scope.spawn(|| -> Result<()> {
                while !is_done.load(Ordering::Relaxed) {
                    user.run(&["sql", "w", "ada", "--write", TRANSFER])?;
                }
                Ok(())
            });
            let export = sql(cluster, &["--export", &file.to_string_lossy(), "--force"]);
            is_done.store(true, Ordering::Relaxed);
            writer.join().expect("the writer does not panic").and(export.map(drop))
        })?;
        let totals =
            "SELECT debits.n + credits.n, credits.n >= 3, (SELECT count(*) FROM blobs) FROM debits, credits";
        check_with_sqlite3(&file, totals, "0|1|26000")?;

        let (length, mut body) = start_export(cluster, other)?;
        cluster.kill(owner)?;
        let mut received = Vec::new();
        let _ = body.read_to_end(&mut received);
        ensure!((received.len() as u64) < length, "the export outlived its owner");
        Ok(())
    });
}
