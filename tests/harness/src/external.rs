//! A DNS server and a web server that stand in for the services outside a cluster.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};

const DNS_PORT: u16 = 53;
const HTTP_PORT: u16 = 80;
/// The maximum size of a DNS message without extensions.
const MESSAGE_BYTES_MAX: usize = 512;
/// How often a server checks for shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The read timeout for a web client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A DNS server and a web server on one address, which stop on drop. The web server responds as follows:
///
/// | path | answer |
/// |---|---|
/// | `/to/REST` | 302 to `http://REST` |
/// | anything else | 200 and `hello from HOST` |
pub struct ExternalServers {
    ip: Ipv4Addr,
    stop: Arc<AtomicBool>,
    servers: Vec<JoinHandle<()>>,
}

impl ExternalServers {
    /// Starts both servers at `ip`. The DNS server resolves `names`.
    pub fn start(ip: Ipv4Addr, names: &[(&str, Ipv4Addr)]) -> Result<ExternalServers> {
        let names: BTreeMap<String, Ipv4Addr> =
            names.iter().map(|(name, address)| ((*name).to_owned(), *address)).collect();
        let dns = UdpSocket::bind((ip, DNS_PORT)).context("cannot bind the name server")?;
        dns.set_read_timeout(Some(POLL_INTERVAL))?;
        let web = TcpListener::bind((ip, HTTP_PORT)).context("cannot bind the web server")?;
        let stop = Arc::new(AtomicBool::new(false));
        let (dns_stop, web_stop) = (Arc::clone(&stop), Arc::clone(&stop));
        let servers = vec![
            std::thread::spawn(move || serve_dns(&dns, &names, &dns_stop)),
            std::thread::spawn(move || serve_web(&web, &web_stop)),
        ];
        Ok(ExternalServers { ip, stop, servers })
    }
}

impl Drop for ExternalServers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        // Wake the web server, which is blocked in `accept`.
        let _ = TcpStream::connect((self.ip, HTTP_PORT));
        for server in self.servers.drain(..) {
            let _ = server.join();
        }
    }
}

fn serve_dns(socket: &UdpSocket, names: &BTreeMap<String, Ipv4Addr>, stop: &AtomicBool) {
    let mut message = [0; MESSAGE_BYTES_MAX];
    while !stop.load(Ordering::Acquire) {
        let Ok((bytes, client)) = socket.recv_from(&mut message) else { continue };
        if let Some(answer) = answer(&message[..bytes], names) {
            let _ = socket.send_to(&answer, client);
        }
    }
}

/// Answers a DNS message with one question (RFC 1035, section 4). Returns the address for a known name, an
/// empty answer for a type other than A, and NXDOMAIN for an unknown name.
fn answer(message: &[u8], names: &BTreeMap<String, Ipv4Addr>) -> Option<Vec<u8>> {
    const HEADER_BYTES: usize = 12;
    const TYPE_A: [u8; 2] = [0, 1];
    let mut labels = Vec::new();
    let mut offset = HEADER_BYTES;
    loop {
        let length = usize::from(*message.get(offset)?);
        offset += 1;
        if length == 0 {
            break;
        }
        labels.push(String::from_utf8_lossy(message.get(offset..offset + length)?).to_ascii_lowercase());
        offset += length;
    }
    let question = message.get(HEADER_BYTES..offset + 4)?;
    let entry = names.get(&labels.join("."));
    let record = entry.filter(|_| message[offset..offset + 2] == TYPE_A);
    let no_such_name = if entry.is_none() { 3 } else { 0 };
    let mut reply = message[..2].to_vec();
    // Flags: response, authoritative, recursion desired, recursion available.
    reply.extend([0x85, 0x80 | no_such_name, 0, 1, 0, u8::from(record.is_some()), 0, 0, 0, 0]);
    reply.extend(question);
    if let Some(address) = record {
        // A pointer to the question's name, type A, class IN, TTL 0, and a length of four bytes.
        reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        reply.extend(address.octets());
    }
    Some(reply)
}

fn serve_web(listener: &TcpListener, stop: &AtomicBool) {
    while let Ok((stream, _)) = listener.accept() {
        if stop.load(Ordering::Acquire) {
            return;
        }
        // Ignore errors from clients that disconnect.
        let _ = respond(stream);
    }
}

fn respond(mut stream: TcpStream) -> Result<()> {
    stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let request = lines.next().context("no request")??;
    let path = request.split(' ').nth(1).unwrap_or("/").to_owned();
    let mut host = String::new();
    for line in lines {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("host")
        {
            value.trim().clone_into(&mut host);
        }
    }
    let (head, body) = match path.strip_prefix("/to/") {
        Some(rest) => (format!("302 Found\r\nlocation: http://{rest}"), String::new()),
        None => ("200 OK".to_owned(), format!("hello from {host}")),
    };
    let length = body.len();
    write!(stream, "HTTP/1.1 {head}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(name: &str, kind: u8) -> Vec<u8> {
        let mut message = vec![0xab, 0xcd, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            message.push(label.len() as u8);
            message.extend(label.as_bytes());
        }
        message.extend([0, 0, kind, 0, 1]);
        message
    }

    #[test]
    fn resolves_only_known_names() {
        let names = BTreeMap::from([("a.test".to_owned(), Ipv4Addr::new(10, 0, 0, 7))]);
        let response = answer(&question("A.test", 1), &names).unwrap();
        assert_eq!((&response[..4], response[7]), (&[0xab, 0xcd, 0x85, 0x80][..], 1));
        assert_eq!(response[response.len() - 4..], [10, 0, 0, 7]);
        let other_type = answer(&question("a.test", 28), &names).unwrap();
        assert_eq!((other_type[3], other_type[7]), (0x80, 0));
        assert_eq!(answer(&question("b.test", 1), &names).unwrap()[3], 0x83);
        assert_eq!(answer(&[0; 12], &names), None);
        assert_eq!(answer(&[0xff; 20], &names), None);
    }
}
