//! Runs a command behind a proxy that forwards one request at a time, under the test's control.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

pub(super) const DEADLINE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(1);

/// A command whose requests wait until [`SteppedCommand::send`] forwards them.
pub(super) struct SteppedCommand {
    child: Child,
    listener: TcpListener,
    upstream: SocketAddr,
    /// A request that was read and not forwarded yet, with the client's connection.
    pending: Option<(Vec<u8>, TcpStream)>,
    /// The node's and the client's connection of a request that awaits its response.
    in_flight: Option<(TcpStream, TcpStream)>,
}

impl SteppedCommand {
    pub(super) fn spawn(mut command: Command, upstream: SocketAddr) -> Result<SteppedCommand> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        command.env("SHARDLOOM_SERVER", format!("http://{}", listener.local_addr()?));
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        Ok(SteppedCommand { child, listener, upstream, pending: None, in_flight: None })
    }

    /// Waits for the next request, and returns its first line. Returns `None` once the command has exited.
    pub(super) fn next_request(&mut self) -> Result<Option<String>> {
        self.receive()?;
        let deadline = Instant::now() + DEADLINE;
        while self.pending.is_none() {
            if self.child.try_wait()?.is_some() {
                return Ok(None);
            }
            match self.listener.accept() {
                Ok((client, _)) => self.pending = read_request(&client).ok().map(|bytes| (bytes, client)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(POLL),
                Err(error) => return Err(error.into()),
            }
            ensure!(Instant::now() < deadline, "the command neither sends a request nor exits");
        }
        Ok(self.pending.as_ref().and_then(|(bytes, _)| bytes.lines().next()).transpose()?)
    }

    /// Forwards the pending request without waiting for the response.
    pub(super) fn send(&mut self) -> Result<()> {
        if let Some((bytes, client)) = self.pending.take() {
            let mut node = TcpStream::connect(self.upstream)?;
            node.set_read_timeout(Some(DEADLINE))?;
            node.write_all(&bytes)?;
            self.in_flight = Some((node, client));
        }
        Ok(())
    }

    /// Waits for the response to the forwarded request, and returns it to the command.
    pub(super) fn receive(&mut self) -> Result<()> {
        if let Some((mut node, mut client)) = self.in_flight.take() {
            let mut response = Vec::new();
            node.read_to_end(&mut response)?;
            // The command may have been killed.
            let _ = client.write_all(&response);
        }
        Ok(())
    }

    /// Kills the command. A pending request can still be forwarded, as if the network had delayed it.
    pub(super) fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Returns the exit code, which is `None` if the command was killed, and its stderr.
    pub(super) fn outcome(&mut self) -> Result<(Option<i32>, String)> {
        let mut stderr = String::new();
        if let Some(mut pipe) = self.child.stderr.take() {
            pipe.read_to_string(&mut stderr)?;
        }
        Ok((self.child.wait()?.code(), stderr))
    }
}

impl Drop for SteppedCommand {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// Reads one request, and adds a header so that the node closes the connection after its response.
fn read_request(client: &TcpStream) -> Result<Vec<u8>> {
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(DEADLINE))?;
    let (mut reader, mut request, mut body_bytes) = (BufReader::new(client), Vec::new(), 0);
    loop {
        let mut line = String::new();
        ensure!(reader.read_line(&mut line)? > 0, "the command closed the connection");
        if line == "\r\n" {
            break;
        }
        if let Some(length) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            body_bytes = length.trim().parse()?;
        }
        request.extend(line.as_bytes());
    }
    request.extend(b"connection: close\r\n\r\n");
    reader.take(body_bytes).read_to_end(&mut request)?;
    Ok(request)
}
