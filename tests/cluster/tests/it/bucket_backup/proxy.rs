//! A proxy that delays and fails S3 requests.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result};

pub(super) enum Verdict {
    Forward,
    /// Responds with this status and error code instead.
    Reject(u16, &'static str),
    /// Forwards the request, but reports a permanent failure.
    ForwardAndFail,
}

/// Starts a proxy, and returns its URL. `decide` receives each request line, and may block. The threads end
/// with the test's process.
pub(super) fn start(
    server: SocketAddr,
    decide: impl Fn(&str) -> Verdict + Send + Sync + 'static,
) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let endpoint = format!("http://{}", listener.local_addr()?);
    let decide = Arc::new(decide);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let decide = Arc::clone(&decide);
            thread::spawn(move || serve(client, server, &*decide));
        }
    });
    Ok(endpoint)
}

/// Serves one request, and closes the connection.
fn serve(mut client: TcpStream, server: SocketAddr, decide: &dyn Fn(&str) -> Verdict) -> Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length =
        head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let forward = |output: &mut dyn Write| -> Result<()> {
        let mut upstream = TcpStream::connect(server)?;
        upstream
            .write_all(&[head.join("\r\n").as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())?;
        Ok(io::copy(&mut upstream, output).map(drop)?)
    };
    let (status, code) = match decide(head.first().context("no request")?) {
        Verdict::Forward => return forward(&mut client),
        Verdict::Reject(status, code) => (status, code),
        Verdict::ForwardAndFail => forward(&mut io::sink()).map(|()| (400, "Injected"))?,
    };
    let error = format!("<Error><Code>{code}</Code></Error>");
    write!(
        client,
        "HTTP/1.1 {status} Error\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{error}",
        error.len()
    )?;
    Ok(client.shutdown(Shutdown::Write)?)
}
