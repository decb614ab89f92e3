//! A Redis primary with two replicas. The logic runs as a Redis Function, the append-only file is synced on
//! every write, and `WAIT 1` follows each write.
//!
//! Acknowledged writes can still be lost, because the replica that `WAIT` counts may not be the one that
//! takes over.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::until;
use tempfile::TempDir;

use super::server::{ServerProcess, free_address, is_installed, wait_for};
use super::system::{BenchClient, BenchSystem};
use super::usage::ResourceUsage;
use super::{KEYS, Op, VALUE_BYTES};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the replicas may take to catch up.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a write may wait for a replica, in milliseconds.
const WAIT_MS: &str = "5000";
/// Redis Functions that do the same work as the Shardloom guests.
const LIBRARY: &str = "#!lua name=bench\n\
    redis.register_function('put', function(keys, args) redis.call('SET', keys[1], args[1]) return '' end)\n\
    redis.register_function{function_name='get', callback=function(keys) return redis.call('GET', keys[1]) end, flags={'no-writes'}}\n\
    redis.register_function('add', function(keys, args) return redis.call('INCRBY', keys[1], args[1]) end)\n";

/// A Redis primary and two replicas.
pub(crate) struct Redis {
    primary: SocketAddr,
    servers: Vec<ServerProcess>,
    _directory: TempDir,
}

impl Redis {
    /// Starts the servers. Returns `None` if Redis is not installed.
    pub(crate) fn start() -> Result<Option<Redis>> {
        if !is_installed("redis-server", "apt-get install redis-server") {
            return Ok(None);
        }
        let directory = TempDir::new()?;
        let (mut servers, mut primary) = (Vec::new(), None);
        for number in 0..3 {
            let address = free_address()?;
            servers.push(start(&directory.path().join(number.to_string()), address, primary)?);
            wait_for(address)?;
            primary = primary.or(Some(address));
        }
        let primary = primary.context("no server")?;
        let redis = Redis { primary, servers, _directory: directory };
        let mut connection = RedisConnection::open(primary)?;
        connection.command(&["FUNCTION", "LOAD", LIBRARY])?;
        until("two replicas in sync", REPLICAS_TIMEOUT, || {
            connection.command(&["SET", "probe", "1"])?;
            let acks = connection.command(&["WAIT", "2", "100"])?;
            ensure!(acks == b"2", "{} replicas", String::from_utf8_lossy(&acks));
            Ok(())
        })?;
        Ok(Some(redis))
    }
}

fn start(directory: &Path, address: SocketAddr, primary: Option<SocketAddr>) -> Result<ServerProcess> {
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""]);
    command.args(["--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(directory);
    if let Some(primary) = primary {
        command.args(["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    }
    ServerProcess::start(&mut command, directory)
}

impl BenchSystem for Redis {
    fn name(&self) -> &'static str {
        "redis"
    }

    fn supports(&self, op: Op) -> bool {
        op != Op::PutOneShard
    }

    fn client(&self, op: Op, number: usize) -> Result<Box<dyn BenchClient>> {
        let mut connection = RedisConnection::open(self.primary)?;
        let value = "v".repeat(VALUE_BYTES);
        let request = |op: Op, key: usize| {
            let key = format!("{}-c{number}-{key}", op.name());
            match op {
                Op::Get => encode(&["FCALL_RO", "get", "1", &key.replacen("get", "put", 1)]),
                Op::Add => encode(&["FCALL", "add", "1", &key, "1"]),
                _ => encode(&["FCALL", "put", "1", &key, &value]),
            }
        };
        if op == Op::Get {
            (0..KEYS).try_for_each(|key| connection.exchange(&request(Op::Put, key)).map(drop))?;
        }
        let mut requests: Vec<Vec<u8>> = (0..KEYS).map(|key| request(op, key)).collect();
        let should_wait = op != Op::Get;
        if should_wait {
            requests.iter_mut().for_each(|request| request.extend(encode(&["WAIT", "1", WAIT_MS])));
        }
        Ok(Box::new(RedisClient { connection, requests, waits: should_wait }))
    }

    fn usage(&self) -> Result<ResourceUsage> {
        ResourceUsage::from_pids(self.servers.iter().map(ServerProcess::pid))
    }
}

struct RedisClient {
    connection: RedisConnection,
    requests: Vec<Vec<u8>>,
    waits: bool,
}

impl BenchClient for RedisClient {
    fn call(&mut self, sequence: usize) -> Result<()> {
        let reply = self.connection.exchange(&self.requests[sequence % self.requests.len()])?;
        if self.waits {
            let acks = self.connection.read_reply()?;
            ensure!(acks != b"0", "no replica acknowledged the write");
        } else {
            ensure!(reply.len() == VALUE_BYTES, "a value of {} bytes", reply.len());
        }
        Ok(())
    }
}

/// A connection that implements the required subset of RESP2.
struct RedisConnection(BufReader<TcpStream>);

impl RedisConnection {
    fn open(address: SocketAddr) -> Result<RedisConnection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(RedisConnection(BufReader::new(stream)))
    }

    fn command(&mut self, args: &[&str]) -> Result<Vec<u8>> {
        self.exchange(&encode(args))
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>> {
        self.0.get_mut().write_all(request)?;
        self.read_reply()
    }

    /// Reads the next reply: the digits of an integer, or the bytes of a string.
    fn read_reply(&mut self) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line)?;
        let text = line.strip_suffix(b"\r\n").context("the server closed the connection")?;
        match text.split_first() {
            Some((b'+' | b':', rest)) => Ok(rest.to_vec()),
            Some((b'$', rest)) => {
                let bytes: usize = std::str::from_utf8(rest)?.parse().context("the value does not exist")?;
                let mut value = vec![0; bytes + 2];
                self.0.read_exact(&mut value)?;
                value.truncate(bytes);
                Ok(value)
            }
            _ => bail!("{}", String::from_utf8_lossy(text)),
        }
    }
}

fn encode(args: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend(format!("${}\r\n{arg}\r\n", arg.len()).into_bytes());
    }
    bytes
}
